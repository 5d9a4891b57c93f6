//! The board's [`kernel::disk::BoardDisk`] on its physical disk, with the volumes, journal and upgrade that live there.

use alloc::boxed::Box;
use core::sync::atomic::Ordering;

use cluster_proto::package::Package;
use kernel::damage::DamageReports;
use kernel::disk::DiskHooks;
use kernel::journal::DiskJournal;
use kernel::led::ClusterRole;
use kernel::log_file::LogFile;
use kernel::media::{BootDisk, BootSetup, Media};
use kernel::pool::BoardPool;
use kernel::replication::Replicator;
use kernel::time::Ticks;
use kernel::upgrade::{BootControl, Upgrade};
use kernel::volumes::Volumes;
use platform::disk::any::AnyDisk;
use platform::tree::{Loader, Tree};
use spin::Once;

use crate::hardware::IS_STANDALONE;
use crate::usb_disks::BoardPorts;
use crate::{console, devices, health, led, power, restart};

pub type BoardDisk = kernel::disk::BoardDisk<AnyDisk>;

pub static DISK: Once<BoardDisk> = Once::new();
pub static MEDIA: Media<AnyDisk> = Media::new();
pub static POOL: BoardPool = BoardPool::new();
pub static DAMAGE: DamageReports = DamageReports::new();
pub static JOURNAL: DiskJournal<AnyDisk> = DiskJournal::new();
pub static LOG_FILE: LogFile = LogFile::new();
pub static REPLICATION: Replicator<AnyDisk> = Replicator::new();
pub static VOLUMES: Volumes<AnyDisk> = Volumes::new();
pub static UPGRADE: Upgrade<AnyDisk, Firmware> = Upgrade::new(Firmware);

/// The disk, if the board has one.
#[inline]
pub fn disk() -> Option<&'static BoardDisk> {
    DISK.get()
}

/// The disk that the board has booted from, if it has one.
pub fn boot_disk() -> Option<&'static BoardDisk> {
    MEDIA.boot_card().or(disk())
}

/// Finds the board's disk and loads its volumes.
pub fn initialise(
    card: Option<Box<AnyDisk>>,
    boot: BootDisk<'_>,
    package: Option<&Package<'static>>,
    loader: Option<Loader>,
) {
    let setup = BootSetup {
        card,
        usb: Box::new(BoardPorts),
        boot,
        package,
        loader,
        hooks: hooks(),
    };
    if console::LOG
        .last_restart()
        .is_some_and(|it| it.is_own_restart())
    {
        MEDIA.wait_longer();
    }
    MEDIA.open(setup, &DISK, &POOL);
    if let Some(disk) = boot_disk().filter(|_| boot != BootDisk::Card) {
        LOG_FILE.save_crash_report_to(&console::LOG, disk);
    }
}

fn hooks() -> DiskHooks {
    DiskHooks {
        damage: &DAMAGE,
        while_blocked: power::feed_watchdog,
    }
}

/// Writes the report to the SD card if the previous boot has crashed. Not inlined, since a driver is large.
#[inline(never)]
pub fn save_crash_report(tree: &Tree) {
    LOG_FILE.save_crash_report(&console::LOG, hooks(), || {
        tree.card_hosts
            .iter()
            .find_map(devices::open_sd_card_without_dma)
    });
    power::feed_watchdog();
}

/// Writes the log file when that is due, and returns when to check next.
pub fn poll_log_file() -> Ticks {
    let is_stranded =
        led::STATUS.role() == ClusterRole::Outside && !IS_STANDALONE.load(Ordering::Relaxed);
    boot_disk()
        .map_or(Ticks::NEVER, |disk| LOG_FILE.poll(disk, is_stranded))
        .min(LOG_FILE.poll_crash_loop(&console::LOG))
}

/// Restarts the board for an upgrade.
pub struct Firmware;

impl BootControl for Firmware {
    fn request_trial_boot(&self) -> bool {
        restart::record_trial_request();
        health::request_trial_boot()
    }

    fn restart(&self) {
        match POOL.is_present() {
            true => POOL.request_restart(),
            false => power::restart(),
        }
    }
}
