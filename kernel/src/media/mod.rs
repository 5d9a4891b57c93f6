//! Which of the attached disks a board uses, and how it moves to another (`docs/internals/disk-choice.md`).
//!
//! In reading order:
//! - `usb`: the USB disks, and requests to one that is not the board's.
//! - `boot`: finding the board's disk. `late`: looking for it afterwards, if it was missing.
//! - `scan` and `contents`: listing the disks for a tool, with what is on them.
//! - `change`: preparing another disk, and switching to it. `copy`: copying the pool while it is in use.
//!
//! A scan and a change are futures that the housekeeping core polls. Nothing wakes them.
//!
//! **Lock order.** The agent, the media, the pool, a disk.

mod boot;
mod change;
mod contents;
mod copy;
mod late;
mod scan;
mod usb;

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use core::future::{Future, poll_fn};
use core::pin::Pin;
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::Poll;

use cluster_proto::service::media::{DiskChange, Reply, Request};
use el2_hyp::lock::Mutex;
use platform::usb::poll_task;
use spin::Once;
use storage::relocation::Redirect;

use crate::disk::{
    BoardDisk, BoardIo, BootSource, DiskDriver, DiskHooks, DiskState, IoResult, Requester,
};
use crate::pool::BoardPool;
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};
use crate::{cores, warn};
pub use boot::{BootDisk, BootSetup};
use change::{Change, Phase};
use late::LateDisk;
use scan::Listing;
pub use usb::{UsbDevice, UsbPorts};

/// How often a scan or a change is polled while it has work.
const STEP_US: u64 = 250;
/// How often an SD card beside the board's disk is checked for a request that has timed out.
const CARD_CHECK_US: u64 = 250_000;

/// Work that is polled.
pub type Task<T> = Pin<Box<dyn Future<Output = T>>>;
/// An error is a phrase for the operator.
type Fallible<T = ()> = Result<T, String>;

const NO_MEMORY: &str = "the board has too little free memory: stop a guest, and try again";

/// The board's attached disks. It does nothing before [`open`](Self::open).
pub struct Media<D: 'static> {
    due: AtomicTicks,
    is_patient: AtomicBool,
    /// The SD card, if the board only boots from it.
    card: Once<Box<BoardDisk<D>>>,
    state: Mutex<Option<Box<State<D>>>>,
}

/// What the boot has found. It does not change.
struct Disks<D: 'static> {
    usb: Box<dyn UsbPorts<D>>,
    hooks: DiskHooks,
    /// The board and its cluster.
    owner: String,
    boots_from_usb: bool,
    source: BootSource,
    /// The board has a USB disk, and has not found it or could not open its volumes.
    is_missing: bool,
    /// What the mark of `disk` asks for. Its driver stops discarding after a failure, but only until the next boot.
    discard: bool,
    redirect: Option<Redirect>,
    /// The SD card, which may be `disk` too.
    card: Option<&'static BoardDisk<D>>,
    /// The disk for volumes and the journal.
    disk: Option<&'static BoardDisk<D>>,
    pool: &'static BoardPool,
}

impl<D> Disks<D> {
    fn uses_usb(&self) -> bool {
        self.is_missing || self.redirect.is_some() || self.boots_from_usb && self.disk.is_some()
    }
}

struct State<D: 'static> {
    disks: Rc<Disks<D>>,
    scan: Option<Job<Listing<D>>>,
    change: Option<(Job<Fallible>, Rc<Change>)>,
    late: Option<LateDisk>,
    wants_restart: bool,
}

// SAFETY: only the housekeeping core creates, uses and drops it.
unsafe impl<D: Send> Send for State<D> {}

/// A task that a tool has asked for. It is never dropped unfinished, since a disk may be using its buffers.
struct Job<T> {
    id: u64,
    task: Task<T>,
    result: Option<T>,
}

impl<T> Job<T> {
    fn new(id: u64, task: Task<T>) -> Self {
        Self {
            id,
            task,
            result: None,
        }
    }

    /// Returns true while it is unfinished.
    fn step(&mut self) -> bool {
        if self.result.is_none()
            && let Poll::Ready(result) = poll_task(&mut self.task)
        {
            self.result = Some(result);
        }
        self.result.is_none()
    }
}

