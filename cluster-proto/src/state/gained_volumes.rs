//! The volumes that a change adds to a guest: which of their copies count, and when the guest can start with them
//! (`docs/reference/replication.md`, "Adding or removing a volume").
//!
//! Nothing writes to such a volume or resyncs it before the change takes effect. Its guest then starts from a copy that
//! is [complete](Volume::complete_on), and the other copies follow by a resync like any that is behind.

use super::ClusterState;
use super::definition::Definition;
use super::records::Denied;
use super::replicas::{ReplicaPlan, Replicas};
use super::volumes::{CopyBoards, Volume, VolumeKind};
use crate::ids::{BoardId, BoardSet, GuestId, VolumeId};

/// How the blank volumes of a change count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Blanks {
    /// They are on the boards that have confirmed them.
    Confirmed,
    /// They are on all boards. A guest that has no owner can wait for that.
    Everywhere,
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The replicated volumes that a guest's pending change adds.
    pub fn gained_volumes(&self, id: GuestId) -> impl Iterator<Item = &Volume> {
        let pending = self.pending(id).into_iter();
        pending.flat_map(move |it| self.gained_by(id, it))
    }

    fn is_gained(&self, volume: &Volume) -> bool {
        (self.gained_volumes(volume.guest)).any(|it| core::ptr::eq(it, volume))
    }

    fn gained_by<'a>(
        &'a self,
        id: GuestId,
        next: &'a Definition,
    ) -> impl Iterator<Item = &'a Volume> {
        let volumes = next.replicated();
        volumes.filter(move |new| self.replicated(id).all(|it| it.id != new.id))
    }

    /// The boards that have all of those volumes; `None` if there are no such volumes.
    #[must_use]
    pub fn provided_on(&self, id: GuestId) -> Option<BoardSet> {
        self.gained_volumes(id).next()?;
        Some(self.boards_with_gained(id, self.pending(id)?, Blanks::Confirmed))
    }

    pub(super) fn boards_with_gained(
        &self,
        id: GuestId,
        next: &Definition,
        blanks: Blanks,
    ) -> BoardSet {
        let complete_copies = |volume: &Volume| {
            let local = self.volumes_of(id).find(|it| it.id == volume.id);
            match local {
                _ if volume.is_blank && blanks == Blanks::Everywhere => self.board_set(),
                Some(local) if !volume.is_blank => BoardSet::of(local.board),
                _ => volume.complete_on.boards(),
            }
        };
        self.gained_by(id, next)
            .fold(self.board_set(), |all, it| all & complete_copies(it))
    }

    /// True if some board is known to have a volume with data that `next` adds to the guest `id`.
    pub(super) fn gains_known_data(&self, id: GuestId, next: &Definition) -> bool {
        let mut gained = self.gained_by(id, next).filter(|it| !it.is_blank);
        gained.any(|it| it.complete_on != CopyBoards::NONE)
    }

    /// The other guest that has yet to give up a volume which `next` adds to the guest `id`.
    #[must_use]
    pub fn former_user(&self, id: GuestId, next: &Definition) -> Option<GuestId> {
        let is_added = |new: &&Volume| self.volumes_of(id).all(|it| it.id != new.id);
        next.stored().filter(is_added).find_map(|new| {
            let mut users = self.volumes().filter(|it| it.id == new.id);
            let user = users.find(|it| !it.can_share_with(new))?;
            Some(user.guest)
        })
    }

    /// Whether a guest could start with `next`, whose further volumes are on the `provided` boards. `plan` is there if
    /// its replicas are new.
    pub(super) fn has_complete_copy(
        &self,
        id: GuestId,
        next: &Definition,
        plan: Option<ReplicaPlan>,
        provided: BoardSet,
    ) -> bool {
        let gains_data = self.gained_by(id, next).any(|it| !it.is_blank);
        match (plan, self.replicas(id)) {
            _ if self.gained_by(id, next).next().is_none() => true,
            (Some(plan), _) => !(provided & plan.boards & self.joined_boards()).is_empty(),
            // The disks may choose any copy.
            (None, Some(set)) if gains_data && !set.is_decided() => provided.covers(set.boards),
            _ => !(provided & self.with_data(id)).is_empty(),
        }
    }

    /// What is agreed of a guest's replicas once `next` is its definition. With a volume of the same name they stay on
    /// the boards where they are, and those that have all of its volumes stay in sync.
    pub(super) fn inherited_set(
        &self,
        id: GuestId,
        next: &Definition,
        plan: Option<ReplicaPlan>,
        provided: BoardSet,
    ) -> Replicas {
        let present = self.definition(id);
        let is_kept = next.shares_volume(present, VolumeKind::Replicated);
        let Some(mut set) = self.replicas(id).filter(|_| is_kept).cloned() else {
            return plan.map_or(Replicas::NONE, |it| self.new_set(id, next, it, provided));
        };
        let [old, new] = [present, next].map(|it| it.replicated().map(|volume| &volume.name));
        if old.eq(new) {
            return set;
        }
        set.former = set.former & set.boards;
        // The next owner or keeper reports the sizes of the new volumes.
        set.sizes.clear();
        if set.in_sync.is_empty() {
            return set;
        }
        if !self.keeps_marks(id, next) {
            set.in_sync.clear();
            self.choose_first_copy(&mut set, provided & self.with_data(id));
        }
        set.in_sync.retain(|it| provided.has(it.board));
        set.generation = set.generation.saturating_add(1);
        set
    }

    fn new_set(
        &self,
        id: GuestId,
        next: &Definition,
        plan: ReplicaPlan,
        provided: BoardSet,
    ) -> Replicas {
        let mut set = Replicas::planned(plan);
        let mut local = self.definition(id).volumes_of_kind(VolumeKind::Local);
        let gains_copies = |local: &&Volume| {
            next.replicated().any(|it| it.id == local.id) && plan.boards.has(local.board)
        };
        let is_blank_everywhere = next.replicated().all(|it| it.is_blank)
            && (provided & self.joined_boards()).covers(plan.boards);
        if let Some(local) = local.find(gains_copies) {
            // A dropped copy may still carry the mark of an earlier set, which local writes have not outranked.
            self.choose_first_copy(&mut set, BoardSet::of(local.board));
        } else if !is_blank_everywhere {
            // The disks could decide only if all were there, and if these volumes had always been together.
            self.choose_first_copy(&mut set, provided & plan.boards);
        }
        set
    }

    /// Has a guest start from the copy on one of the `complete` boards, if there is any.
    fn choose_first_copy(&self, set: &mut Replicas, complete: BoardSet) {
        let rank = |board: &BoardId| (!self.joined_boards().has(*board), *board != set.first);
        if let Some(board) = complete.iter().min_by_key(rank) {
            (set.first, set.forced) = (board, true);
        }
    }

    /// Notes which volumes of a guest's `next` definition [join](Volume::is_joining) its present replicas. If all
    /// would, they are new replicas.
    pub(super) fn mark_joining(&self, id: GuestId, next: &mut Definition) {
        let present = |volume: &Volume| self.replicated(id).find(|it| it.id == volume.id);
        let has_settled_volume = next
            .replicated()
            .filter_map(present)
            .any(|it| !it.is_joining);
        let keeps_marks = self.keeps_marks(id, next);
        for volume in next
            .volumes
            .iter_mut()
            .filter(|it| it.kind == VolumeKind::Replicated)
        {
            volume.is_joining =
                keeps_marks && present(volume).is_none_or(|it| it.is_joining && has_settled_volume);
        }
    }

    /// True if `next` keeps a volume that the disks of a guest's in-sync set have marked with their names.
    fn keeps_marks(&self, id: GuestId, next: &Definition) -> bool {
        // The owner that reports their sizes has marked all volumes, and is the only member then.
        let are_all_marked = self.replicas(id).is_some_and(|it| !it.sizes.is_empty());
        let mut kept =
            (self.replicated(id)).filter(|it| next.replicated().any(|own| own.id == it.id));
        kept.any(|it| are_all_marked || !it.is_joining)
    }

    /// False if `board` may have an outdated copy of a volume that a guest has just gained, and no disk says so yet.
    pub(super) fn has_joining_volumes(&self, id: GuestId, board: BoardId) -> bool {
        let is_recorded = self.replicas(id).is_none_or(|it| !it.sizes.is_empty());
        let joining = self
            .replicated(id)
            .filter(|it| it.is_joining && !it.is_blank);
        let mut known = joining.map(|it| it.complete_on.boards());
        is_recorded || known.all(|it| it.is_empty() || it.has(board))
    }

    /// Tells the guests that wait for a guest's volumes which copies are complete. It gives up all that it has now,
    /// except those of `next`.
    pub(super) fn hand_over_volumes(&mut self, id: GuestId, next: Option<&Definition>) {
        for at in 0..self.definition(id).volumes.len() {
            let volume = &self.definition(id).volumes[at];
            let stays = next.is_some_and(|it| it.volumes.iter().any(|own| own.id == volume.id));
            if !volume.is_stored() || volume.is_blank || stays {
                continue;
            }
            // A new guest has it already, and asks the disks. Their marks on a joining volume cannot be compared.
            let heir = self
                .volumes()
                .find(|it| it.id == volume.id && it.guest != id);
            let heir = heir.filter(|_| volume.is_joining).map(|it| it.guest);
            let complete = self.current_copies(volume, true).unwrap_or_default();
            let volume = volume.id;
            self.set_complete(volume, complete);
            let unused = heir
                .and_then(|it| self.replicas(it))
                .filter(|it| it.generation == 0 && !it.forced);
            if let Some((heir, mut set)) = heir.zip(unused.cloned()) {
                self.choose_first_copy(&mut set, complete);
                self.update(heir, |it| it.replicas = set);
            }
        }
    }

    /// Notes that a guest's replica on `board` is back in sync. That says nothing about the volumes which the guest is
    /// to get, and the board may have an old disk. Its copies of those count only if there are no others.
    pub(super) fn doubt_returned_copies(&mut self, id: GuestId, board: BoardId) {
        self.change_complete(id, |state, volume| {
            let others = volume.complete_on.boards().without(board);
            let has_old_data = state.is_gained(volume) && !volume.is_blank && !volume.is_upload;
            (has_old_data && !(others & state.in_sync(id)).is_empty()).then_some(others)
        });
    }

    /// Records the complete copies of a volume that guests get at their next start.
    ///
    /// # Errors
    /// `InUse` if a guest has it already, or if the boards create it.
    pub(super) fn record_complete(&mut self, id: VolumeId, boards: BoardSet) -> Result<(), Denied> {
        if self.volumes().any(|it| it.id == id)
            || self.all_volumes().any(|it| it.id == id && it.is_blank)
        {
            return Err(Denied::InUse);
        }
        self.set_complete(id, boards);
        Ok(())
    }

    /// Takes a board's word that it has lost a volume which a guest's pending change adds.
    pub(super) fn record_missing(&mut self, id: GuestId, board: BoardId) -> Result<u16, Denied> {
        self.board(board).ok_or(Denied::Unknown)?;
        self.pending(id).ok_or(Denied::Unknown)?;
        self.change_complete(id, |state, volume| {
            (state.is_gained(volume)).then(|| volume.complete_on.boards().without(board))
        });
        Ok(id.0)
    }

    /// After a reform the state may be old, and a guest may have written to the volumes that it seems about to get. No
    /// copy may be preferred then. The disks can still decide for a set that the guest keeps, if all have the volumes.
    pub(super) fn doubt_gained_volumes(&mut self) {
        self.volumes_mut().for_each(|it| it.is_upload = false);
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            let kept_set = self.guest(id).filter(|it| it.pending_plan().is_none());
            let can_decide = kept_set
                .zip(self.provided_on(id))
                .is_some_and(|(guest, provided)| provided.covers(guest.replicas.boards));
            if let Some(next) = self.pending_mut(id).filter(|_| !can_decide) {
                for volume in &mut next.volumes {
                    volume.complete_on = CopyBoards::NONE;
                }
            }
        }
    }
}
