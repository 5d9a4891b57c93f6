//! The board's physical disk: what it held at boot, and the request queue that the pool and the board share.
//!
//! The disk knows none of its users. Each request carries a tag that names its [`Requester`], and [`BoardDisk::poll`]
//! hands the completions to a closure that routes them.
//!
//! In reading order:
//! - `queue` and `tags`: submitting requests and collecting their completions. `progress`: noticing a stuck one.
//! - `resumable` and `retained`: keeping requests and unflushed writes across a driver's fault.
//! - `stats` and `latency`: counting requests, and timing a few.
//! - `holders`: who may use which volume. `reports`: what is done about a bad block.
//! - `buffer`: memory for the board's own requests. `written`: what changes while the disk is copied.
//! - `boot`: blocking I/O before any guest runs, which finds out what the disk holds. `pool_boot` opens its pool.
//!
//! Sectors count from the start of the volume partition, unless they are called absolute.
//!
//! **Cores.** Any core submits. The housekeeping core takes the interrupt and the completions, and it alone changes the
//! holders.
//!
//! **Lock order.** A guest's device, then the driver. Completions are therefore delivered with the driver unlocked.

mod boot;
mod buffer;
mod holders;
mod latency;
mod pool_boot;
mod progress;
mod queue;
mod reports;
mod resumable;
mod retained;
mod stats;
mod tags;
#[cfg(test)]
mod tests;
mod written;

use core::fmt;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::Poll;

use cluster_proto::limits::{DISK_ABSENCE, DISK_STALL, DISK_TIMEOUT};
use cluster_proto::service::datasets::PoolGrowth;
use el2_hyp::device::virtio::block::disk::Limits;
use el2_hyp::lock::{Mutex, MutexGuard};
use el2_hyp::volume::{Extent, Sector};
use platform::disk::any::AnyDisk;
use platform::disk::sd::{STALL_TIMEOUT_US, SdError};
use platform::disk::usb::RETRY_WINDOW_US;
use platform::disk::{Disk, Failure, Tag};
use platform::usb::{self, COMMAND_TIMEOUT_US, FLUSH_TIMEOUT_US};
use storage::VolumeName;

use crate::damage::DamageReports;
use crate::time::{self, AtomicTicks, Ticks};
use crate::{alert, cores};
pub(crate) use boot::BlockingIo;
pub use boot::{BootContext, BootError, BootPartition, BootSource, DiskContents, DiskState};
pub use buffer::DmaBuffer;
pub use holders::{Holder, Holders};
use latency::LatencySampler;
pub(crate) use pool_boot::{fits_in_memory, format as format_pool, grow_heap, grow_heap_by};
use progress::Progress;
pub use queue::{Completion, DiskBatch};
pub use reports::BlockReports;
pub use resumable::Reconnection;
use resumable::Resumable;
use stats::Counters;
pub use stats::DiskStats;
use tags::PARKING;
pub use tags::{BoardIo, Requester};
pub(crate) use written::DirtyMap;
use written::WriteTracker;

/// A disk that has not completed a request after this time is hung. The SD driver may send one command several times.
pub(crate) const HANG_TIMEOUT_US: u64 = DISK_ABSENCE.0;
const _: () = assert!(DISK_STALL.0 < STALL_TIMEOUT_US && 2 * STALL_TIMEOUT_US < HANG_TIMEOUT_US);
const _: () = assert!(DISK_TIMEOUT.0 < COMMAND_TIMEOUT_US);
const _: () = assert!(RETRY_WINDOW_US + FLUSH_TIMEOUT_US < HANG_TIMEOUT_US);

/// The unflushed writes that are kept for a USB disk. The board flushes after 12 MiB, which an SSD writes in 50 ms.
const USB_RETAINED_BYTES: u32 = 16 << 20;

/// How the disk completed a request.
pub type IoResult = Result<(), Failure>;

