//! The storage pool on the board's disk. Local guests, replicas, volume jobs and the scrub share its request queue.
//!
//! In reading order:
//! - `plugs`: when a guest's small writes wait for one another.
//! - `device`: where a guest's request for a local volume enters. `local`: how it is carried out.
//! - `commands`: the way to the disk and back.
//! - `housekeeping`: completions for guests, timers, and the last sync. `idle`: catching up.
//! - `scrub`: when the pool is verified. `findings`: what becomes of bad blocks.
//! - `eviction`: what is deleted when the pool is full. `growth`: the request for a larger pool.
//! - `last_time`: the time of day for the next boot.
//! - `recovery`: how a disk that has failed is taken back.
//! - `memory`: copying and summing.
//!
//! **Cores.** Any core submits. The housekeeping core takes the completions and does the background work.
//!
//! **Lock order.** A guest's device, the recovery or a client's own locks, the pool, the disk's driver or the frames.

mod commands;
mod device;
mod eviction;
mod findings;
mod growth;
mod housekeeping;
mod idle;
mod last_time;
mod local;
mod memory;
mod plugs;
mod recovery;
mod scrub;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::{Deref, DerefMut};
use core::sync::atomic::{AtomicBool, Ordering};

use el2_hyp::lock::{Mutex, MutexGuard};
use el2_hyp::volume::Sector;
use spin::Once;
use storage::requests::{BUFFER_BYTES, Requests};
use storage::{Health, Pool};

use crate::disk::{DiskContents, DmaBuffer, VolumeError};
use crate::time::{self, AT_ONCE, Ticks};
use crate::wakeup::Deadline;
pub use device::LocalDevice;
pub use disk_layout::{CHECKSUMS, block_checksum, checksum};
pub(crate) use eviction::{SCRATCH, add_tombstone, has_kept_snapshots};
use findings::BadRange;
pub use findings::{Repair, ScrubHost};
pub(crate) use growth::take_growth_request;
use idle::IdleTimer;
use local::LocalVolume;
pub use plugs::{Plug, Plugs};
use recovery::{Orphan, Recovery};
pub(crate) use recovery::{RecoveryHost, SMALL_HEAP_BYTES};
use scrub::Scrubber;
pub use scrub::volume_of;

/// The board's pool, shared by all cores. It stays empty if there is no disk, or the disk has none.
pub struct BoardPool {
    open: Once<Box<Mutex<OpenPool>>>,
    due: Deadline,
    wants_restart: AtomicBool,
    recovery: Recovery,
    /// Batches the small writes to its volumes.
    pub plugs: Plugs,
}

struct OpenPool {
    queue: Requests,
    /// The absolute sector of the pool's first byte.
    start: Sector,
    /// The physical address of the queue's buffers.
    buffers: u64,
    volumes: Vec<LocalVolume>,
    /// The local volumes that were attached when the disk was lost.
    orphans: Vec<Orphan>,
    scrubber: Scrubber,
    bad_range: Option<BadRange>,
    /// Those left are carried from one range to the next, so that an absent peer delays the scrub only once.
    repair_retries: u32,
    /// When to retry parked writes and to announce new sizes.
    guests_due: Ticks,
    idle: IdleTimer,
    seen_changes: u64,
    seen_health: Health,
}

impl Default for BoardPool {
    fn default() -> Self {
        Self::new()
    }
}

impl BoardPool {
    /// A board without a pool.
    pub const fn new() -> Self {
        Self {
            open: Once::new(),
            due: Deadline::never(),
            wants_restart: AtomicBool::new(false),

            recovery: Recovery::new(),
            plugs: Plugs::new(),
        }
    }

