//! Schedules the tasks that drive guest streams: departures, arrivals, protectors and standbys.
//!
//! A task is parked here until a frame arrives, it is woken, or its deadline passes. Any core may then take it and poll
//! it in short steps, between which the core runs vCPUs and serves the board. The core owns the task meanwhile, so the
//! task's state needs no lock.
//!
//! **Lock order.** A slot's parking lock is taken before its inbox. No wake-up is lost: a frame that arrives while a
//! task is being parked is either seen by the parking core, or marks the task runnable, and the core that reacts to the
//! mark then waits for the parking lock.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, Ordering};

use el2_hyp::lock::Mutex;

use crate::limits::MAX_BOARD_GUESTS;
use crate::migration::{Arrival, Departure, MigrationHost};
use crate::protection::{ProtectionHost, Protector, StandbyTask};
use crate::stream::{Poll, Role, Route, Streams};
use crate::time::{self, AT_ONCE, Ticks};
use crate::wakeup::Deadline;

/// How long a task may keep its core while another one waits.
const TIME_SLICE_US: u64 = 2_000;

/// Everything that stream tasks need from the board.
pub trait TaskHost: MigrationHost + ProtectionHost {
    /// The board's parked tasks.
    fn tasks(&self) -> &'static StreamTasks;
}

/// One end of a stream.
pub(crate) enum Task {
    Departure(Box<Departure>),
    Arrival(Box<Arrival>),
    Protector(Box<Protector>),
    Standby(Box<StandbyTask>),
}

impl Task {
    /// Opens the task's inbox and makes the task runnable.
    pub fn spawn(self, host: &impl TaskHost) {
        let (slot, inboxes) = (self.route().slot, &host.streams().inboxes);
        inboxes.open(slot, &self.route().key, self.role());
        let previous = host.tasks().parked[slot].lock().replace(Parked {
            task: self,
            due: Ticks::NEVER,
        });
        // The task of a stream that was just closed may still be parked. It is freed outside the lock.
        drop(previous);
        inboxes.mark_runnable(slot);
    }

    fn role(&self) -> Role {
        match self {
            Self::Departure(_) => Role::Departure,
            Self::Arrival(_) => Role::Arrival,
            Self::Protector(_) => Role::Protector,
            Self::Standby(_) => Role::Standby,
        }
    }

    fn route(&self) -> &Route {
        match self {
            Self::Departure(task) => task.route(),
            Self::Arrival(task) => task.route(),
            Self::Protector(task) => task.route(),
            Self::Standby(task) => task.route(),
        }
    }
}

struct Parked {
    task: Task,
    due: Ticks,
}

/// The tasks that no core is running, by guest slot.
pub struct StreamTasks {
    parked: [Mutex<Option<Parked>>; MAX_BOARD_GUESTS],
    /// No parked task is due earlier.
    next_due: Deadline,
    /// Where the round-robin search starts. Otherwise two tasks that wake each other could starve a third.
    next_slot: AtomicU32,
}

impl Default for StreamTasks {
    fn default() -> Self {
        Self::new()
    }
}

impl StreamTasks {
    /// Creates a scheduler without tasks.
    pub const fn new() -> Self {
        Self {
            parked: [const { Mutex::new(None) }; MAX_BOARD_GUESTS],
            next_due: Deadline::never(),
            next_slot: AtomicU32::new(0),
        }
    }

    /// The earliest deadline of a parked task.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.next_due.get()
    }

    /// True if a task needs a core.
    #[inline]
    pub fn has_runnable(&self, streams: &Streams) -> bool {
        streams.inboxes.runnable() != 0 || self.next_due() <= time::now()
    }

    /// Takes a runnable task for the calling core.
    pub fn take_runnable(&self, streams: &Streams) -> Option<RunningTask> {
        let now = time::now();
        if self.next_due() <= now {
            self.wake_due(streams, now);
        }
        let start = self.next_slot.load(Ordering::Relaxed);
        let mut candidates = streams.inboxes.runnable().rotate_right(start);
        while candidates != 0 {
            let slot = ((candidates.trailing_zeros() + start) % u16::BITS) as usize;
            candidates &= candidates - 1;
            if !streams.inboxes.claim(slot) {
                continue;
            }
            // If another core is running the task, that core finds the new work when it parks it.
            let mut parked = self.parked[slot].lock();
            if let Some(Parked { task, .. }) = parked.take() {
                streams.inboxes.unpark(slot);
                self.next_slot.store(slot as u32 + 1, Ordering::Relaxed);
                return Some(RunningTask {
                    task,
                    slice_ends: now.after(time::ticks(TIME_SLICE_US)),
                });
            }
        }
        None
    }

    fn wake_due(&self, streams: &Streams, now: Ticks) {
        self.next_due.reset(Ticks::NEVER);
        for (slot, parked) in self.parked.iter().enumerate() {
            if let Some(parked) = parked.lock().as_ref() {
                if parked.due <= now {
                    streams.inboxes.mark_runnable(slot);
                } else {
                    self.next_due.bring_forward(parked.due);
                }
            }
        }
    }

    /// Parks a task until `due` at the latest, or drops it if its inbox has been closed.
    fn park(&self, streams: &Streams, task: Task, due: Ticks) {
        let slot = task.route().slot;
        let mut parked = self.parked[slot].lock();
        let Some(has_work) = streams.inboxes.park(slot, task.route().id()) else {
            drop(parked);
            return drop(task);
        };
        *parked = Some(Parked { task, due });
        drop(parked);
        if has_work {
            streams.inboxes.mark_runnable(slot);
        } else {
            self.next_due.bring_forward(due);
        }
    }
}

/// A task that a core has taken.
pub struct RunningTask {
    task: Task,
    slice_ends: Ticks,
}

impl RunningTask {
    /// Runs one step. Returns the task if the core should poll it again, and `None` if it is parked or has finished.
    pub fn poll(mut self, host: &impl TaskHost) -> Option<Self> {
        let poll = match &mut self.task {
            Task::Departure(task) => task.poll(host),
            Task::Arrival(task) => task.poll(host),
            Task::Protector(task) => task.poll(host),
            Task::Standby(task) => task.poll(host),
        };
        let streams = host.streams();
        match poll {
            Poll::Again if self.should_yield(host) => {
                host.tasks().park(streams, self.task, AT_ONCE)
            }
            Poll::Again => return Some(self),
            Poll::Until(due) => host.tasks().park(streams, self.task, due),
            Poll::Done => streams
                .inboxes
                .close(self.task.route().slot, self.task.route().id()),
        }
        None
    }

    /// A protector never yields while its guest is paused, because that would lengthen the pause.
    fn should_yield(&self, host: &impl TaskHost) -> bool {
        let is_urgent = matches!(&self.task, Task::Protector(task) if task.is_guest_paused());
        !is_urgent && self.slice_ends <= time::now() && host.tasks().has_runnable(host.streams())
    }
}
