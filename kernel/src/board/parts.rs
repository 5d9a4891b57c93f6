//! The parts of a board, and the hardware that they need.

use alloc::boxed::Box;

use cluster_proto::manifest::{ConsoleMode, MAX_GUEST_VOLUMES};
use cluster_proto::package::Package;
use el2_hyp::guest::Guest;
use el2_hyp::host::HostInterrupt;
use spin::Once;

use super::core_state::CoreState;
use super::probe::CompressionProbe;
use crate::agent::{BoardInfo, Member};
use crate::console::{Console, Mode, RemoteLog, Uart};
use crate::damage::DamageReports;
use crate::disk::{BoardDisk, DiskDriver};
use crate::guests::Guests;
use crate::journal::DiskJournal;
use crate::led::StatusLed;
use crate::limits::{MAX_BOARD_GUESTS, MAX_CORES};
use crate::log_file::LogFile;
use crate::media::Media;
use crate::migration::Migrations;
use crate::net::{Network, NicDriver};
use crate::pool::BoardPool;
use crate::protection::Protections;
use crate::replication::{MAX_GROUPS, ReplicaParts, ReplicationHooks, Replicator};
use crate::standalone::Standalone;
use crate::stream::Streams;
use crate::tasks::StreamTasks;
use crate::time::Ticks;
use crate::upgrade::{BootControl, Upgrade};
use crate::volumes::{MAX_JOBS, Volumes};
use crate::wall_clock::WallClock;
use crate::{alert, info, warn};

const _: () = assert!(
    2 * MAX_GROUPS + MAX_BOARD_GUESTS * MAX_GUEST_VOLUMES + MAX_JOBS
        < storage::requests::MAX_CLIENTS,
    "the pool's queue has two clients for each replica, one for each local volume and job, and one for images"
);

/// Where each part of a board lives.
///
/// In the image this is a constant that points to statics, so the compiler turns `board().guests` into an address. In
/// tests the parts are on the heap, so that one process can hold several boards.
#[expect(missing_docs, reason = "each part is documented by its type")]
pub struct Board<P: Platform> {
    pub cores: &'static [CoreState; MAX_CORES],
    pub console: &'static Console<P::Uart>,
    pub log: &'static RemoteLog,
    pub led: &'static StatusLed,
    pub wall_clock: &'static WallClock,
    pub guests: &'static Guests,
    /// Set during the boot, before the first guest is created. A board without a NIC still has a switch.
    pub network: &'static Once<Network<P::Nic>>,
    /// Set during the boot if the board has a disk.
    pub disk: &'static Once<BoardDisk<P::Disk>>,
    pub pool: &'static BoardPool,
    pub replication: &'static Replicator<P::Disk>,
    pub volumes: &'static Volumes<P::Disk>,
    pub journal: &'static DiskJournal<P::Disk>,
    pub upgrade: &'static Upgrade<P::Disk, P::Boot>,
    pub damage: &'static DamageReports,
    pub streams: &'static Streams,
    pub migrations: &'static Migrations,
    pub protections: &'static Protections,
    pub tasks: &'static StreamTasks,
    pub member: &'static Member,
    pub standalone: &'static Standalone,
}

