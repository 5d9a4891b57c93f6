//! Finds the board's disk at boot. All of it blocks, and nothing is written to a USB disk until it has been chosen.

use alloc::boxed::Box;
use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::sync::atomic::Ordering;
use core::task::Poll;

use cluster_proto::package::{Package, disk_id};
use disk_layout::slots::{BootSlots, SLOTS};
use el2_hyp::volume::Sector;
use platform::tree::Loader;
use platform::usb::poll_task;
use spin::Once;
use storage::relocation::{DiskMark, Redirect};

use super::contents::{flashed_for, has_volumes};
use super::late::LateDisk;
use super::usb::connect;
use super::{Disks, Fallible, Media, State, Task, UsbDevice, UsbPorts, sleep_us};
use crate::disk::{
    BlockingIo, BoardDisk, BootContext, BootSource, DiskContents, DiskDriver, DiskHooks, DiskState,
};
use crate::pool::{BoardPool, checksum};
use crate::{alert, cores, info, time};

/// How long a USB disk may take to appear.
const APPEAR_US: u64 = 20_000_000;
/// The same after a restart that the board has ordered, perhaps for a disk that takes this long after every reset.
const LATE_APPEAR_US: u64 = 120_000_000;
const RESCAN_US: u64 = 200_000;
const BOOT_OPTION: &str = "hearth.disk=";

/// The disk that stands in the place of a board's SD card.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootDisk<'a> {
    /// The SD card, or an emulated board's virtio disk.
    Card,
    /// The USB disk that `hearth flash` has written for this board.
    FlashedUsb,
    /// The USB disk with this serial number.
    Usb(&'a str),
}

impl<'a> BootDisk<'a> {
    /// Follows the command line, and otherwise the loader, if that has booted from USB.
    pub fn of(bootargs: &'a str, usb_loader: Option<Loader>) -> Self {
        // A plain stick boots from its first partition, which a flashed disk never does.
        let is_flashed = usb_loader.is_some_and(|it| SLOTS.map(u32::from).contains(&it.partition));
        let option = bootargs
            .split_ascii_whitespace()
            .find_map(|it| it.strip_prefix(BOOT_OPTION));
        match option.and_then(|it| it.strip_prefix("usb:")) {
            Some(serial) => Self::Usb(serial),
            None if option.map_or(is_flashed, |it| it == "usb") => Self::FlashedUsb,
            None => Self::Card,
        }
    }
}

/// What a board has to choose its disk from.
pub struct BootSetup<'a, D> {
    /// The SD card, or an emulated board's virtio disk.
    pub card: Option<Box<D>>,
    /// The USB ports.
    pub usb: Box<dyn UsbPorts<D>>,
    /// What the board has booted from.
    pub boot: BootDisk<'a>,
    /// The boot package, which names the board.
    pub package: Option<&'a Package<'static>>,
    /// The boot loader, if it has said which partition it has started.
    pub loader: Option<Loader>,
    /// Those of the disk.
    pub hooks: DiskHooks,
}

/// The board's disk, and its mark if it has one.
type Chosen<D> = (Box<D>, Option<DiskMark>);

/// How a USB disk is recognised.
#[derive(Clone)]
pub(super) enum Wanted {
    Mark(u64),
    Serial(String),
    /// It has boot partitions, and this number in its partition table.
    Flashed(u32),
}

impl Wanted {
    pub fn matches(&self, serial: &str, mark: Option<&DiskMark>, flashed_for: Option<u32>) -> bool {
        match self {
            Self::Mark(id) => mark.is_some_and(|it| it.id == *id),
            Self::Serial(own) => serial == own,
            Self::Flashed(own) => flashed_for == Some(*own),
        }
    }
}

