//! How a guest's replicated volumes are kept, and how a copy that is lost comes to be made on another board (`docs/replication.md`).

use serde::{Deserialize, Serialize};

use super::Ledger;
use super::events::Happening;
use super::records::{Denied, Reason};
use crate::ids::{BoardId, BoardSet, GuestId, Span};
use crate::limits::REPLICAS;
use crate::wire::codec::{choice, record};

record! {
    /// What an operator says of a guest's replicated volumes.
    #[derive(Copy, Serialize, Deserialize)]
    ReplicaRules {
        /// With fewer copies in step the guest waits for its volumes: 1 to [`REPLICAS`].
        min_copies: u8,
        /// A copy whose board lives leaves the set after so many seconds without an answer: 1 to [`MAX_PATIENCE_S`](Self::MAX_PATIENCE_S).
        patience_s: u16,
        /// A copy whose board is out for so many seconds is made on another board. Zero: the cluster replaces no copy by itself.
        replace_after_s: u32,
    }
}

impl ReplicaRules {
    /// The longest patience. The guest's writes wait that long.
    pub const MAX_PATIENCE_S: u16 = 600;

    /// Those of which nothing is said. An SD card's flush is slow, and a board that is restarted or upgraded is back within minutes.
    pub const USUAL: Self = Self {
        min_copies: 1,
        patience_s: 10,
        replace_after_s: 600,
    };

    /// Whether each value is within its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (1..=REPLICAS).contains(&self.min_copies.into())
            && (1..=Self::MAX_PATIENCE_S).contains(&self.patience_s)
    }

    /// How long the other copy may take for a step.
    #[must_use]
    pub const fn patience(&self) -> Span {
        Span::millis(self.patience_s as u64 * 1000)
    }
}

choice! {
    /// Why a board that is in the cluster cannot keep a copy.
    Hindrance {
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
        /// Which.
        board: BoardId,
        /// Why.
        why: Hindrance,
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

impl<const B: usize, const G: usize, const D: usize> Ledger<B, G, D> {
    /// Says how a guest's replicated volumes are kept.
    ///
    /// # Errors
    /// `Invalid` for a guest without such volumes, and for a value out of its range.
    pub fn set_rules(&mut self, id: GuestId, rules: ReplicaRules) -> Result<u16, Denied> {
        if self.replicas(id).is_none() || !rules.is_valid() {
            return Err(Denied::Invalid);
        }
        self.outfits[id.at()].replicas.rules = rules;
        Ok(id.0)
    }

    /// Why the board that lacks some of a running guest's data cannot get it, if it has said so.
    #[must_use]
    pub fn hindrance(&self, id: GuestId) -> Option<Hindrance> {
        let declined = self.replicas(id)?.declined?;
        (self.lagging(id) == Some(declined.board)).then_some(declined.why)
    }

    /// The copy of a running guest's volumes that is lost, since its board is out or cannot keep it. None while that board is disarmed: somebody is at work there.
    #[must_use]
    pub fn vacancy(&self, id: GuestId) -> Option<Vacancy> {
        let (board, set) = (self.lagging(id)?, self.replicas(id)?);
        let entry = self.board(board)?;
        let after_s = match (self.hindrance(id), entry.tenure.0) {
            (Some(_), _) => 0,
            (None, 0) => set.rules.replace_after_s,
            (None, _) => return None,
        };
        let is_wanted = set.rules.replace_after_s != 0 && !self.disarmed && !entry.disarmed;
        is_wanted.then(|| Vacancy {
            board,
            after: Span::millis(u64::from(after_s) * 1000),
        })
    }

    /// Whether a board may take over a copy of a guest's volumes, if its disk has room.
    #[must_use]
    pub fn may_volunteer(&self, id: GuestId, board: BoardId) -> bool {
        let is_free = |it: &super::Board| it.tenure.0 != 0 && !it.drained;
        let is_new = |it: &super::types::Replicas| !it.boards.has(board);
        self.board(board).is_some_and(is_free)
            && self.has_room_for_replicas(board)
            && (self.replicas(id))
                .is_some_and(|it| is_new(it) && self.may_have(id, board, it.first))
    }

    /// A board says why it cannot keep its copy, or that it can again.
    ///
    /// # Errors
    /// `NoBoard` if it is not the one that lacks something.
    pub(super) fn decline(
        &mut self,
        id: GuestId,
        board: BoardId,
        why: Option<Hindrance>,
    ) -> Result<u16, Denied> {
        if self.lagging(id) != Some(board) {
            return Err(Denied::NoBoard);
        }
        self.outfits[id.at()].replicas.declined = why.map(|why| Declined { board, why });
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
        let boards = BoardSet(set.boards.0 & !lost.board.bit() | board.bit());
        self.relocate_replicas(id, boards)?;
        self.outfits[id.at()].replicas.former.set(lost.board, true);
        self.note(Happening::Rebuilding, Reason::None, board, Some(id));
        Ok(id.0)
    }
}
