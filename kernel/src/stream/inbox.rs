//! Stream inboxes: the state that a stream's task shares with other cores.
//!
//! Each guest slot with an open stream has one inbox. Whichever core receives a frame queues it here, the agent leaves
//! requests here (cancel, promote), and the task leaves its result. A frame or a request marks the task runnable.
//!
//! Slots are reused, so most methods take the stream's id as well, and do nothing if the slot has another stream now.
//!
//! **Lock order.** No other lock is taken while an inbox is locked.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use cluster_proto::agent::RestoreProgress;
use cluster_proto::bulk::MAX_RING;
use cluster_proto::bulk::frame::{StreamId, StreamKey};
use cluster_proto::ids::Span;
use el2_hyp::lock::Mutex;
use el2_hyp::migration::sender::Report;
use el2_hyp::record::intake::GuestState;

use super::frame_queue::{FrameQueue, ReceivedFrame};
use crate::cores;
use crate::limits::MAX_BOARD_GUESTS;
use crate::wakeup::WorkSet;

/// Chunks queued for a receiving task: one full window.
const QUEUED_CHUNKS: usize = MAX_RING;
/// Acks queued for a sending task. A dropped ack is covered by a later one.
const QUEUED_ACKS: usize = 16;
/// The entry of [`Inboxes::tags`] for a slot without a stream.
const NO_STREAM: u32 = 0;
const _: () = assert!(MAX_BOARD_GUESTS <= u16::BITS as usize);

/// What this board does in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It sends a guest once: a live migration or a save.
    Departure,
    /// It receives a guest once: a live migration or a restore.
    Arrival,
    /// It sends checkpoints.
    Protector,
    /// It receives checkpoints.
    Standby,
}

impl Role {
    fn is_sender(self) -> bool {
        matches!(self, Self::Departure | Self::Protector)
    }
}

/// Where a frame came from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Network,
    Loopback,
}

/// A task's result.
pub(crate) enum Outcome {
    /// The whole guest has arrived. Its memory is in the slot, and this is the state of its vCPUs and devices.
    Received(Box<GuestState>),
    /// The incoming guest cannot run here.
    Refused,
    /// The destination has confirmed that it has the whole guest.
    Sent(Report),
}

struct Inbox {
    id: StreamId,
    role: Role,
    /// The only origin whose frames are queued. A loopback stream is unauthenticated, so it must not accept frames
    /// from the network.
    origin: Origin,
    frames: FrameQueue,
    /// No core is running the task.
    is_parked: bool,
    /// The task was woken while a core was running it, and must be polled once more.
    is_woken: bool,
    is_cancelled: bool,
    /// The standby is to become the running guest.
    is_promoted: bool,
    outcome: Option<Outcome>,
}

/// The inboxes of all guest slots.
#[derive(Default)]
pub struct Inboxes {
    slots: [Mutex<Option<Box<Inbox>>>; MAX_BOARD_GUESTS],
    /// The [`tag`] of each slot's stream, so that a frame finds its inbox without locking the others.
    tags: [AtomicU32; MAX_BOARD_GUESTS],
    /// One bit for each slot whose task needs a core.
    runnable: WorkSet,
    /// For each slot, the microseconds of network outage that its task has yet to take off its timeouts.
    outages: [AtomicU64; MAX_BOARD_GUESTS],
}

/// Identifies a stream's guest by a number that differs from [`NO_STREAM`].
fn tag(id: StreamId) -> u32 {
    u32::from(id.guest.0) + 1
}

/// Opening, closing and finding inboxes.
impl Inboxes {
    pub(super) const fn new() -> Self {
        Self {
            slots: [const { Mutex::new(None) }; MAX_BOARD_GUESTS],
            tags: [const { AtomicU32::new(NO_STREAM) }; MAX_BOARD_GUESTS],
            runnable: WorkSet::new(),
            outages: [const { AtomicU64::new(0) }; MAX_BOARD_GUESTS],
        }
    }

    /// Tells all tasks that the network has been down for another `outage`.
    pub(crate) fn add_outage(&self, outage: Span) {
        for pending in &self.outages {
            pending.fetch_add(outage.0, Ordering::Relaxed);
        }
    }