fn until(mut is_reached: impl FnMut() -> bool) -> impl Future<Output = ()> {
    poll_fn(move |_| {
        if is_reached() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}

fn sleep_us(microseconds: u64) -> impl Future<Output = ()> {
    let end = time::after_us(microseconds);
    until(move || time::now() >= end)
}

/// Lets the core see to its other duties.
fn yield_now() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    until(move || core::mem::replace(&mut has_yielded, true))
}

/// As much of `text` as a message can carry.
fn clipped<const N: usize>(text: &str) -> heapless::String<N> {
    text.chars().filter(char::is_ascii).take(N).collect()
}

fn failed(reason: &str) -> Reply {
    Reply::Failed {
        reason: clipped(reason),
    }
}

impl<D: DiskDriver> Default for Media<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: DiskDriver> Media<D> {
    /// Creates it without any disk.
    pub const fn new() -> Self {
        Self {
            due: AtomicTicks::new(Ticks::NEVER),
            is_patient: AtomicBool::new(false),
            card: Once::new(),
            state: Mutex::new(None),
        }
    }

    /// The SD card of a board whose volumes are on a USB disk. Upgrades and the log file go there.
    pub fn boot_card(&self) -> Option<&BoardDisk<D>> {
        self.card.get().map(|it| &**it)
    }

    /// Acknowledges the interrupt of the [boot card](Self::boot_card). Returns false if there is none.
    #[inline]
    pub fn interrupt_card(&self) -> bool {
        let Some(card) = self.boot_card() else {
            return false;
        };
        card.interrupt();
        self.wake();
        true
    }

    /// Returns true if the board has a USB disk, and has not found it or could not open its volumes.
    pub(crate) fn is_disk_missing(&self) -> bool {
        (self.state.lock().as_ref()).is_some_and(|it| it.disks.is_missing)
    }

    /// What the board has found on its disk. Without one, that is blank.
    pub(crate) fn disk_state(&self) -> DiskState {
        let disk = self.state.lock().as_ref().and_then(|it| it.disks.disk);
        disk.map_or(DiskState::Blank, |it| it.state())
    }

    /// Returns true if the USB disk that was missing at boot is there now, and no tool is giving the board another.
    pub(crate) fn has_late_disk(&self) -> bool {
        self.state.lock().as_ref().is_some_and(|state| {
            state.late.as_ref().is_some_and(LateDisk::is_attached)
                && state.running_change().is_none()
        })
    }

    /// Has the board restart, so that it boots with its [late disk](Self::has_late_disk).
    pub(crate) fn request_restart(&self) {
        self.state
            .lock()
            .iter_mut()
            .for_each(|it| it.wants_restart = true);
        self.wake();
    }

    /// When [`poll`](Self::poll) must be called next, after a poll of the boot card.
    #[inline]
    pub(crate) fn next_due(&self) -> Ticks {
        self.due.load(Ordering::Relaxed)
    }

    fn wake(&self) {
        self.due.store(AT_ONCE, Ordering::Relaxed);
    }

    /// Takes a step. Returns true if the board must sync its pool, [`switch`](Self::switch), and restart.
    pub(crate) fn poll(&self) -> bool {
        let Some(state) = &mut *self.state.lock() else {
            return false;
        };
        let mut is_busy = state.scan.as_mut().is_some_and(Job::step);
        if let Some((job, change)) = &mut state.change {
            if change.phase.get() == Phase::Switching {
                return true;
            }
            is_busy |= job.step() && !change.is_ready();
        }
        let card = self.boot_card().filter(|it| !it.is_lost());
        let due = card.map_or(Ticks::NEVER, |it| {
            it.next_due().min(time::after_us(CARD_CHECK_US))
        });
        let step_at = if is_busy {
            time::after_us(STEP_US)
        } else {
            Ticks::NEVER
        };
        let may_search = !is_busy && state.running_change().is_none();
        let late = state.late.as_mut();
        let search_at = late.map_or(Ticks::NEVER, |it| it.poll(&state.disks, may_search));
        self.due
            .store(due.min(step_at).min(search_at), Ordering::Relaxed);
        state.wants_restart
    }

    /// Finishes the change. It drops the completions of the disks' other users, so the board must restart next.
    pub(crate) fn switch(&self) {
        let Some(state) = &mut *self.state.lock() else {
            return;
        };
        let (disks, Some((job, change))) = (&state.disks, &mut state.change) else {
            return;
        };
        // What answers during a pause may be another disk.
        if let Some(disk) = disks.disk.filter(|it| it.is_paused()) {
            disk.lose(&"it has not come back");
        }
        // No other core can start a write now.
        let pool = disks.pool.lock();
        change
            .durable
            .set(pool.as_ref().map(|it| it.pool().durable()));
        while job.step() {
            for disk in disks
                .disk
                .into_iter()
                .chain(self.boot_card())
                .filter(|it| !it.is_lost())
            {
                let polled = disk.poll(|requester, completions| {
                    if requester == Requester::Board(BoardIo::Move) {
                        change.read_result.set(Some(completions[0].result));
                    }
                });
                // Nothing would end a pause here. The job sees that the disk is lost.
                if let Err(fault) = polled {
                    disk.lose(&fault);
                }
            }
            (disks.hooks.while_blocked)();
            cores::relax();
        }
        if let Some(Err(reason)) = &job.result {
            warn!("disk: the switch has failed: {reason}");
        }
    }

    /// Takes the completion of a [`BoardIo::Move`] request.
    #[cold]
    pub(crate) fn complete(&self, result: IoResult) {
        self.update_change(&|it| it.read_result.set(Some(result)));
    }

    /// Ends a copy, because the board's disk has failed and may have gone back to older contents.
    pub(crate) fn note_fault(&self) {
        self.update_change(&|it| it.has_source_failed.set(true));
    }

    fn update_change(&self, update: &dyn Fn(&Change)) {
        if let Some((_, change)) = self.state.lock().as_ref().and_then(|it| it.change.as_ref()) {
            update(change);
            self.wake();
        }
    }

    /// Answers a tool. The board switches only if it `can_restart`.
    #[cold]
    #[inline(never)]
    pub(crate) fn answer(&self, request: Request, can_restart: bool) -> Option<Reply> {
        let mut locked = self.state.lock();
        let state = locked.as_mut()?;
        self.wake();
        let is_searching = state.late.as_ref().is_some_and(LateDisk::is_searching);
        let known = state.change.as_ref().filter(|it| it.0.id == request.id());
        Some(match (request, known) {
            (Request::Bus { .. }, _) => Reply::Bus {
                is_usb: state.disks.uses_usb(),
            },
            // The search would keep a disk from being opened.
            (Request::List { .. } | Request::Prepare { .. }, None) if is_searching => {
                Reply::Busy {}
            }
            (Request::List { id, index }, _) => state.list(id, index),
            (Request::Cancel { .. }, _) => {
                known.inspect(|it| it.1.cancel());
                Reply::Done {}
            }
            (
                _,
                Some((
                    Job {
                        result: Some(Err(reason)),
                        ..
                    },
                    _,
                )),
            ) => failed(reason),
            (Request::Prepare { .. }, Some((_, change))) => change.progress(),
            (Request::Prepare { id, change }, None) => state.prepare(id, change),
            (Request::Switch { .. }, Some((_, change))) => change.request_switch(can_restart),
            (Request::Switch { .. }, None) => failed(INTERRUPTED),
        })
    }
}

const INTERRUPTED: &str = "the board has restarted, or its disks have changed: repeat the command";

impl<D: DiskDriver> State<D> {
    fn running_change(&self) -> Option<&Rc<Change>> {
        let (job, change) = self.change.as_ref()?;
        job.result.is_none().then_some(change)
    }

    fn list(&mut self, id: u64, index: u8) -> Reply {
        match self.scan.as_ref().map(|it| (it.id, &it.result)) {
            Some((_, None)) => {}
            Some((scan, Some(listing))) if scan == id || listing.is_being_read() => {
                return listing.page(index);
            }
            _ => {
                let task = scan::scan(
                    self.disks.clone(),
                    self.running_change().cloned(),
                    self.scan.is_none(),
                );
                self.scan = Some(Job::new(id, Box::pin(task)));
            }
        }
        Reply::Busy {}
    }

    fn prepare(&mut self, id: u64, wanted: DiskChange) -> Reply {
        let found = match self.scan.as_ref().map(|it| &it.result) {
            Some(None) => return Reply::Busy {},
            Some(Some(listing)) => listing.find(wanted.fingerprint),
            None => None,
        };
        let Some(found) = found else {
            return failed(INTERRUPTED);
        };
        match self.running_change() {
            Some(earlier) => earlier.cancel(),
            None => {
                let change = Rc::new(Change::new(found.disk.clone(), wanted));
                let task = change::run(self.disks.clone(), found.usb.clone(), change.clone());
                self.change = Some((Job::new(id, Box::pin(task)), change));
            }
        }
        Reply::Busy {}
    }
}
