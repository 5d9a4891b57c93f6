//! Notices a disk that does not answer, and takes it back (`docs/internals/disk-failures.md`).
//!
//! `pause` lets the pool go on as it is. If that fails, the pool is opened again, and `orphans` puts it in place.
//! `device` carries the requests of both. All of it runs on the housekeeping core, in short steps.

mod device;
mod orphans;
mod pause;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt::Display;
use core::future::{Future, poll_fn};
use core::pin::Pin;
use core::sync::atomic::Ordering;
use core::task::Poll;

use el2_hyp::lock::Mutex;
use platform::usb::poll_task;
use storage::{Pool, ReopenError};

use super::BoardPool;
use crate::disk::{BoardDisk, DiskDriver, HANG_TIMEOUT_US, IoResult, grow_heap_by};
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};
use crate::{alert, info};
use device::{RecoveryDevice, Transfer};
pub(super) use orphans::Orphan;
use pause::Pause;

/// How often a working disk is checked, and an absent one is looked for.
const CHECK_US: u64 = 1_000_000;
/// Between two steps of a recovery that waits for the driver or for the pool's users.
const STEP_US: u64 = 10_000;
/// The longest pause between two attempts to open the pool. It doubles from [`CHECK_US`] on.
const MAX_RETRY_US: u64 = 60_000_000;
/// Each relapse of a disk that fails requests makes the wait before the first attempt four times as long, this many
/// times: up to 17 minutes. After that its pool is left read-only. A disk that was only away is taken back at once.
const MAX_RELAPSES: u32 = 5;
/// A failure is a relapse if the disk has worked for less than this since the last one.
const RELAPSE_US: u64 = 3_600_000_000;
/// The heap for a second pool's small tables, and for the records that opening holds.
pub const SMALL_HEAP_BYTES: usize = 2 << 20;

/// The disk's other users.
pub trait RecoveryHost {
    /// Fails the requests of the pool and of all its clients.
    fn lose_pool(&self);
    /// Returns true if the journal was given up because of the disk.
    fn is_journal_lost(&self) -> bool;
    /// Tries to bring it back.
    fn retry_journal(&self);
    /// Returns true until that has succeeded or failed.
    fn is_journal_recovering(&self) -> bool;
    /// Retires the replica groups that the disk has failed, and returns true if none is left.
    fn replace_failed_replicas(&self) -> bool;
    /// Returns true if the guest in this slot has started.
    fn is_running(&self, guest: usize) -> bool;
    /// Has that guest boot again.
    fn restart_guest(&self, guest: usize);
    /// The pool has been replaced by one that may lack its last changes.
    fn on_pool_reopened(&self);
    /// Ends the alert about the disk.
    fn clear_alert(&self);
}

/// Work on the disk that takes several requests.
struct Task<T>(Pin<Box<dyn Future<Output = T>>>);

// SAFETY: only the housekeeping core creates, polls and drops it.
unsafe impl<T> Send for Task<T> {}

impl<T> Task<T> {
    fn poll(&mut self) -> Poll<T> {
        poll_task(&mut self.0)
    }
}

enum Phase {
    Working,
    /// The pool works, but the journal or a replica has failed. They are tried again at that time.
    Degraded(Ticks),
    /// The pool has failed. The next attempt to open it is made at that time.
    Waiting(Ticks),
    Opening(Task<Result<Box<Pool>, ReopenError>>),
    /// The disk is the same and works. The old pool still has clients.
    Releasing(Box<Pool>),
    /// The pool works. The journal and the replicas are coming back.
    Rejoining,
    /// The pool keeps failing after a recovery, and each one restarts guests that could go on reading.
    GivenUp,
}

pub(super) struct Recovery {
    due: AtomicTicks,
    state: Mutex<State>,
    transfer: Mutex<Transfer>,
}

struct State {
    phase: Phase,
    /// While there is one, the phase does not advance.
    pause: Option<Pause>,
    /// When the disk's progress is checked next.
    check_at: Ticks,
    /// The pool's failures are counted apart from the journal's and the replicas', which restart no local guest.
    pool: Relapses,
    users: Relapses,
    retry_us: u64,
    /// Why the last attempt failed.
    error: Option<ReopenError>,
    /// The heap has room for a second pool. It cannot shrink, and the old pool's memory serves the next recovery.
    has_heap: bool,
}

impl Recovery {
    pub const fn new() -> Self {
        Self {
            due: AtomicTicks::new(AT_ONCE),
            state: Mutex::new(State {
                phase: Phase::Working,
                check_at: AT_ONCE,
                pause: None,
                pool: Relapses::NONE,
                users: Relapses::NONE,
                retry_us: CHECK_US,
                error: None,
                has_heap: false,
            }),
            transfer: Mutex::new(Transfer {
                buffer: None,
                result: None,
            }),
        }
    }

    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }
}

