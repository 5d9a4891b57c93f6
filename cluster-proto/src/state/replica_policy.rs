//! How a guest's replicated volumes are kept, and how a copy that is lost comes to be made on another board
//! (`docs/concepts/replication.md`).

use serde::{Deserialize, Serialize};

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase, Reason};
use crate::ids::{BoardId, BoardSet, GuestId, Span};
use crate::limits::{MIN_REPLICAS, REPLICAS};
use crate::wire::codec::{choice, record};

record! {
    /// What an operator says of a guest's replicated volumes.
    #[derive(Copy, Serialize, Deserialize)]
    ReplicaRules {
        /// On how many boards they are kept: [`MIN_REPLICAS`] to [`REPLICAS`].
        copies: u8,
        /// With fewer copies in step the guest waits for its volumes: 1 to `copies`.
        min_copies: u8,
        /// A copy whose board lives leaves the set after so many seconds without an answer: 1 to
        /// [`MAX_TIMEOUT_S`](Self::MAX_TIMEOUT_S).
        patience_s: u16,
        /// A copy whose board is out for so many seconds is made on another board. Zero: the cluster replaces no copy
        /// by itself.
        replace_after_s: u32,
    }
}

impl ReplicaRules {
    /// The longest patience. The guest's writes wait that long.
    pub const MAX_TIMEOUT_S: u16 = 600;

    /// Those of which nothing is said. An SD card's flush is slow, and a board that is restarted or upgraded is back
    /// within minutes.
    pub const DEFAULT: Self = Self {
        copies: MIN_REPLICAS as u8,
        min_copies: 1,
        patience_s: 10,
        replace_after_s: 600,
    };

    /// Whether each value is within its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (MIN_REPLICAS..=REPLICAS).contains(&self.copies.into())
            && (1..=self.copies).contains(&self.min_copies)
            && (1..=Self::MAX_TIMEOUT_S).contains(&self.patience_s)
    }

    /// How long another copy may take for a step.
    #[must_use]
    pub const fn timeout(&self) -> Span {
        Span::millis(self.patience_s as u64 * 1000)
    }
}

choice! {
    /// Why a board that is in the cluster cannot keep a copy.
    ReplicaObstacle {
        /// It has no disk with volumes that can be written to.
        NoDisk = 0,
        /// Its disk has no room.
        NoRoom = 1,
        /// Its disk has failed to write since the board started.
        DiskFailed = 2,
        /// It has a volume of that name that is something else.
        NameTaken = 3,
    }
}

record! {
    /// A board has said that it cannot keep its copy.
    #[derive(Copy)]
    Declined {
        /// Its number.
        board: BoardId,
        /// What keeps it from that.
        why: ReplicaObstacle,
    }
}

/// A copy that another board may take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vacancy {
    /// Whose it is now.
    pub board: BoardId,
    /// For how long that has to have been so.
    pub after: Span,
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Says how a guest's replicated volumes are kept. Before they were ever used that also chooses boards for their
    /// copies; later an operator does, who has looked at the disks.
    ///
    /// # Errors
    /// `Invalid` for a guest without such volumes, for a value out of its range, and for another number of copies of
    /// volumes that were used; `NoBoard` or `Capacity` if there is no board for a copy.
    pub fn set_rules(&mut self, id: GuestId, rules: ReplicaRules) -> Result<u16, Denied> {
        let set = self.replicas(id).filter(|_| rules.is_valid());
        let set = set.ok_or(Denied::Invalid)?;
        let mut boards = set.boards;
        if boards.len() != rules.copies.into() {
            if set.generation != 0 || set.forced {
                return Err(Denied::Invalid);
            }
            boards = self.choose_boards(id, (set.first, boards), rules.copies.into())?;
            if self
                .guest(id)
                .is_some_and(|it| it.phase != Phase::Unowned && !boards.has(it.owner))
            {
                return Err(Denied::Running);
            }
        }
        let set = &mut self.outfits[id.at()].replicas;
        (set.rules, set.boards) = (rules, boards);
        Ok(id.0)
    }

    /// Why a board that lacks some of a running guest's data cannot get it, if it has said so.
    #[must_use]
    pub fn obstacle(&self, id: GuestId, board: BoardId) -> Option<ReplicaObstacle> {
        let declined = self
            .replicas(id)?
            .declined
            .iter()
            .find(|it| it.board == board)?;
        self.lagging(id).has(board).then_some(declined.why)
    }

    /// A copy of a running guest's volumes that is lost, since its board is out or cannot keep it; of two the one that
    /// is to be taken over first. None while that board is disarmed: somebody is at work there.
    #[must_use]
    pub fn vacancy(&self, id: GuestId) -> Option<Vacancy> {
        let after_s = self.replicas(id)?.rules.replace_after_s;
        let vacancy = |board| {
            let entry = self.board(board).filter(|it| !it.disarmed)?;
            let after = match (self.obstacle(id, board), entry.tenure.0) {
                (Some(_), _) => Span(0),
                (None, 0) => Span::millis(u64::from(after_s) * 1000),
                (None, _) => return None,
            };
            Some(Vacancy { board, after })
        };
        let all = self.lagging(id).iter().filter_map(vacancy);
        all.min_by_key(|it| it.after)
            .filter(|_| after_s != 0 && !self.disarmed)
    }

    /// Whether a board may take over a copy of a guest's volumes, if its disk has room.
    #[must_use]
    pub fn may_volunteer(&self, id: GuestId, board: BoardId) -> bool {
        let is_free = |it: &super::Board| it.tenure.0 != 0 && !it.drained;
        let is_new = |it: &super::types::Replicas| !it.boards.has(board);
        self.board(board).is_some_and(is_free)
            && self.has_replica_slot(board)
            && (self.replicas(id))
                .is_some_and(|it| is_new(it) && self.may_host(id, board, it.first))
    }

    /// A board says why it cannot keep its copy, or that it can again.
    ///
    /// # Errors
    /// `NoBoard` if it lacks nothing.
    pub(super) fn decline(
        &mut self,
        id: GuestId,
        board: BoardId,
        why: Option<ReplicaObstacle>,
    ) -> Result<u16, Denied> {
        let lagging = self.lagging(id);
        if !lagging.has(board) {
            return Err(Denied::NoBoard);
        }
        let declined = &mut self.outfits[id.at()].replicas.declined;
        declined.retain(|it| it.board != board && lagging.has(it.board));
        declined.extend(why.map(|why| Declined { board, why }));
        Ok(id.0)
    }

    /// A board takes over a [vacant](Self::vacancy) copy. Of two that ask in the same generation the first one gets it.
    ///
    /// # Errors
    /// `Outdated` if the set has changed or no copy is vacant, and as for any copy that goes to another board.
    pub(super) fn volunteer(
        &mut self,
        id: GuestId,
        generation: u32,
        board: BoardId,
    ) -> Result<u16, Denied> {
        let set = self.replicas(id).filter(|it| it.generation == generation);
        let (set, lost) = set.zip(self.vacancy(id)).ok_or(Denied::Outdated)?;
        if !self.may_volunteer(id, board) {
            return Err(Denied::NoBoard);
        }
        let boards = set.boards.without(lost.board) | BoardSet::of(board);
        self.relocate_replicas(id, boards)?;
        self.outfits[id.at()].replicas.former.set(lost.board, true);
        self.record_event(EventKind::Rebuilding, Reason::None, board, Some(id));
        Ok(id.0)
    }
}
