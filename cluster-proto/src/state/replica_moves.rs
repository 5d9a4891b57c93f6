//! Moves a replica to another board without giving it up first (`docs/concepts/replication.md`).
//!
//! During a move the guest has one replica more than its rules ask for. The old one is *leaving*, and is a replica like
//! any other until the log entry after which all others are in sync. So no tool has to finish a move.
//!
//! There is no slot for a fourth replica. One of three is therefore dropped at once, and the other two stand in for it.
//! Its volumes stay on its disk as a *former copy*, which an operator can force if those two are lost.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Phase, Reason};
use super::replicas::Replicas;
use super::volumes::Volume;
use crate::ids::{BoardId, BoardSet, GuestId};
use crate::limits::{MIN_REPLICAS, REPLICAS};

impl Replicas {
    /// The board whose replica is dropped as soon as all others are in sync.
    #[must_use]
    pub fn leaving(&self) -> Option<BoardId> {
        (self.former & self.boards).iter().next()
    }

    /// The boards that have a replica once a move has ended.
    #[must_use]
    pub fn staying(&self) -> BoardSet {
        self.boards - self.former
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// An operator moves the replica on `from` to `to`. During a move, `to` may be the leaving board, which then stays.
    ///
    /// # Errors
    /// `Moving` during another move, `NoData` if the guest runs on `from` or too few copies would be left in sync, and
    /// as [`relocate_replicas`](Self::relocate_replicas).
    pub(super) fn move_replica(
        &mut self,
        id: GuestId,
        from: BoardId,
        to: BoardId,
    ) -> Result<u16, Denied> {
        let guest = self.guest(id).ok_or(Denied::Unknown)?;
        let set = self.replicas(id).ok_or(Denied::Invalid)?;
        if set.leaving().is_some_and(|it| it != to) {
            return Err(Denied::Moving);
        }
        if !set.staying().has(from) || set.staying().has(to) {
            return Err(Denied::NoBoard);
        }
        let (in_sync, has_slot) = (self.in_sync(id), set.boards.len() < REPLICAS);
        let is_spare = !in_sync.has(from) || in_sync.without(from).len() >= MIN_REPLICAS;
        if guest.phase != Phase::Unowned && guest.owner == from || !has_slot && !is_spare {
            return Err(Denied::NoData);
        }
        match has_slot {
            true => self.begin_replica_move(id, from, to)?,
            false => self.replace_replica(id, from, to)?,
        }
        self.note_vacated(id, BoardSet::of(from), BoardSet::of(to));
        self.record_operator_event(EventKind::Relocated, Some(to), Some(id));
        Ok(id.0)
    }

    /// A board takes over a [vacant](Self::vacancy) copy. That copy is leaving from then on, so it can still be forced
    /// or resynced if its board returns before the new one is complete.
    ///
    /// # Errors
    /// As [`volunteer`](Self::volunteer).
    pub(super) fn rebuild_replica(
        &mut self,
        id: GuestId,
        generation: u32,
        board: BoardId,
    ) -> Result<u16, Denied> {
        let lost = self.vacancy_for(id, generation, board)?;
        if self.replicas_mut(id)?.boards.len() == REPLICAS {
            return self.volunteer(id, generation, board);
        }
        self.begin_replica_move(id, lost, board)?;
        self.update(id, |it| it.vacated.set(lost, false));
        self.record_event(EventKind::Rebuilding, Reason::None, board, Some(id));
        Ok(id.0)
    }

    /// Whether `board` has given up its replica of a guest's volumes in a move, and may have it back. Only its disk
    /// knows whether that copy is still there.
    #[must_use]
    pub fn may_force_former(&self, id: GuestId, board: BoardId) -> bool {
        let may_return = |set: &Replicas| {
            !set.boards.has(board)
                && self.may_host(id, board, set.first)
                && self.has_replica_slot(board)
        };
        let is_taken = |it: &Volume| self.volume_on(&it.name, BoardSet::of(board)).is_some();
        self.replicas(id).is_some_and(may_return)
            && self.vacated(id).has(board)
            && !self.replicated(id).any(is_taken)
    }

    /// Has a guest continue from the former copy on `board`. The replica on `instead_of` becomes a former copy.
    ///
    /// # Errors
    /// `Running` for a guest with an owner, `NoBoard` if either board lacks such a copy.
    pub(super) fn force_former_replica(
        &mut self,
        id: GuestId,
        board: BoardId,
        instead_of: BoardId,
    ) -> Result<u16, Denied> {
        if self.guest(id).ok_or(Denied::Unknown)?.phase != Phase::Unowned {
            return Err(Denied::Running);
        }
        let is_staying = |set: &Replicas| set.staying().has(instead_of);
        if !self.may_force_former(id, board) || !self.replicas(id).is_some_and(is_staying) {
            return Err(Denied::NoBoard);
        }
        self.interrupt_keeping(id);
        self.note_vacated(id, BoardSet::of(instead_of), BoardSet::of(board));
        let set = self.replicas_mut(id)?;
        set.boards = set.boards.without(instead_of) | BoardSet::of(board);
        set.former.set(board, false);
        set.declined.retain(|it| it.board != instead_of);
        set.generation = set.generation.saturating_add(1);
        self.force_replica(id, board)
    }

    fn begin_replica_move(
        &mut self,
        id: GuestId,
        from: BoardId,
        to: BoardId,
    ) -> Result<(), Denied> {
        let boards = self.replicas_mut(id)?.boards | BoardSet::of(to);
        self.set_replica_boards(id, boards, Some(from))
    }

    /// Drops the replica on `from` at once, in favour of one on `to`. A move continues, unless it was leaving `to`.
    pub(super) fn replace_replica(
        &mut self,
        id: GuestId,
        from: BoardId,
        to: BoardId,
    ) -> Result<(), Denied> {
        let set = self.replicas_mut(id)?;
        let boards = set.boards.without(from) | BoardSet::of(to);
        let leaving = set.leaving().filter(|it| *it != to);
        self.set_replica_boards(id, boards, leaving)
    }

    /// Changes the boards of a guest's replicas, and keeps the number of copies that it is to have.
    fn set_replica_boards(
        &mut self,
        id: GuestId,
        boards: BoardSet,
        leaving: Option<BoardId>,
    ) -> Result<(), Denied> {
        let rules = self.replicas_mut(id)?.rules;
        self.relocate_replicas(id, boards)?;
        let set = self.replicas_mut(id)?;
        set.rules = rules;
        set.former = set.former | leaving.into_iter().collect();
        Ok(())
    }

    /// Drops each leaving replica that its guest can do without.
    pub(super) fn finish_replica_moves(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            let set = self.guest(id).map(|it| &it.replicas);
            let Some((leaving, staying)) = set.and_then(|it| Some((it.leaving()?, it.staying())))
            else {
                continue;
            };
            let can_go = self.in_sync(id).covers(staying)
                && self.replica_writer(id) != Some(leaving)
                && !self.awaits_board(id);
            // That is refused while the guest migrates, and is then tried again after the next entry.
            if !can_go || self.set_replica_boards(id, staying, None).is_err() {
                continue;
            }
            // A board removes what is left of a rebuilt copy, but what an operator has moved away stays.
            self.update(id, |it| {
                it.replicas.former.set(leaving, !it.vacated.has(leaving))
            });
        }
    }
}