    /// Takes over a pool that was opened with [`CHECKSUMS`] and starts at the absolute sector `start`. Call it once.
    ///
    /// # Errors
    /// There is no memory for the buffers.
    #[cold]
    #[inline(never)]
    pub fn install(&self, pool: Pool, start: Sector) -> Result<(), VolumeError> {
        let buffers = DmaBuffer::new(BUFFER_BYTES as u32).ok_or(VolumeError::Memory)?;
        let open = Box::new(Mutex::new(OpenPool {
            start,
            buffers: buffers.segment(0, BUFFER_BYTES).address,
            volumes: Vec::new(),
            orphans: Vec::new(),
            scrubber: Scrubber::new(&pool),
            bad_range: None,
            repair_retries: findings::FIRST_REPAIR_RETRIES,
            guests_due: Ticks::NEVER,
            idle: IdleTimer::new(pool.end()),
            seen_changes: 0,
            // The boot has reported those of the repairs at opening that a power cut does not explain.
            seen_health: Health {
                repaired: pool.health().repaired,
                ..Health::default()
            },
            queue: Requests::with_buffers(pool, Some(disk_layout::copy_and_sum), Box::new(buffers))
                .evicting(eviction::evict)
                .caching_in(Box::new(memory::SpareFrames)),
        }));
        open.lock().queue.allow_inline_syncs(true);
        self.open.call_once(|| open);
        self.due.reset(AT_ONCE);
        Ok(())
    }

    /// [Installs](Self::install) the pool that the disk had at boot, if any.
    #[cold]
    #[inline(never)]
    pub fn install_from(&self, contents: &mut DiskContents) {
        if let Some((pool, start)) = contents.take_pool()
            && self.install(pool, start).is_err()
        {
            crate::alert!(Disk, "disk: there is no memory for its pool's buffers");
        }
    }

    /// Returns true if the disk has a pool.
    #[inline]
    pub fn is_present(&self) -> bool {
        self.open.is_completed()
    }

    /// Locks the request queue. No other method may be called until the guard is dropped.
    #[inline]
    pub fn lock(&self) -> Option<PoolGuard<'_>> {
        Some(PoolGuard {
            open: self.open()?,
            pool: self,
        })
    }

    /// The RAM that the pool and its buffers occupy.
    pub fn memory_bytes(&self) -> usize {
        self.open().map_or(0, |open| open.queue.memory_bytes())
    }

    /// When [`poll`](Self::poll) must be called next.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.get()
    }

    /// Returns true if [`poll`](Self::poll) has work now.
    #[inline]
    pub fn is_due(&self) -> bool {
        let due = self.next_due();
        due != Ticks::NEVER && due <= time::now()
    }

    /// Runs clients on the housekeeping core without waking it again. It must check [`is_due`](Self::is_due) next.
    #[inline(always)]
    pub fn batch(&self, clients: impl FnOnce()) {
        self.due.batch(clients);
    }

    /// Asks the housekeeping core to [sync](Self::sync_before_shutdown) and then to restart the board.
    pub fn request_restart(&self) {
        self.wants_restart.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Returns true after [`request_restart`](Self::request_restart).
    pub fn wants_restart(&self) -> bool {
        self.wants_restart.load(Ordering::SeqCst)
    }

    #[inline]
    fn open(&self) -> Option<MutexGuard<'_, OpenPool>> {
        self.open.get().map(|open| open.lock())
    }

    #[inline(never)]
    fn wake(&self) {
        self.due.expire();
    }
}

/// Exclusive access to the request queue. Dropping it has the housekeeping core start what was submitted.
pub struct PoolGuard<'a> {
    open: MutexGuard<'a, OpenPool>,
    pool: &'a BoardPool,
}

impl Deref for PoolGuard<'_> {
    type Target = Requests;

    fn deref(&self) -> &Requests {
        &self.open.queue
    }
}

impl DerefMut for PoolGuard<'_> {
    fn deref_mut(&mut self) -> &mut Requests {
        &mut self.open.queue
    }
}

impl Drop for PoolGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.open.queue.needs_poll() {
            self.pool.wake();
        }
    }
}