    /// For how long the network has been down since the last call for this slot, if at all.
    #[inline]
    pub(super) fn take_outage(&self, slot: usize) -> Option<Span> {
        let pending = &self.outages[slot];
        (pending.load(Ordering::Relaxed) != 0).then(|| Span(pending.swap(0, Ordering::Relaxed)))
    }

    /// Opens an inbox for a task that starts out parked.
    pub(crate) fn open(&self, slot: usize, key: &StreamKey, role: Role) {
        self.outages[slot].store(0, Ordering::Relaxed);
        let inbox = Box::new(Inbox {
            id: key.name(),
            role,
            origin: if key.is_local() {
                Origin::Loopback
            } else {
                Origin::Network
            },
            frames: FrameQueue::new(if role.is_sender() {
                QUEUED_ACKS
            } else {
                QUEUED_CHUNKS
            }),
            is_parked: true,
            is_woken: false,
            is_cancelled: false,
            is_promoted: false,
            outcome: None,
        });
        *self.slots[slot].lock() = Some(inbox);
        self.tags[slot].store(tag(key.name()), Ordering::Release);
    }

    /// Closes an inbox. A parked task is made runnable, so that it notices and finishes.
    pub(crate) fn close(&self, slot: usize, id: StreamId) {
        let mut guard = self.slots[slot].lock();
        let Some(inbox) = guard.take_if(|inbox| inbox.id == id) else {
            return;
        };
        self.tags[slot].store(NO_STREAM, Ordering::Release);
        // The inbox's buffers are freed outside the lock.
        drop(guard);
        if inbox.is_parked {
            self.mark_runnable(slot);
        }
    }

    fn with_slot<R>(&self, slot: usize, action: impl FnOnce(&mut Inbox) -> R) -> Option<R> {
        self.slots[slot].lock().as_deref_mut().map(action)
    }

    fn with_stream<R>(
        &self,
        slot: usize,
        id: StreamId,
        action: impl FnOnce(&mut Inbox) -> R,
    ) -> Option<R> {
        self.with_slot(slot, |inbox| (inbox.id == id).then(|| action(inbox)))?
    }

    /// Finds the sending or the receiving end of a stream, and applies `action` to its slot and inbox. A loopback
    /// stream has both ends on this board.
    fn find<R>(
        &self,
        id: StreamId,
        is_sender: bool,
        action: impl Fn(usize, &mut Inbox) -> R,
    ) -> Option<R> {
        (0..MAX_BOARD_GUESTS).find_map(|slot| {
            if self.tags[slot].load(Ordering::Acquire) != tag(id) {
                return None;
            }
            self.with_stream(slot, id, |inbox| {
                (inbox.role.is_sender() == is_sender).then(|| action(slot, inbox))
            })?
        })
    }

    /// Queues a frame: a chunk for the receiving end, anything else for the sending end. Returns false if this board
    /// has no such end.
    pub(super) fn deliver(
        &self,
        id: StreamId,
        chunk: Option<u32>,
        frame: &[u8],
        origin: Origin,
    ) -> bool {
        let found = self.find(id, chunk.is_none(), |slot, inbox| {
            if inbox.origin != origin {
                return None;
            }
            inbox.frames.push(frame);
            // A running task needs no wake-up, because `park` checks the queue.
            inbox.is_parked.then_some(slot)
        });
        if let Some(Some(slot)) = found {
            self.mark_runnable(slot);
        }
        found.is_some()
    }
}

/// The agent's side.
impl Inboxes {
    /// The id of the slot's stream, if this board has that role in it.
    pub(crate) fn stream(&self, slot: usize, role: Role) -> Option<StreamId> {
        self.with_slot(slot, |inbox| (inbox.role == role).then_some(inbox.id))?
    }

    /// The id of the stream by which the slot's guest is being saved to a file.
    pub(crate) fn save_stream(&self, slot: usize) -> Option<StreamId> {
        self.stream(slot, Role::Departure)
            .filter(|stream| stream.id.is_of_file())
    }