/// How often in a row something has failed soon after its recovery.
struct Relapses {
    count: u32,
    recovered_at: Option<Ticks>,
}

impl Relapses {
    const NONE: Self = Self {
        count: 0,
        recovered_at: None,
    };

    /// Counts a failure, and returns when to make the first attempt.
    fn note_failure(&mut self) -> Ticks {
        let is_recent = |at: Ticks| time::now().since(at) < time::ticks(RELAPSE_US);
        self.count = match self.recovered_at.is_some_and(is_recent) {
            true => MAX_RELAPSES.min(self.count + 1),
            false => 0,
        };
        time::after_us(CHECK_US << (2 * self.count))
    }
}

impl State {
    /// Starts over after the pool has failed, unless a recovery is waiting to begin anyway.
    fn note_failure(&mut self, is_disk_lost: bool) {
        match self.phase {
            Phase::Waiting(_) => return,
            // Nothing had recovered. The operator may just have pulled a wrong card.
            Phase::Opening(_) => return self.retry_later(),
            _ if is_disk_lost => self.phase = Phase::Waiting(time::after_us(CHECK_US)),
            _ => self.phase = Phase::Waiting(self.pool.note_failure()),
        }
        (self.retry_us, self.error) = (CHECK_US, None);
    }

    fn retry_later(&mut self) {
        self.retry_us = MAX_RETRY_US.min(2 * self.retry_us);
        self.phase = Phase::Waiting(time::after_us(self.retry_us));
    }
}

/// Replaces the alert about the disk, whose cause is no longer what keeps it out of use.
fn refuse(host: &dyn RecoveryHost, reason: &dyn Display) {
    host.clear_alert();
    alert!(
        Disk,
        "the disk has failed and is not taken back, since {reason}: restart the board to use it as it is"
    );
}

impl BoardPool {
    /// Returns true if [`recover`](Self::recover) has work now.
    #[inline]
    pub(crate) fn is_recovery_due(&self) -> bool {
        self.recovery.next_due() <= time::now()
    }

    /// Takes the completion of a [`BoardIo::Recovery`](crate::disk::BoardIo::Recovery) request.
    #[cold]
    pub(crate) fn complete_recovery_io(&self, result: IoResult) {
        self.recovery.transfer.lock().result = Some(result);
        self.recovery.due.store(AT_ONCE, Ordering::Relaxed);
    }

    fn has_failed(&self) -> bool {
        self.open()
            .is_some_and(|it| it.queue.is_disk_lost() || it.queue.pool().health().failure.is_some())
    }

