//! Leases, which guarantee that a guest has stopped on one board before it starts on another.
//!
//! A board may run guests only while it holds a [`Lease`]. Each of its heartbeats carries a *stamp*, the time of
//! sending on its own clock. A voter that echoes the stamp may add a *promise*: for a while it will accept no fence,
//! the log entry that takes the board's guests away ([`Promises`]). The lease runs from the newest stamp that a
//! majority has promised for. A fence needs a majority too, so it cannot commit before the lease has expired.
//!
//! This holds as long as a promise on any clock outlasts a lease on any other, which [`promise_span`] ensures.

use crate::ids::{BoardId, Epoch, Micros, Span, StorageId, Tenure};
use crate::limits::VOTER_SLOTS;
use crate::state::membership::reached_by_majority;
use crate::state::types::Membership;

/// How long a promise must last on the voter's clock to outlast `lease`, even if the voter's clock is fast and the
/// lease holder's is slow, each by `drift_ppm` parts per million.
#[must_use]
pub fn promise_span(lease: Span, drift_ppm: u32) -> Span {
    const MILLION: u64 = 1_000_000;
    // A drift of more than 50 % is meaningless, and the divisor must stay positive.
    let drift = u64::from(drift_ppm).min(MILLION / 2);
    Span((lease.0 * (MILLION + drift)).div_ceil(MILLION - drift) + 1)
}

/// Proof that this board's copy of a guest may send output. Only [`crate::node::Node::permit`] creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    until: Micros,
    epoch: Epoch,
}

impl Grant {
    pub(crate) fn new(until: Micros, epoch: Epoch) -> Self {
        Self { until, epoch }
    }

    /// When the grant expires, on this board's clock, exclusive.
    #[must_use]
    pub fn until(&self) -> Micros {
        self.until
    }

    /// The guest's epoch for which it was issued. The epoch rises whenever the guest is given an owner.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// True if the grant has not expired.
    #[must_use]
    pub fn valid(&self, now: Micros) -> bool {
        now < self.until
    }
}

/// The voter's side: until when it has promised not to accept a fence of each board.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Promises<const B: usize> {
    until: [Micros; B],
    /// No board may be fenced before this time, because promises from before a reboot or a membership change may still
    /// be running.
    no_fence_before: Micros,
}

impl<const B: usize> Promises<B> {
    /// No promises.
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

    /// Refuses fences of all boards before `until`.
    pub fn hold_all(&mut self, until: Micros) {
        self.no_fence_before = self.no_fence_before.max(until);
    }

    /// The earliest time at which a fence of `board` may be accepted.
    #[must_use]
    pub fn free_at(&self, board: BoardId) -> Micros {
        self.until
            .get(board.at())
            .map_or(self.no_fence_before, |&until| {
                until.max(self.no_fence_before)
            })
    }

    /// When the last promise to any board expires.
    #[must_use]
    pub fn all_free_at(&self) -> Micros {
        self.until
            .iter()
            .fold(self.no_fence_before, |latest, &until| latest.max(until))
    }
}

/// The membership under which a voter gave its promise, as seen by the lease holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PromiseBasis {
    /// The membership that the lease holder has applied, or an older one.
    Applied,
    /// The newer membership in the lease holder's log, which may not be committed.
    Logged,
}

/// A promise to this board, received in a voter's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The voter's board and storage id. That id changes if the voter loses its saved vote and log.
    pub voter: (BoardId, StorageId),
    /// When this board sent the heartbeat that the promise answers, on its own clock.
    pub stamp: Micros,
    /// The membership under which the voter promised.
    pub under: PromiseBasis,
}

/// For each voter slot, the newest promised stamp and the storage id of the voter that promised.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stamps([(StorageId, Micros); VOTER_SLOTS]);

impl Stamps {
    const NEW: Self = Self([(StorageId(0), Micros(0)); VOTER_SLOTS]);

    /// Records a promise, unless it comes from a non-voter.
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

