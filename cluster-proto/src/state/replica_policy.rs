//! How a guest's replicated volumes are kept, and how a copy that is lost comes to be made on another board
//! (`docs/concepts/replication.md`).

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase, Reason};
use super::replica_rules::{Declined, ReplicaObstacle, ReplicaRules};
use crate::ids::{BoardId, BoardSet, GuestId, Span};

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
        if set.staying().len() != rules.copies.into() {
            if set.generation != 0 || set.forced {
                return Err(Denied::Invalid);
            }
            let hosts = self.hosts_among(self.allowed_boards(id), set.first);
            boards = self.choose_boards(hosts, boards, (set.first, boards), rules.copies.into())?;
            if self
                .guest(id)
                .is_some_and(|it| it.phase != Phase::Unowned && !boards.has(it.owner))
            {
                return Err(Denied::Running);
            }
        }
        let set = self.replicas_mut(id)?;
        (set.rules, set.boards) = (rules, boards);
        Ok(id.0)
    }

    /// Why a board that lacks some of a guest's data cannot get it, if it has said so.
    #[must_use]
    pub fn obstacle(&self, id: GuestId, board: BoardId) -> Option<ReplicaObstacle> {
        let declined = self
            .replicas(id)?
            .declined
            .iter()
            .find(|it| it.board == board)?;
        self.incomplete_copies(id)
            .has(board)
            .then_some(declined.why)
    }

    /// A copy of a guest's volumes that is lost, since its board is out or cannot keep it; of two the one that
    /// is to be taken over first. None while that board is disarmed: somebody is at work there.
    #[must_use]
    pub fn vacancy(&self, id: GuestId) -> Option<Vacancy> {
        let set = self.replicas(id)?;
        let after_s = set.rules.replace_after_s;
        let vacancy = |board| {
            let entry = self.board(board).filter(|it| !it.disarmed)?;
            let after = match (self.obstacle(id, board), entry.tenure.0) {
                (Some(_), _) => Span(0),
                (None, 0) => Span::millis(u64::from(after_s) * 1000),
                (None, _) => return None,
            };
            Some(Vacancy { board, after })
        };
        // A keeper first has to verify a restarted copy, and waits for the absent members for just as long.
        let incomplete = match self.is_kept_by_boards(id) && !set.in_sync.is_empty() {
            true => set.boards - self.in_sync(id),
            false => self.lagging(id),
        };
        let all = (incomplete & set.staying()).iter().filter_map(vacancy);
        all.min_by_key(|it| it.after)
            .filter(|_| after_s != 0 && !self.disarmed)
    }

    /// Whether the guest can do without the copy on `lost`. If it has no owner, a keeper must first have recorded a set
    /// without that copy, which shows that another disk works and has all data.
    #[must_use]
    pub fn may_replace(&self, id: GuestId, lost: BoardId) -> bool {
        // Without the sizes, a volunteer could not check its disk.
        let has_left = self
            .replicas(id)
            .is_some_and(|it| it.on(lost).is_none() && !it.sizes.is_empty());
        !self.is_kept_by_boards(id) || has_left && !self.in_sync(id).is_empty()
    }

    /// Whether `board` has had a copy of a guest's volumes, and may use what is left of it for a new one.
    #[must_use]
    pub fn has_had_copy(&self, id: GuestId, board: BoardId) -> bool {
        self.replicas(id)
            .is_some_and(|it| (it.former | self.vacated(id)).has(board))
    }

    pub(super) fn vacated(&self, id: GuestId) -> BoardSet {
        self.guest(id).map_or(BoardSet(0), |it| it.vacated)
    }

    /// The boards that have a tenure.
    #[must_use]
    pub fn joined_boards(&self) -> BoardSet {
        let joined = self.boards().filter(|it| it.1.tenure.0 != 0);
        joined.map(|it| it.0).collect()
    }

    /// Remembers that the `former` boards have had a copy of a guest's volumes, which are on the `current` ones now.
    pub(super) fn note_vacated(&mut self, id: GuestId, former: BoardSet, current: BoardSet) {
        self.update(id, |it| it.vacated = (it.vacated | former) - current);
    }

    /// The board that measures what a new copy of a guest's volumes takes: the owner, or else the first intact member.
    pub(crate) fn footprint_source(&self, id: GuestId) -> Option<BoardId> {
        match self.is_kept_by_boards(id) {
            true => self.in_sync(id).iter().next(),
            false => self.guest(id).map(|it| it.owner),
        }
    }

    /// Whether a board may take over a copy of a guest's volumes, if its disk has room. One whose copy is leaving does
    /// that by keeping it.
    #[must_use]
    pub fn may_volunteer(&self, id: GuestId, board: BoardId) -> bool {
        let is_free = |it: &super::Board| it.tenure.0 != 0 && !it.drained;
        let is_new = |it: &super::replicas::Replicas| !it.boards.has(board);
        let may_keep_copy = |it: &super::replicas::Replicas| {
            it.leaving() == Some(board) && self.obstacle(id, board).is_none()
        };
        let may_take_copy = |it: &super::replicas::Replicas| {
            is_new(it) && self.has_replica_slot(board) && self.may_host(id, board, it.first)
        };
        self.board(board).is_some_and(is_free)
            && (self.replicas(id)).is_some_and(|it| may_keep_copy(it) || may_take_copy(it))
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
        let lagging = self.incomplete_copies(id);
        if !lagging.has(board) {
            return Err(Denied::NoBoard);
        }
        let declined = &mut self.replicas_mut(id)?.declined;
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
        let lost = self.vacancy_for(id, generation, board)?;
        self.replace_replica(id, lost, board)?;
        self.replicas_mut(id)?.former.set(lost, true);
        self.record_event(EventKind::Rebuilding, Reason::None, board, Some(id));
        Ok(id.0)
    }

    /// The board whose copy `board` may take over in that generation.
    pub(super) fn vacancy_for(
        &self,
        id: GuestId,
        generation: u32,
        board: BoardId,
    ) -> Result<BoardId, Denied> {
        let set = self.replicas(id).filter(|it| it.generation == generation);
        let lost = self.vacancy(id).filter(|it| self.may_replace(id, it.board));
        let lost = set.and(lost).ok_or(Denied::Outdated)?;
        (self.may_volunteer(id, board))
            .then_some(lost.board)
            .ok_or(Denied::NoBoard)
    }
}