    /// Checks the disk's progress if that is due. Returns why the disk has to be given up, if it has to.
    pub(crate) fn check_disk(
        &self,
        host: &dyn RecoveryHost,
        disk: &BoardDisk<impl DiskDriver>,
    ) -> Option<&'static str> {
        let state = &mut *self.recovery.state.lock();
        if state.check_at <= time::now() {
            state.check_at = time::after_us(CHECK_US);
            disk.check_progress(CHECK_US);
        }
        let is_hopeless = self.has_failed() || state.pause.as_ref().is_some_and(Pause::is_hopeless);
        let reason = match (disk.is_paused(), disk.stalled_us() >= HANG_TIMEOUT_US) {
            (true, true) => "it has not come back",
            (false, true) => "it has stopped completing requests",
            (true, false) if is_hopeless => "it was reset or unplugged, and its pool cannot go on",
            (_, false) => return None,
        };
        if state.pause.take().is_some() {
            host.clear_alert();
        }
        Some(reason)
    }

    /// Looks for the disk again, because a fault has paused it.
    #[cold]
    pub(crate) fn note_pause(&self) {
        let mut state = self.recovery.state.lock();
        state.pause.iter_mut().for_each(Pause::note_fault);
        self.recovery.due.store(AT_ONCE, Ordering::Relaxed);
        self.wake();
    }

    /// Starts the recovery over, because the disk has been lost.
    #[cold]
    pub(crate) fn note_fault(&self) {
        let mut state = self.recovery.state.lock();
        state.pause = None;
        state.note_failure(true);
    }

    /// Notices a failure, or takes the next step of the recovery. Call it with no lock held, and
    /// [`poll`](Self::poll) afterwards.
    #[cold]
    #[inline(never)]
    pub(crate) fn recover(
        &'static self,
        host: &dyn RecoveryHost,
        disk: &'static BoardDisk<impl DiskDriver>,
    ) {
        let state = &mut *self.recovery.state.lock();
        let has_pool_failed = self.has_failed();
        if !has_pool_failed && (disk.is_paused() || disk.is_overdue()) {
            let pause = state.pause.get_or_insert_with(|| Pause::begin(disk));
            let due = match disk.is_paused() {
                true => pause.poll(self, host, disk).min(state.check_at),
                false => state.check_at,
            };
            return self.recovery.due.store(due, Ordering::Relaxed);
        }
        // The pool's own alert has to stay.
        if let Some(pause) = state.pause.take().filter(|_| !has_pool_failed) {
            pause.end(host);
        }
        match &mut state.phase {
            Phase::Working if disk.is_read_only() => {}
            Phase::Working | Phase::Degraded(_) | Phase::Rejoining if has_pool_failed => {
                state.note_failure(disk.is_lost())
            }
            Phase::Working if disk.has_failed() || host.is_journal_lost() => {
                state.phase = Phase::Degraded(state.users.note_failure())
            }
            Phase::Working | Phase::GivenUp => {}
            Phase::Waiting(_) if state.pool.count == MAX_RELAPSES && !disk.is_lost() => {
                refuse(host, &"it fails again after each recovery");
                state.phase = Phase::GivenUp;
            }
            Phase::Waiting(until) | Phase::Degraded(until) if time::now() < *until => {}
            Phase::Waiting(_) => self.begin_opening(state, host, disk),
            Phase::Degraded(_) => {
                host.retry_journal();
                state.users.recovered_at = Some(time::now());
                state.phase = Phase::Rejoining;
            }
            Phase::Opening(opening) => match opening.poll() {
                Poll::Pending => {}
                Poll::Ready(Ok(pool)) => {
                    info!("disk: it works again and has its pool; recovering");
                    disk.note_verified();
                    host.lose_pool();
                    host.retry_journal();
                    state.pool.recovered_at = Some(time::now());
                    state.phase = Phase::Releasing(pool);
                }
                Poll::Ready(Err(error)) => {
                    if state.error.replace(error) != Some(error) {
                        refuse(host, &error);
                    }
                    state.retry_later();
                }
            },
            Phase::Releasing(pool) => {
                // Commands that were failed while in flight may still be using the queue's buffers.
                if host.replace_failed_replicas() && disk.is_idle() && self.swap(pool, host) {
                    host.on_pool_reopened();
                    state.phase = Phase::Rejoining;
                }
            }
            Phase::Rejoining if !host.replace_failed_replicas() || host.is_journal_recovering() => {
            }
            Phase::Rejoining => {
                disk.note_recovery();
                host.clear_alert();
                if !host.is_journal_lost() {
                    alert!(
                        DiskErrors,
                        "the disk had failed and is in use again: replace it if this recurs"
                    );
                }
                state.phase = Phase::Working;
            }
        }
        let due = match state.phase {
            Phase::Working | Phase::GivenUp => state.check_at,
            Phase::Waiting(until) | Phase::Degraded(until) => until.min(state.check_at),
            _ => time::after_us(STEP_US),
        };
        self.recovery.due.store(due, Ordering::Relaxed);
    }

    /// Begins to open the pool again, if there is a disk and no earlier write can reach it any more.
    fn begin_opening(
        &'static self,
        state: &mut State,
        host: &dyn RecoveryHost,
        disk: &'static BoardDisk<impl DiskDriver>,
    ) {
        let wait = |microseconds| Phase::Waiting(time::after_us(microseconds));
        match disk.reconnect() {
            Poll::Pending => return state.phase = wait(STEP_US),
            Poll::Ready(false) => return state.phase = wait(CHECK_US),
            Poll::Ready(true) => {}
        }
        let Some(open) = self.open() else { return };
        let (queue, reopening) = (&open.queue, open.queue.pool().reopening());
        if queue.has_own_commands() || queue.is_disk_lost() && !disk.is_idle() {
            return state.phase = wait(STEP_US);
        }
        drop(open);
        let device = RecoveryDevice::open(disk, &self.recovery.transfer);
        let allocations = Vec::from_iter(reopening.large_allocations().chain([SMALL_HEAP_BYTES]));
        state.has_heap = state.has_heap || device.is_some() && grow_heap_by(&allocations);
        let Some(mut device) = device.filter(|_| state.has_heap) else {
            refuse(host, &"the board has no memory to open its pool again");
            return state.retry_later();
        };
        let opening = async move {
            match poll_fn(|_| device.poll_has_partition()).await {
                true => reopening.open(&mut device).await,
                false => Err(ReopenError::Missing),
            }
        };
        state.phase = Phase::Opening(Task(Box::pin(opening)));
    }
}
