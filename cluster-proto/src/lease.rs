//! Leases, from both sides: the promises that a voter gave, and the lease that a board has by them.
//!
//! The inequality on which everything rests is [`promise_span`]: a promise on any clock outlasts a lease on any other.

use crate::ids::{BoardId, Epoch, Micros, Span, StorageId, Tenure};
use crate::limits::VOTER_SLOTS;
use crate::state::types::Membership;

/// How long a promise lasts on its voter's clock, so that it outlasts a lease of `lease` on a clock that is slow by the
/// bound while the voter's is fast.
#[must_use]
pub fn promise_span(lease: Span, drift_ppm: u32) -> Span {
    const MILLION: u64 = 1_000_000;
    // A bound of half the time or more would be no clock at all.
    let drift = u64::from(drift_ppm).min(MILLION / 2);
    Span((lease.0 * (MILLION + drift)).div_ceil(MILLION - drift) + 1)
}

/// Leave for one copy of a guest to have effects. There is no other way to one but from [`crate::node::Node::permit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    until: Micros,
    epoch: Epoch,
}

impl Grant {
    pub(crate) fn new(until: Micros, epoch: Epoch) -> Self {
        Self { until, epoch }
    }

    /// Up to when, on this board's clock, exclusive.
    #[must_use]
    pub fn until(&self) -> Micros {
        self.until
    }

    /// In which ownership epoch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether it still holds.
    #[must_use]
    pub fn valid(&self, now: Micros) -> bool {
        now < self.until
    }
}

/// A voter's promises, one for each board.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Promises<const B: usize> {
    until: [Micros; B],
    /// No fence at all before this: promises of a former life or an older configuration may still run.
    no_fence_before: Micros,
}

impl<const B: usize> Promises<B> {
    /// None.
    pub const NEW: Self = Self {
        until: [Micros(0); B],
        no_fence_before: Micros(0),
    };

    /// Promises not to accept a fence of `board` before `until`.
    pub fn promise(&mut self, board: BoardId, until: Micros) {
        if let Some(slot) = self.until.get_mut(board.at()) {
            *slot = (*slot).max(until);
        }
    }

    /// Accepts no fence before `until`.
    pub fn hold_all(&mut self, until: Micros) {
        self.no_fence_before = self.no_fence_before.max(until);
    }

    /// From when a fence of `board` may be accepted.
    #[must_use]
    pub fn free_at(&self, board: BoardId) -> Micros {
        self.until
            .get(board.at())
            .map_or(self.no_fence_before, |&until| {
                until.max(self.no_fence_before)
            })
    }

    /// When no promise to any board is left.
    #[must_use]
    pub fn all_free_at(&self) -> Micros {
        self.until
            .iter()
            .fold(self.no_fence_before, |latest, &until| latest.max(until))
    }
}

/// Under which configuration a voter gave its promise, as the board that has it knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromiseBasis {
    /// The one that the board has applied, or an older one.
    Applied,
    /// The newer one that stands in the board's log, and may not be agreed.
    Logged,
}

/// A voter's promise to a board, as a heartbeat brings it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// Who gave it.
    pub voter: (BoardId, StorageId),
    /// The board's own stamp of the heartbeat for which it was given.
    pub stamp: Micros,
    /// Under which configuration.
    pub under: PromiseBasis,
}

/// The newest promised stamp by voter slot, with the memory that promised.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stamps([(StorageId, Micros); VOTER_SLOTS]);

impl Stamps {
    const NEW: Self = Self([(StorageId(0), Micros(0)); VOTER_SLOTS]);

    /// Takes a promise in, if its voter has a voter slot.
    fn record(&mut self, membership: &Membership, promise: &Promise) {
        let (board, storage_id) = promise.voter;
        if let Some(seat) = membership
            .slot_of(board)
            .filter(|_| membership.votes(board, storage_id))
        {
            let slot = &mut self.0[seat];
            if slot.0 != storage_id || slot.1 < promise.stamp {
                *slot = (storage_id, promise.stamp);
            }
        }
    }

    /// The newest stamp that a majority of `membership` has reached.
    fn majority_stamp(&self, membership: &Membership) -> Micros {
        let mut stamps = [0; VOTER_SLOTS];
        let mut members = 0;
        for (slot, _, storage_id) in membership.members() {
            let (promised_by, stamp) = self.0[slot];
            stamps[members] = if promised_by == storage_id {
                stamp.0
            } else {
                0
            };
            members += 1;
        }
        let stamps = &stamps[..members];
        let have = |it: u64| stamps.iter().filter(|stamp| **stamp >= it).count();
        let reached = stamps.iter().copied().filter(|it| have(*it) > members / 2);
        Micros(reached.max().unwrap_or(0))
    }
}

/// A board's own lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// What was promised under the applied configuration.
    applied: Stamps,
    /// What was promised under that or the logged one.
    either: Stamps,
    /// Under which tenure; promises to older ones do not count.
    tenure: Tenure,
    /// Stamps before this were sent under another tenure.
    since: Micros,
    until: Micros,
}

impl Lease {
    /// None.
    pub const NEW: Self = Self {
        applied: Stamps::NEW,
        either: Stamps::NEW,
        tenure: Tenure(0),
        since: Micros(0),
        until: Micros(0),
    };

    /// Begins to count under `tenure`, from `now` on. What was promised under another tenure counts no more.
    pub fn begin_tenure(&mut self, tenure: Tenure, now: Micros) {
        if self.tenure != tenure {
            *self = Self {
                tenure,
                since: now,
                ..Self::NEW
            };
        }
    }

    /// Under which tenure it counts.
    #[must_use]
    pub fn tenure(&self) -> Tenure {
        self.tenure
    }

    /// Counts a promise, with the voter slots that the board has applied, and those in its log. The lease rests on a
    /// majority of the first under the first, or on one of each under either. Returns whether it runs longer now.
    pub fn on_promise(
        &mut self,
        promise: &Promise,
        (applied, logged): (&Membership, &Membership),
        now: Micros,
        lease: Span,
    ) -> bool {
        let stamp = promise.stamp;
        if self.tenure.0 == 0 || stamp <= self.since || stamp > now {
            return false;
        }
        if promise.under == PromiseBasis::Applied {
            self.applied.record(applied, promise);
        }
        self.either.record(applied, promise);
        self.either.record(logged, promise);
        let mut newest = self.applied.majority_stamp(applied);
        if logged != applied {
            let both = self
                .either
                .majority_stamp(applied)
                .min(self.either.majority_stamp(logged));
            newest = newest.max(both);
        }
        let until = newest.after(lease);
        if newest.0 == 0 || until <= self.until {
            return false;
        }
        self.until = until;
        true
    }

    /// Ends it at `until` if it would run longer.
    pub fn shorten(&mut self, until: Micros) {
        self.until = self.until.min(until);
    }

    /// Up to when, on the board's clock, exclusive.
    #[must_use]
    pub fn until(&self) -> Micros {
        self.until
    }

    /// Whether it holds.
    #[must_use]
    pub fn holds(&self, now: Micros) -> bool {
        now < self.until
    }
}