    /// The newest stamp for which a majority has promised; zero if there is none.
    fn majority_stamp(&self, membership: &Membership) -> Micros {
        let stamps = membership
            .members()
            .map(|(slot, _, storage_id)| match self.0[slot] {
                (promised_by, stamp) if promised_by == storage_id => stamp,
                _ => Micros(0),
            });
        reached_by_majority(stamps)
    }
}

/// The holder's side: the lease that this board derives from the voters' promises.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The promises given under the applied membership.
    applied: Stamps,
    /// The promises given under the applied or the logged membership, by the applied one's slots.
    either: Stamps,
    /// The same by the logged membership's slots, which a removal shifts.
    either_logged: Stamps,
    /// The tenure (the period from a board's join to its fence) that the lease belongs to.
    tenure: Tenure,
    /// When this tenure began here. Earlier stamps were sent in another tenure, and do not count.
    since: Micros,
    until: Micros,
}

impl Lease {
    /// No lease.
    pub const NEW: Self = Self {
        applied: Stamps::NEW,
        either: Stamps::NEW,
        either_logged: Stamps::NEW,
        tenure: Tenure(0),
        since: Micros(0),
        until: Micros(0),
    };

    /// Starts over if `tenure` is a new one, discarding the promises for the previous tenure.
    pub fn begin_tenure(&mut self, tenure: Tenure, now: Micros) {
        if self.tenure != tenure {
            *self = Self {
                tenure,
                since: now,
                ..Self::NEW
            };
        }
    }

    /// The tenure that the lease belongs to.
    #[must_use]
    pub fn tenure(&self) -> Tenure {
        self.tenure
    }

    /// Counts a promise, and returns true if that extends the lease. `lease` is the length of a lease.
    ///
    /// `applied` is the membership in this board's cluster state, and `logged` the newest in its log. The lease needs
    /// either a majority of `applied` that promised under `applied`, or a majority of each that promised under either.
    pub fn on_promise(
        &mut self,
        promise: &Promise,
        (applied, logged): (&Membership, &Membership),
        now: Micros,
        lease: Span,
    ) -> bool {
        let stamp = promise.stamp;
        // Tenure zero means that this board has not joined, or was fenced.
        if self.tenure.0 == 0 || stamp <= self.since || stamp > now {
            return false;
        }
        if promise.under == PromiseBasis::Applied {
            self.applied.record(applied, promise);
        }
        self.either.record(applied, promise);
        self.either_logged.record(logged, promise);
        let mut newest = self.applied.majority_stamp(applied);
        if logged != applied {
            let both = self
                .either
                .majority_stamp(applied)
                .min(self.either_logged.majority_stamp(logged));
            newest = newest.max(both);
        }
        let until = newest.after(lease);
        if newest.0 == 0 || until <= self.until {
            return false;
        }
        self.until = until;
        true
    }

    /// Makes the lease expire at `until` at the latest.
    pub fn shorten(&mut self, until: Micros) {
        self.until = self.until.min(until);
    }

    /// When the lease expires, on this board's clock, exclusive.
    #[must_use]
    pub fn until(&self) -> Micros {
        self.until
    }

    /// True if the lease has not expired.
    #[must_use]
    pub fn holds(&self, now: Micros) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_renewed_while_any_voter_is_being_removed() {
        let voter = |at: u8| (BoardId(at), StorageId((at + 1).into()));
        for (count, removed) in [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2)] {
            let mut applied = Membership::NONE;
            for (board, storage_id) in (0..count).map(voter) {
                applied.add(board);
                applied = applied.with(board, storage_id);
            }
            let logged = applied.without(BoardId(removed));
            let mut lease = Lease::NEW;
            lease.begin_tenure(Tenure(1), Micros(0));
            for voter in (0..count).map(voter) {
                let promise = Promise {
                    voter,
                    stamp: Micros(10),
                    under: PromiseBasis::Logged,
                };
                lease.on_promise(&promise, (&applied, &logged), Micros(20), Span(100));
                assert!(
                    voter.0 != BoardId(0) || !lease.holds(Micros(20)),
                    "one promise is no majority"
                );
            }
            assert!(
                lease.holds(Micros(109)),
                "without voter {removed} of {count}"
            );
        }
    }
}