    /// True if the slot's guest is migrating away.
    pub fn is_migrating_out(&self, slot: usize) -> bool {
        self.stream(slot, Role::Departure)
            .is_some_and(|stream| !stream.id.is_of_file())
    }

    /// The number of streams in which this board has that role.
    pub(crate) fn count(&self, role: Role) -> usize {
        (0..MAX_BOARD_GUESTS)
            .filter_map(|slot| self.stream(slot, role))
            .count()
    }

    /// The slot and the id of every arrival and standby.
    pub(crate) fn incoming(&self) -> impl Iterator<Item = (usize, StreamId)> {
        (0..MAX_BOARD_GUESTS)
            .filter(|&slot| self.tags[slot].load(Ordering::Acquire) != NO_STREAM)
            .filter_map(|slot| {
                self.with_slot(slot, |inbox| {
                    (!inbox.role.is_sender()).then_some((slot, inbox.id))
                })?
            })
    }

    /// The slot into which a stream is being received.
    pub(crate) fn find_incoming(&self, id: StreamId) -> Option<usize> {
        self.find(id, false, |slot, _| slot)
    }

    /// How much of an incoming guest has arrived.
    pub fn arrival_status(&self, id: StreamId) -> RestoreProgress {
        let status = self.find(id, false, |_, inbox| match inbox.outcome {
            Some(Outcome::Refused) => RestoreProgress::Refused,
            Some(_) => RestoreProgress::All,
            None => RestoreProgress::Some,
        });
        status.unwrap_or(RestoreProgress::Nothing)
    }

    /// Takes the state of an incoming guest and closes its inbox, if the whole guest has arrived.
    pub(crate) fn take_received(&self, slot: usize, id: StreamId) -> Option<Box<GuestState>> {
        let take = |inbox: &mut Inbox| {
            inbox
                .outcome
                .take_if(|it| matches!(it, Outcome::Received(_)))
        };
        let Outcome::Received(state) = self.with_stream(slot, id, take)?? else {
            return None;
        };
        self.close(slot, id);
        Some(state)
    }

    /// The figures of an outgoing migration, once the destination has the whole guest.
    pub(crate) fn report(&self, slot: usize, id: StreamId) -> Option<Report> {
        self.with_stream(slot, id, |inbox| match inbox.outcome {
            Some(Outcome::Sent(report)) => Some(report),
            _ => None,
        })?
    }

    /// Tells a sending task to clean up and finish, whether it has succeeded or not. For a protected guest this
    /// releases all held output, so the cluster state must no longer name the standby.
    pub fn cancel(&self, slot: usize, id: StreamId) {
        self.with_stream(slot, id, |inbox| inbox.is_cancelled = true);
        self.wake(slot);
    }

    /// Like [`cancel`](Self::cancel), for whichever stream the slot has.
    pub fn cancel_any(&self, slot: usize) {
        self.with_slot(slot, |inbox| inbox.is_cancelled = true);
        self.wake(slot);
    }

    /// Asks a standby to become the running guest. Returns true while its task has yet to produce an [`Outcome`], and
    /// false after that, or if the stream is not a standby's.
    pub(crate) fn request_promotion(&self, id: StreamId) -> bool {
        let busy = self.find(id, false, |slot, inbox| {
            inbox.is_promoted = true;
            (inbox.role == Role::Standby && inbox.outcome.is_none()).then_some(slot)
        });
        busy.flatten().inspect(|&slot| self.wake(slot)).is_some()
    }

    /// Makes sure that the slot's task is polled again.
    pub fn wake(&self, slot: usize) {
        let is_parked = self.with_slot(slot, |inbox| {
            inbox.is_woken |= !inbox.is_parked;
            inbox.is_parked
        });
        if is_parked == Some(true) {
            self.mark_runnable(slot);
        }
    }
}

/// The task's side.
impl Inboxes {
    pub(crate) fn is_open(&self, slot: usize, id: StreamId) -> bool {
        self.with_stream(slot, id, |_| ()).is_some()
    }

    pub(crate) fn is_cancelled(&self, slot: usize) -> bool {
        self.with_slot(slot, |inbox| inbox.is_cancelled)
            .unwrap_or(true)
    }