impl<D: DiskDriver> Media<D> {
    /// Finds the board's disk, and puts it in `slot` and its pool in `pool`. Raises an alert if a USB disk is missing.
    #[cold]
    #[inline(never)]
    pub fn open(
        &'static self,
        setup: BootSetup<'_, D>,
        slot: &'static Once<BoardDisk<D>>,
        pool: &'static BoardPool,
    ) {
        let BootSetup {
            mut card,
            usb,
            boot,
            package,
            loader,
            hooks,
        } = setup;
        let (cluster, board) = package.map_or(("", "BOARD"), |it| {
            (it.cluster().as_str(), it.board().name.as_str())
        });
        let mut io = card.as_deref_mut().map(|it| BlockingIo::new(it, hooks));
        let boot_disk = match boot {
            BootDisk::Usb(serial) => Some(Wanted::Serial(serial.into())),
            BootDisk::FlashedUsb if !io.as_mut().is_some_and(is_only_for_volumes) => {
                Some(Wanted::Flashed(disk_id(cluster, board)))
            }
            _ => None,
        };
        let read_source = |io: &mut BlockingIo<'_, D>| {
            loader.map_or(BootSource::Fixed, |it| BootSource::read(io, it))
        };
        let mut boot_card = io.filter(|_| boot_disk.is_none());
        let mut source = boot_card.as_mut().map_or(BootSource::Fixed, read_source);
        let redirect = boot_card.as_mut().and_then(follow_redirect);
        let wait_us = match self.is_patient.load(Ordering::Relaxed) {
            true => LATE_APPEAR_US,
            false => APPEAR_US,
        };
        let mut late = None;
        let mut find = |wanted: Wanted| {
            let found = await_disk(&*usb, &wanted, wait_us, hooks);
            late = found.is_err().then(|| LateDisk::new(wanted));
            found.map(Some)
        };
        let found = match (&boot_disk, &redirect) {
            (Some(Wanted::Flashed(_)), _) if package.is_none() => Err(String::from(
                "its USB disk cannot be recognised without a usable boot package. Write one with \
                 `hearth flash --update`",
            )),
            (Some(wanted), _) => find(wanted.clone()).map_err(|why| {
                format!("its USB disk is missing. Attach it, and the board restarts to use it ({why})")
            }),
            (None, Some((redirect, true))) => find(Wanted::Mark(redirect.id)).map_err(|why| {
                format!(
                    "its USB disk {} is missing. Attach it, and the board restarts to use it. For another disk, see \
                     `hearth board disks {board}` ({why})",
                    redirect.model
                )
            }),
            (None, Some((_, false))) => Err(format!(
                "its SD card cannot be written, so its USB disk is not used. Flash a new card, and run \
                 `hearth board use-disk {board} DISK --adopt`"
            )),
            (None, None) => Ok(card.take().map(|it| (it, None))),
        };
        let discard = matches!(&found, Ok(Some((_, Some(mark)))) if mark.discard);
        let mut is_missing = found.is_err();
        match found {
            Ok(Some((mut driver, mark))) => {
                let expects_volumes = match boot_disk {
                    // Only a disk that is named by its serial number may never have been initialised.
                    Some(Wanted::Serial(_)) => {
                        let mut io = BlockingIo::new(&mut *driver, hooks);
                        io.with_volumes(|it, _| has_volumes(it)) != Some(false)
                    }
                    Some(_) => true,
                    None => redirect.is_some(),
                };
                if boot_disk.is_some() {
                    source = read_source(&mut BlockingIo::new(&mut *driver, hooks));
                }
                install(driver, mark, source, hooks, slot, pool);
                is_missing = expects_volumes && slot.get().and_then(BoardDisk::partition).is_none();
                // The other states have said what helps.
                let state = slot.get().map(BoardDisk::state);
                if is_missing && matches!(state, Some(DiskState::Blank | DiskState::Damaged)) {
                    alert!(
                        Disk,
                        "its USB disk has no volumes that it can read. Switch the board off and on. If that does not \
                         help, run `hearth board disks {board}`"
                    );
                }
            }
            Ok(None) => {}
            Err(why) => alert!(Disk, "{why}"),
        }
        match card {
            Some(card) if redirect.is_some() => self.keep_card(card, hooks),
            // Its device keeps the addresses of the driver's memory.
            unused => core::mem::forget(unused),
        }
        let disks = Disks {
            usb,
            hooks,
            owner: [board, cluster].join(cluster_proto::service::media::OWNER_INFIX),
            is_missing,
            discard,
            boots_from_usb: boot_disk.is_some(),
            source,
            redirect: redirect.map(|it| it.0),
            card: self
                .boot_card()
                .or(slot.get())
                .filter(|_| boot_disk.is_none()),
            disk: slot.get(),
            pool,
        };
        *self.state.lock() = Some(Box::new(State {
            disks: Rc::new(disks),
            scan: None,
            change: None,
            late,
            wants_restart: false,
        }));
        if source == BootSource::Unknown {
            alert!(
                DiskErrors,
                "disk: its boot partitions cannot be read, so this board cannot be upgraded. Restart the board, and \
                 replace the disk if that does not help"
            );
        }
        if is_missing {
            self.wake();
        }
    }

    /// Where the running image came from.
    pub fn boot_source(&self) -> BootSource {
        (self.state.lock().as_ref()).map_or(BootSource::Fixed, |it| it.disks.source)
    }

    /// Has [`open`](Self::open) wait longer for a USB disk. Call it after a restart that the board has ordered, or a
    /// disk that is always slow to appear would have it restart for ever.
    pub fn wait_longer(&self) {
        self.is_patient.store(true, Ordering::Relaxed);
    }

    /// Returns true if the board has everything on a USB disk, and leaves any SD card alone.
    pub fn boots_from_usb(&self) -> bool {
        self.state
            .lock()
            .as_ref()
            .is_some_and(|it| it.disks.boots_from_usb)
    }

    #[inline(never)]
    fn keep_card(&self, card: Box<D>, hooks: DiskHooks) {
        self.card
            .call_once(|| Box::new(BoardDisk::new(*card, DiskContents::of_boot_card(), hooks)));
        self.wake();
    }
}

