//! The latest status of this board's recent migrations, finished ones included. The tool polls it.
//!
//! **Lock order.** No other lock is taken while the table is locked.

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::service::progress::{Progress, Step};
use el2_hyp::lock::Mutex;
use heapless::Deque;

use crate::stream::saturate;
use crate::time::{self, Ticks};

/// The number of migrations that are remembered. The oldest is forgotten first.
const MAX_ENTRIES: usize = 8;

struct Entry {
    id: StreamId,
    progress: Progress,
    /// When the whole of an incoming guest had arrived.
    received_at: Ticks,
}

/// The status of recent migrations, oldest first.
pub struct ProgressTable(Mutex<Deque<Entry, MAX_ENTRIES>>);

impl ProgressTable {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Deque::new()))
    }

    /// The status of a guest's latest migration.
    pub fn of(&self, guest: GuestId) -> Option<Progress> {
        self.0
            .lock()
            .iter()
            .rfind(|entry| entry.id.guest == guest)
            .map(|entry| entry.progress)
    }

    /// Returns true while a guest is being sent to a board that has accepted it.
    pub(crate) fn is_accepted(&self, guest: GuestId) -> bool {
        let is_copied = |it: Progress| matches!(it.step, Step::Copies | Step::Stopped);
        self.of(guest)
            .is_some_and(|it| is_copied(it) && !it.id.is_of_file())
    }

    /// Adds a migration of which this board is the source or the destination.
    pub(crate) fn begin(&self, id: StreamId, step: Step) {
        let mut table = self.0.lock();
        if table.is_full() {
            table.pop_front();
        }
        // The table is not full now.
        let _ = table.push_back(Entry {
            id,
            progress: Progress::new(id.id, id.epoch, step),
            received_at: Ticks(0),
        });
    }

    fn with_entry(&self, id: StreamId, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.0.lock().iter_mut().rfind(|entry| entry.id == id) {
            change(entry);
        }
    }

    pub(super) fn update(&self, id: StreamId, change: impl FnOnce(&mut Progress)) {
        self.with_entry(id, |entry| change(&mut entry.progress));
    }

    /// Notes that the whole of an incoming guest has arrived.
    pub(super) fn note_received(&self, id: StreamId) {
        self.with_entry(id, |entry| {
            entry.progress.step = Step::Whole;
            entry.received_at = time::now();
        });
    }

    /// Notes that an incoming guest runs here.
    pub(crate) fn note_resumed(&self, id: StreamId) {
        self.with_entry(id, |entry| {
            entry.progress.step = Step::GoesOn;
            entry.progress.hand_over_us =
                saturate(time::microseconds(time::now().since(entry.received_at)));
        });
    }

    /// Notes that the guest stays on the source, unless it has been handed over already.
    pub(crate) fn note_aborted(&self, id: StreamId) {
        self.update(id, |progress| {
            if progress.step != Step::Left {
                progress.step = Step::Stays;
            }
        });
    }

    /// Notes that a guest has left this board, if it was waiting for its handover in that ownership epoch.
    pub fn note_handed_over(&self, guest: GuestId, epoch: Epoch) {
        if let Some(entry) = self
            .0
            .lock()
            .iter_mut()
            .rfind(|entry| entry.id.guest == guest)
            && entry.id.epoch == epoch
            && entry.progress.step == Step::Asks
        {
            entry.progress.step = Step::Left;
        }
    }
}
