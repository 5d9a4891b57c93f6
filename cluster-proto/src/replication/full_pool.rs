//! What an owner does when its own pool is full.
//!
//! The queue is ordered, so a write that waited there would hold up resyncs, discards and snapshots. It therefore never
//! waits there for long. Either the guest goes to a follower that has stored the write, or the owner takes the write
//! out of the stream and *returns* it to its caller, which holds it until there is space.

use super::owner::{Owner, OwnerError};
use super::peer::{Progress, Stream};
use super::queue::{Action, DiskState};
use super::request::RequestKind;
use super::{Board, Position};
use crate::bulk::Chunk;
use crate::ids::{BoardSet, Micros, Span};

/// How long a write that followers have acknowledged stays in the queue, in case space is about to be freed.
const FULL_TIMEOUT: Span = Span::millis(2_000);

/// A write or discard that will not complete, and has to be submitted again. The disk may have a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReturnedWrite {
    /// The token that it was queued with.
    pub token: u32,
    /// Its length.
    pub sectors: u32,
}

/// An update that waits at the front of the queue.
#[derive(Clone, Copy)]
struct Stall {
    /// Its number in the queue.
    entry: u64,
    since: Micros,
    /// A flush behind it. A follower that completes this has had space for all that waits here.
    flush: Option<u64>,
}

/// The owner's state for a full pool.
#[derive(Default)]
pub(super) struct FullPool {
    stall: Option<Stall>,
    /// Writes have been returned, and the pool has gained no space since.
    holds_writes: bool,
    /// The pool has refused a discard, too.
    holds_discards: bool,
    has_yielded: bool,
}

impl FullPool {
    /// Since when an update has waited for space.
    pub fn stalled_since(&mut self) -> Option<&mut Micros> {
        self.stall.as_mut().map(|it| &mut it.since)
    }

    /// Stops holding the guest's requests back.
    pub fn release(&mut self) {
        (self.holds_writes, self.holds_discards) = (false, false);
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Whether a write waits for space in this board's pool. The caller then holds further writes back, and calls
    /// [`poll_full`](Self::poll_full) before each poll.
    #[must_use]
    #[inline]
    pub fn is_full(&self) -> bool {
        self.queue.is_full() | self.full.holds_writes
    }

    /// Whether discards may pass the writes that are held back.
    #[must_use]
    pub fn takes_discards(&self) -> bool {
        !self.full.holds_discards
    }

    /// Whether the [error](Self::error) only means that the guest should go to a board with space.
    #[must_use]
    pub fn has_yielded(&self) -> bool {
        self.full.has_yielded
    }

    /// Decides what becomes of the writes that wait for space. `targets` are the boards that could take the guest over.
    /// `take_back` gets the returned writes, newest first.
    #[cold]
    #[inline(never)]
    pub fn poll_full(
        &mut self,
        now: Micros,
        targets: BoardSet,
        board: &mut impl Board,
        take_back: &mut dyn FnMut(ReturnedWrite),
    ) {
        if self.is_closed || self.membership.error.is_some() {
            return;
        }
        let can_yield = self.membership.can_fail_over && !(self.in_sync() & targets).is_empty();
        let updates = &self.queue.updates;
        if !updates.is_full {
            // Only the writes themselves can show whether a follower has space for them.
            if can_yield || board.pool().has_gained_space() {
                self.full.release();
            }
        } else if updates.is_stopped && updates.in_flight == 0 {
            match self.membership.required.is_empty() {
                true => self.return_writes(take_back),
                false => self.poll_stall(now, can_yield),
            }
        }
    }

    /// Members have the waiting writes. Either one of them gets the guest, or they have to leave the set.
    fn poll_stall(&mut self, now: Micros, can_yield: bool) {
        let entry = self.queue.updates.next;
        let mut stall = match self.full.stall {
            Some(stall) if stall.entry == entry => stall,
            _ => Stall {
                entry,
                since: now,
                flush: None,
            },
        };
        // The queue may have had no entry left for it.
        stall.flush = stall.flush.or_else(|| self.push_flush(None));
        self.full.stall = Some(stall);
        let due = stall.since.after(FULL_TIMEOUT);
        if now < due {
            return;
        }
        let have_space = (self.streams().filter(|it| it.progress == Progress::InSync))
            .all(|it| stall.flush.is_some_and(|flush| it.flushed >= flush));
        if can_yield && have_space {
            self.full.has_yielded = true;
            self.membership.error = Some(OwnerError::DiskFailed);
        } else if !can_yield || now >= due.after(self.membership.timeout) {
            self.membership.given_up = self.write_recipients();
        }
    }

    /// Takes all waiting updates out of the stream. None of them has completed, and no other member has them. A
    /// follower that got some is ahead in a history that ends here, so its next resync undoes them.
    fn return_writes(&mut self, take_back: &mut dyn FnMut(ReturnedWrite)) {
        self.disconnect_where(Stream::gets_writes);
        self.peers.iter_mut().for_each(|it| it.retry_at = Micros(0));
        let refused = self.queue.updates.next;
        for number in (refused..self.queue.next_number()).rev() {
            let entry = self.queue.get_mut(number);
            let Some(entry) = entry.filter(|it| it.sequence != 0 && it.disk == DiskState::Waits)
            else {
                continue;
            };
            entry.part.is_completed = true;
            if let RequestKind::Write { token } = entry.part.kind {
                take_back(ReturnedWrite {
                    token,
                    sectors: entry.run.sectors,
                });
                // Writes behind a refused snapshot or growth may well fit.
                self.full.holds_writes |= number == refused;
                self.full.holds_discards |= number == refused && entry.action == Action::Discard;
            } else {
                self.withdraw_change();
            }
        }
        self.queue.drop_updates();
        (self.position, self.may_complete) = (Position::UNKNOWN, true);
    }
}