/// Loads the disk. A pool that has just been copied to it takes all its space.
#[inline(never)]
fn install<D: DiskDriver>(
    mut driver: Box<D>,
    mark: Option<DiskMark>,
    source: BootSource,
    hooks: DiskHooks,
    slot: &Once<BoardDisk<D>>,
    pool: &BoardPool,
) {
    let must_grow = mark.as_ref().is_some_and(|it| it.is_new);
    let context = BootContext { source, must_grow };
    let mut contents = DiskContents::load(&mut *driver, hooks, &context);
    if let Some(mark) = mark.filter(|_| contents.state() == DiskState::Pool) {
        let mark = DiskMark {
            is_new: false,
            ..mark
        };
        let written = BlockingIo::new(&mut *driver, hooks)
            .with_volumes(|it, _| mark.write(it, checksum).is_ok());
        if written != Some(true) {
            alert!(
                DiskErrors,
                "the USB disk has failed a write: check its cable and its power"
            );
        }
    }
    pool.install_from(&mut contents);
    slot.call_once(|| BoardDisk::new(*driver, contents, hooks));
}

/// True for an SD card that has volumes and nothing to boot. Earlier releases use it beside a USB disk that boots.
fn is_only_for_volumes(card: &mut BlockingIo<'_, impl DiskDriver>) -> bool {
    let first = card.read_sector(Sector(0));
    first.is_none_or(|it| BootSlots::find(&it, card.sectors()).is_none())
        && card.with_volumes(|it, _| has_volumes(it)) == Some(true)
}

/// Returns the card's redirect, and whether nothing is left there that could bring its old pool back.
fn follow_redirect(card: &mut BlockingIo<'_, impl DiskDriver>) -> Option<(Redirect, bool)> {
    let redirect = card.with_volumes(|it, _| Redirect::find(it, checksum))??;
    let is_complete = card.with_volumes(|it, _| redirect.write(it, checksum)) == Some(Ok(()));
    Some((redirect, is_complete))
}

fn block_on<T>(hooks: DiskHooks, mut task: Task<T>) -> T {
    loop {
        if let Poll::Ready(result) = poll_task(&mut task) {
            return result;
        }
        (hooks.while_blocked)();
        cores::relax();
    }
}

#[inline(never)]
fn await_disk<D: DiskDriver>(
    usb: &dyn UsbPorts<D>,
    wanted: &Wanted,
    wait_us: u64,
    hooks: DiskHooks,
) -> Fallible<Chosen<D>> {
    info!(
        "disk: waiting up to {} s for this board's USB disk",
        wait_us / 1_000_000
    );
    let deadline = time::after_us(wait_us);
    loop {
        let is_last = time::now() >= deadline;
        let found = block_on(hooks, usb.scan()).and_then(|it| choose(it, wanted, hooks));
        if found.is_ok() || is_last {
            return found;
        }
        block_on(hooks, Box::pin(sleep_us(RESCAN_US)));
    }
}

fn choose<D: DiskDriver>(
    devices: Vec<UsbDevice<D>>,
    wanted: &Wanted,
    hooks: DiskHooks,
) -> Fallible<Chosen<D>> {
    let mut matches = Vec::new();
    let mut why = String::from(if devices.is_empty() {
        "none is attached"
    } else {
        "only others are attached"
    });
    for device in devices.into_iter().map(Rc::new) {
        let mut driver = match block_on(hooks, Box::pin(connect(device.clone(), false))) {
            Ok(driver) => driver,
            Err(error) => {
                why = format!("{}: {error}", device.name);
                continue;
            }
        };
        let mut io = BlockingIo::new(&mut *driver, hooks);
        let mark = io
            .with_volumes(|it, _| DiskMark::find(it, checksum))
            .flatten();
        let number = io
            .read_sector(Sector(0))
            .and_then(|it| flashed_for(&it, io.sectors()));
        let is_wanted = wanted.matches(&device.serial, mark.as_ref(), number);
        if !is_wanted && number.is_some() && matches!(wanted, Wanted::Flashed(_)) {
            why = format!("{} was flashed for another board", device.name);
        }
        matches.extend(is_wanted.then_some((device, mark)));
    }
    let (device, mark) = matches.pop().ok_or(why)?;
    if let Some((twin, _)) = matches.pop() {
        return Err(format!(
            "{} and {} are copies of it: unplug one",
            twin.name, device.name
        ));
    }
    let discard = mark.as_ref().is_some_and(|it| it.discard);
    let driver = block_on(hooks, Box::pin(connect(device.clone(), discard)))?;
    info!("disk: {} at {}", device.model, device.name);
    Ok((driver, mark))
}