impl<P: Platform> Board<P> {
    /// Parses the boot package and applies its console settings. Problems are logged.
    pub fn read_package(&self, archive: &'static [u8]) -> Option<Package<'static>> {
        let package = crate::conversion::open_package(archive)
            .map_err(|error| warn!("the boot package is not usable: {error}"))
            .ok()?;
        if let Some(damage) = package.damage() {
            alert!(Package, "the boot package is damaged: {damage}");
        }
        self.console
            .set_mode(match package.manifest().summary().console {
                ConsoleMode::All => Mode::All,
                ConsoleMode::Focus => Mode::Focus,
            });
        if let Some(key) = package.settings().escape {
            self.console.set_escape(key);
        }
        info!(
            "board {} of cluster {}",
            package.board().name,
            package.cluster()
        );
        Some(package)
    }

    /// Gives the disk to replication and to the volume jobs once it has been opened, and recalls the time from it.
    pub fn connect_disk(&self) {
        let Some(disk) = self.disk.get() else { return };
        if let Some(stored) = self.pool.last_time() {
            self.wall_clock.recall(stored);
        }
        disk.check_usb_speed();
        let hooks = Box::leak(Box::new(WriteHooks {
            protections: self.protections,
            streams: self.streams,
        }));
        self.replication.connect(ReplicaParts {
            disk,
            pool: self.pool,
            guests: self.guests,
            wall_clock: self.wall_clock,
            log: self.log,
            hooks,
        });
        if self.pool.is_present() {
            self.volumes.connect(disk, self.pool, self.replication);
        }
    }

    #[inline(always)]
    pub(super) fn net(&self) -> &'static Network<P::Nic> {
        self.network
            .get()
            .expect("the network is built during the boot")
    }
}

/// The parts that can delay a write to a replica.
struct WriteHooks {
    protections: &'static Protections,
    streams: &'static Streams,
}

impl ReplicationHooks for WriteHooks {
    fn note_held_write(&self, guest: usize) {
        self.protections.note_held_write(self.streams, guest);
    }
}

/// The hardware, as one core sees it. Each core has its own value.
pub trait Platform: BoardInfo + Sized + 'static {
    /// The serial console's driver.
    type Uart: Uart;
    /// The NICs' driver.
    type Nic: NicDriver;
    /// The disk's driver.
    type Disk: DiskDriver;
    /// The boot loader, for upgrades.
    type Boot: BootControl;
    /// A measurement that only the benchmark's image has.
    type Probe: CompressionProbe;

    /// The board's parts.
    fn board(&self) -> &'static Board<Self>;
    /// This core's number.
    fn core(&self) -> u8;
    /// This core's entry of [`Board::cores`].
    fn state(&self) -> &CoreState;

    /// Acknowledges one physical interrupt, and passes it on to the part that it is for. `rearm` must be called after a
    /// change of [`CoreState::timer_check_at`].
    fn interrupt(&self, rearm: impl Fn() + Copy) -> HostInterrupt;
    /// Lets the UART interrupt again after [`CoreState::request_console`].
    fn end_console_interrupt(&self);
    /// Makes a private interrupt of this core active, as if it had been acknowledged.
    fn activate(&self, intid: u32);
    /// Makes an interrupt inactive.
    fn deactivate(&self, intid: u32);
    /// Sends an inter-processor interrupt.
    fn kick(&self, core: u8);
    /// Sleeps until an interrupt is pending, and leaves it pending.
    fn wait_for_interrupt(&self);
    /// Reports which guest's virtual timer is about to be loaded, or that none is loaded any more.
    fn track_timer_of(&self, guest: Option<&Guest>);

    /// When [`poll`](Self::poll) is due.
    fn next_due(&self) -> Ticks;
    /// Feeds the hardware watchdog and drives the LED.
    fn poll(&self);
    /// The file that [`poll`](Self::poll) writes the log to, if it does that.
    fn log_file(&self) -> Option<&LogFile> {
        None
    }
    /// The attached disks, if the board can choose among them.
    fn media(&self) -> Option<&'static Media<Self::Disk>> {
        None
    }
    /// Sleeps until then, and keeps only the hardware watchdog fed. No interrupt works afterwards, so the board must
    /// reboot next.
    fn idle_until(&self, until: Ticks);
    /// Turns the board off. On hardware this does not return.
    fn power_off(&self);
    /// Reboots the board. On hardware this does not return.
    fn reboot(&self);
    /// Logs the hardware's status, and calls `log_parts` where the other lines belong. Scripts recognise the report by
    /// its first and last lines.
    fn log_status(&self, log_parts: impl FnOnce());
}