/// A disk driver, with the timeouts and diagnostics that an SD card needs.
pub trait DiskDriver: Disk + 'static {
    /// When to poll for completions even without an interrupt.
    fn timeout_at(&self) -> Ticks;
    /// Takes the last error that the SD controller reported.
    fn take_sd_error(&mut self) -> Option<SdError>;
    /// Returns true for an SD card, which is expected to be slower than other disks.
    fn is_sd_card(&self) -> bool {
        false
    }
    /// Takes the last error that a request to a USB disk has met.
    fn take_usb_error(&mut self) -> Option<usb::Error> {
        None
    }
    /// Handles an acknowledged interrupt, and returns true, if its completions can wait for the next one.
    fn coalesce(&mut self) -> bool {
        false
    }
    /// Why a USB disk is not connected.
    fn connection_error(&self) -> Option<usb::Error> {
        None
    }
    /// The speed of a USB disk's link.
    fn usb_speed(&self) -> Option<usb::Speed> {
        None
    }
    /// Queues a command that stops a hard disk and parks its heads. Returns false if no completion will follow.
    fn park(&mut self, _tag: Tag) -> bool {
        false
    }
    /// Returns true if flushes succeed only because the disk rejects them. Nobody knows what a reset loses then.
    fn ignores_flushes(&self) -> bool {
        false
    }
    /// Whether the disk can come back after a fault, and what it may have lost then.
    fn reconnection(&self) -> Reconnection {
        Reconnection::Impossible
    }
}

impl DiskDriver for AnyDisk {
    #[inline]
    fn timeout_at(&self) -> Ticks {
        match self.poll_deadline() {
            u64::MAX => Ticks::NEVER,
            microseconds => time::ticks(microseconds),
        }
    }

    #[inline]
    fn take_sd_error(&mut self) -> Option<SdError> {
        self.take_error()
    }

    fn is_sd_card(&self) -> bool {
        matches!(self, Self::Card(_))
    }

    #[inline]
    fn take_usb_error(&mut self) -> Option<usb::Error> {
        AnyDisk::take_usb_error(self)
    }

    #[inline]
    fn coalesce(&mut self) -> bool {
        match self {
            Self::Usb(disk) => disk.coalesce(),
            _ => false,
        }
    }

    fn connection_error(&self) -> Option<usb::Error> {
        match self {
            Self::Usb(disk) => disk.error(),
            _ => None,
        }
    }

    fn usb_speed(&self) -> Option<usb::Speed> {
        match self {
            Self::Usb(disk) => disk.speed(),
            _ => None,
        }
    }

    fn park(&mut self, tag: Tag) -> bool {
        match self {
            Self::Usb(disk) => disk.park(tag).is_ok(),
            _ => false,
        }
    }

    fn ignores_flushes(&self) -> bool {
        matches!(self, Self::Usb(disk) if disk.rejects_flushes())
    }

    fn reconnection(&self) -> Reconnection {
        match self {
            Self::Virtio(_) => Reconnection::Impossible,
            Self::Card(_) => Reconnection::Lossless,
            Self::Usb(_) => Reconnection::LosesCache(USB_RETAINED_BYTES),
        }
    }
}

/// Where the disk reports rare events.
#[derive(Clone, Copy)]
pub struct DiskHooks {
    /// Collects damage to the pool's metadata and the journal.
    pub damage: &'static DamageReports,
    /// Called repeatedly while the boot waits for the disk, to feed the watchdog.
    pub while_blocked: fn(),
}

/// The disk, shared by all cores.
pub struct BoardDisk<D> {
    driver: Mutex<Resumable<D>>,
    hooks: DiskHooks,
    /// The absolute sector at which the volume partition starts.
    start: Sector,
    /// That partition, if it has a pool.
    partition: Option<Extent>,
    state: DiskState,
    is_boot_card: bool,
    tracker: WriteTracker,
    journal_start: [Sector; 2],
    growth: PoolGrowth,
    holders: Mutex<Holders>,
    has_failed: AtomicBool,
    /// The disk has gone or hangs. Whatever answers in its place gets no request but a recovery's.
    is_lost: AtomicBool,
    /// The driver's free slots while it has no request.
    depth: usize,
    limits: Limits,
    /// Completions may be waiting.
    is_woken: AtomicBool,
    timeout_at: AtomicTicks,
    counters: Counters,
    progress: Progress,
    latency: LatencySampler,
}