    pub(crate) fn is_promoted(&self, slot: usize) -> bool {
        self.with_slot(slot, |inbox| inbox.is_promoted)
            .unwrap_or(false)
    }

    /// Swaps the oldest queued frame into `frame`. Returns false if there is none.
    pub(super) fn next_frame(&self, slot: usize, frame: &mut ReceivedFrame) -> bool {
        self.with_slot(slot, |inbox| inbox.frames.pop_into(frame))
            .unwrap_or(false)
    }

    pub(crate) fn set_outcome(&self, slot: usize, id: StreamId, outcome: Outcome) {
        // If the inbox has gone, the outcome is freed outside the lock.
        let mut outcome = Some(outcome);
        self.with_stream(slot, id, |inbox| inbox.outcome = outcome.take());
    }
}

/// The scheduler's side.
impl Inboxes {
    /// Notes that the task leaves its core. Returns whether it has new work already, or `None` if its inbox is closed.
    pub(crate) fn park(&self, slot: usize, id: StreamId) -> Option<bool> {
        self.with_stream(slot, id, |inbox| {
            inbox.is_parked = true;
            core::mem::take(&mut inbox.is_woken) || !inbox.frames.is_empty()
        })
    }

    /// Notes that a core runs the task.
    pub(crate) fn unpark(&self, slot: usize) {
        self.with_slot(slot, |inbox| inbox.is_parked = false);
    }

    pub(crate) fn mark_runnable(&self, slot: usize) {
        if self.runnable.add(1 << slot) & 1 << slot == 0 {
            cores::reschedule_all();
        }
    }

    /// One bit for each slot whose task needs a core.
    #[inline]
    pub(crate) fn runnable(&self) -> u16 {
        self.runnable.peek() as u16
    }

    /// Clears the slot's runnable bit. Returns false if another core was faster.
    pub(crate) fn claim(&self, slot: usize) -> bool {
        self.runnable.take(1 << slot)
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Epoch, GuestId, MigrationId};

    use super::*;

    const ID: StreamId = StreamId {
        guest: GuestId(0),
        epoch: Epoch(1),
        id: MigrationId(7),
    };
    const SLOT: usize = 3;

    fn opened(role: Role) -> Inboxes {
        let inboxes = Inboxes::new();
        inboxes.open(SLOT, &StreamKey::local(ID), role);
        inboxes
    }

    #[test]
    fn a_loopback_stream_ignores_the_network() {
        let inboxes = opened(Role::Arrival);
        inboxes.deliver(ID, Some(0), b"chunk", Origin::Network);
        assert!(!inboxes.next_frame(SLOT, &mut ReceivedFrame::empty()));
        assert_eq!(inboxes.runnable(), 0);
        inboxes.deliver(ID, Some(0), b"chunk", Origin::Loopback);
        assert!(inboxes.claim(SLOT) && !inboxes.claim(SLOT));
    }

    #[test]
    fn work_that_arrives_while_the_task_runs_is_not_lost() {
        let inboxes = opened(Role::Departure);
        inboxes.unpark(SLOT);
        inboxes.wake(SLOT);
        assert_eq!(inboxes.park(SLOT, ID), Some(true));
        inboxes.unpark(SLOT);
        assert_eq!(inboxes.park(SLOT, ID), Some(false));
        inboxes.unpark(SLOT);
        inboxes.deliver(ID, None, b"ack", Origin::Loopback);
        assert_eq!(inboxes.park(SLOT, ID), Some(true));
    }

    #[test]
    fn requests_for_an_earlier_stream_do_not_touch_its_successor() {
        let inboxes = opened(Role::Protector);
        let earlier = StreamId {
            id: MigrationId(6),
            ..ID
        };
        inboxes.cancel(SLOT, earlier);
        inboxes.close(SLOT, earlier);
        assert!(!inboxes.deliver(earlier, None, b"ack", Origin::Loopback));
        assert!(inboxes.is_open(SLOT, ID) && !inboxes.is_cancelled(SLOT));
    }
}