/// Why a guest cannot use a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeError {
    /// The board has no disk, or the disk has no pool.
    NoPool,
    /// The pool has no volume of that name.
    Unknown,
    /// The pool has another volume under that name.
    Foreign,
    /// The volume has another holder.
    Taken,
    /// The volume is read-only, and so cannot be a replica.
    ReadOnly,
    /// There is no memory for the replication buffers.
    Memory,
    /// The board has reached its limit of replicas.
    TooManyReplicas,
    /// The volume is a copy whose resync has not finished.
    Incomplete,
}

impl VolumeError {
    /// Returns true if the volume does not exist on this board.
    pub fn is_absent(self) -> bool {
        matches!(self, Self::NoPool | Self::Unknown | Self::Foreign)
    }
}

impl fmt::Display for VolumeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPool => "this board has no working disk with volumes",
            Self::Unknown => "this board's disk has no such volume",
            Self::Foreign => "this board's disk has another volume of that name",
            Self::Taken => "another guest has it",
            Self::ReadOnly => "it is read-only, and cannot be replicated",
            Self::Incomplete => {
                "this board's copy is incomplete, since its resync has not finished"
            }
            Self::Memory => "there is no memory for its replication buffers",
            Self::TooManyReplicas => "this board has reached its limit of replicated volumes",
        })
    }
}

impl<D: DiskDriver> BoardDisk<D> {
    /// Takes over a driver, with what [`DiskContents::load`] found on its disk.
    // Inlined so that the driver and the result, both large, are not copied once more on the stack.
    #[inline(always)]
    pub fn new(driver: D, contents: DiskContents, hooks: DiskHooks) -> Self {
        let driver = Resumable::new(driver, contents.state == DiskState::Pool);
        Self {
            limits: Limits {
                pieces: driver.most_segments(),
                flush: true,
            },
            depth: driver.room(),
            driver: Mutex::new(driver),
            hooks,
            start: contents.partition.map_or(Sector(0), |it| it.first()),
            partition: contents.partition,
            is_boot_card: contents.is_boot_card,
            tracker: WriteTracker::new(),
            journal_start: contents.journal_start,
            state: contents.state,
            growth: contents.growth,
            holders: Mutex::new(Holders::default()),
            has_failed: AtomicBool::new(false),
            is_lost: AtomicBool::new(false),
            is_woken: AtomicBool::new(false),
            timeout_at: AtomicTicks::new(Ticks::NEVER),
            counters: Counters::new(contents.written_bytes),
            latency: LatencySampler::default(),
            progress: Progress::default(),
        }
    }

    /// Makes the guest in slot `guest` the holder of a volume.
    ///
    /// # Errors
    /// The volume has a holder already.
    pub fn hold(&self, name: VolumeName, guest: usize) -> Result<(), VolumeError> {
        let mut holders = self.holders();
        if holders.of(&name).is_some() {
            return Err(VolumeError::Taken);
        }
        holders.add(name, Holder::Guest(guest));
        Ok(())
    }

    /// Locks the volumes' holders.
    pub fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock()
    }

    /// Records that writing a replica or a new volume has failed. The disk gets no new ones until it has recovered.
    pub fn note_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// Returns true after [`note_failure`](Self::note_failure).
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Undoes [`note_failure`](Self::note_failure).
    pub(crate) fn note_recovery(&self) {
        self.has_failed.store(false, Ordering::Relaxed);
    }

    /// Returns true if the disk has gone or hangs, and has not been verified since.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    /// Returns true while requests are held back after a fault. See [`resumable`].
    pub(crate) fn is_paused(&self) -> bool {
        self.driver.lock().is_paused()
    }

    /// Starts to end the pause. The disk must be connected, and known to be the same.
    pub(crate) fn resume(&self) {
        self.driver.lock().resume();
        self.is_woken.store(true, Ordering::Release);
    }

    /// Returns true from [`resume`](Self::resume) until that has succeeded or failed.
    pub(crate) fn is_resuming(&self) -> bool {
        self.driver.lock().is_resuming()
    }

    /// Drops the requests of a pause, and shuts out the journal and the upgrade, whose writes must not reach another
    /// disk. It raises an alert.
    #[cold]
    pub(crate) fn lose(&self, reason: &dyn fmt::Display) {
        let mut driver = self.driver.lock();
        // Under the lock, or another core could fill the freed slots with the pool's writes.
        let was_lost = self.is_lost.swap(true, Ordering::Relaxed);
        driver.abandon();
        self.progress.note_loss();
        drop(driver);
        self.note_failure();
        match was_lost {
            true => {}
            false if self.is_boot_card => alert!(
                Package,
                "the SD card that it boots from has failed. Its volumes are safe: drain the board and restart it. If \
                 it needs a new card, run `hearth board use-disk BOARD DISK --adopt` afterwards ({reason})"
            ),
            false => alert!(
                Disk,
                "the disk is not used any more: {reason}. Reconnect it, or see `hearth board disks BOARD`"
            ),
        }
    }

    /// Undoes [`lose`](Self::lose), because the disk has turned out to be the same.
    pub(crate) fn note_verified(&self) {
        self.is_lost.store(false, Ordering::Relaxed);
    }

    /// See [`Disk::reconnect`].
    pub(crate) fn reconnect(&self) -> Poll<bool> {
        self.driver.lock().reconnect()
    }

    /// Raises an alert if this is a USB disk that has connected at less than SuperSpeed.
    pub(crate) fn check_usb_speed(&self) {
        let speed = self.driver.lock().usb_speed();
        if let Some(speed) = speed.filter(|it| *it < usb::Speed::Super) {
            alert!(
                Hardware,
                "its SSD runs at USB 2 speed ({} Mbit/s). Use a blue socket, and a cable and hub for USB 3",
                speed.megabits()
            );
        }
    }

    /// Stops a hard disk, which wears if it loses its power while it spins. It blocks, and drops the completions of
    /// the disk's users, so the board must power off or restart next.
    #[cold]
    pub(crate) fn park(&self) {
        let (mut locked, deadline) = (self.driver.lock(), time::after_us(DISK_TIMEOUT.0));
        let driver = locked.driver();
        let mut is_pending = !self.is_lost() && driver.park(PARKING);
        driver.kick();
        while is_pending && time::now() < deadline {
            let polled = driver.completions(self.depth, |tag, _| is_pending &= tag != PARKING);
            is_pending &= polled.is_ok();
            self.feed_watchdog();
            cores::relax();
        }
    }

    /// The size of the whole medium.
    pub(crate) fn sectors(&self) -> u64 {
        self.driver.lock().sectors().0
    }

    /// Returns true if the driver has no request.
    pub(crate) fn is_idle(&self) -> bool {
        self.driver.lock().is_idle()
    }

    /// Returns true if the medium is write-protected.
    pub fn is_read_only(&self) -> bool {
        self.driver.lock().is_read_only()
    }

    /// Returns true if the disk takes [`DiskBatch::discard`]. An SD card stops taking them after one has failed.
    pub fn can_discard(&self) -> bool {
        self.driver.lock().can_discard()
    }

    /// Returns true if the cluster's journal may be written here. A disk without a pool may hold somebody else's data.
    pub fn can_hold_journal(&self) -> bool {
        self.partition.is_some() && !self.is_read_only()
    }

    /// The volume partition in absolute sectors, if it has a pool.
    pub fn partition(&self) -> Option<Extent> {
        self.partition
    }

    /// What the boot has found on it.
    pub fn state(&self) -> DiskState {
        self.state
    }

    /// How the pool could grow.
    pub fn growth(&self) -> PoolGrowth {
        self.growth
    }

    /// Where the journal's two areas start, if it [can hold one](Self::can_hold_journal).
    pub fn journal_start(&self) -> [Sector; 2] {
        self.journal_start
    }

    /// The limits that guests' block devices must keep.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Converts a sector of the volume partition to an absolute one.
    #[inline]
    pub fn absolute(&self, sector: Sector) -> Sector {
        Sector(self.start.0 + sector.0)
    }

    /// To be called while waiting for the disk in a loop.
    pub(crate) fn feed_watchdog(&self) {
        (self.hooks.while_blocked)();
    }

    pub(crate) fn damage(&self) -> &'static DamageReports {
        self.hooks.damage
    }

    /// Runs blocking I/O. No other request may be in flight, so this is for the time before guests start.
    pub(crate) fn blocking<T>(&self, body: impl FnOnce(&mut BlockingIo<'_, D>) -> T) -> T {
        body(&mut BlockingIo::new(
            self.driver.lock().driver(),
            self.hooks,
        ))
    }
}
