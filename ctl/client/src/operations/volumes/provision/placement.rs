//! Chooses the boards for a guest's first volumes and replicas by their disks, which the cluster state does not know.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::limits::BOARD_REPLICAS;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::VolumeKind;
use storage::VolumeName;

use super::missing::{Origin, Placement};
use super::planner::Planner;
use super::types::{ChosenBoards, Configured};
use crate::Result;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::board_names;
use crate::operations::volumes::board_choice::{Candidate, rank};
use crate::operations::volumes::disks::hosts;
use crate::operations::volumes::template_copy;

impl Planner<'_> {
    /// The boards for a volume that its guest gains, or that becomes replicated. All its volumes get the same.
    pub(super) fn place(&mut self, volume: &Configured) -> BoardSet {
        if let Some(boards) = self.inherited_boards(volume) {
            return boards;
        }
        if let Some(chosen) = self.plan.placements.get(&volume.guest) {
            let boards = Some(chosen.all).filter(|it| it.len() == volume.copies);
            return boards.unwrap_or(volume.boards);
        }
        let chosen = match volume.id {
            Some(guest) => self.choose_further(volume, guest),
            None => self.choose(volume),
        };
        let Some(chosen) = chosen else {
            return volume.boards;
        };
        let passed_over = self.silent(volume.boards) - chosen.all;
        if volume.id.is_none() && !passed_over.is_empty() {
            // A cluster that is founded again chooses that board, and could take a deleted guest's copy for the newest.
            self.plan.notes.push(text!(
                "{} could not be asked for an earlier volume {}. If `hearth volume list` later shows one there, export \
                 what you need of it, and remove it",
                board_names(self.view, passed_over),
                volume.name
            ));
        }
        self.plan.placements.insert(volume.guest.clone(), chosen);
        chosen.all
    }

    /// A further volume goes where the guest's others are, which may have moved since it was created.
    fn inherited_boards(&self, volume: &Configured) -> Option<BoardSet> {
        let (state, id) = (&self.view.state, volume.id?);
        let mut others = state.volumes_of(id);
        others.find(|it| it.kind == volume.kind && !self.is_released(it))?;
        match volume.kind {
            VolumeKind::Replicated => state.replicas(id).map(|it| it.boards),
            _ => Some(BoardSet::of(state.current_home(id, volume.home))),
        }
    }

    /// Other boards for a volume of a guest from the boot package, for which the cluster chose without knowing a disk.
    /// If the cluster was founded again, these are the boards that got the volume the first time.
    pub(super) fn place_founding(
        &mut self,
        volume: &Configured,
        guest: GuestId,
    ) -> Result<Option<BoardSet>> {
        let all: Vec<_> = self
            .configured
            .iter()
            .filter(|it| it.id == volume.id)
            .collect();
        if all[0].name != volume.name {
            return Ok(self.planned_boards(guest));
        }
        let Some(present) = self.replaceable_boards(guest, &all) else {
            return Ok(None);
        };
        let chosen = self.choose(volume).filter(|it| it.home == volume.home);
        let Some(boards) = chosen.map(|it| it.all).filter(|it| *it != present) else {
            return Ok(None);
        };
        for volume in all {
            let fits = match self.bytes_on(boards, &volume.name).is_none() {
                true => self.can_create(volume) && !may_have_run(&self.view.state, guest),
                false => self.are_copies(boards, &volume.name)?,
            };
            if !fits {
                return Ok(None);
            }
        }
        self.plan.founding.push(Placement {
            guest,
            name: self.view.guest_name(guest),
            boards,
        });
        Ok(Some(boards))
    }

    fn planned_boards(&self, guest: GuestId) -> Option<BoardSet> {
        Some(
            self.plan
                .founding
                .iter()
                .find(|it| it.guest == guest)?
                .boards,
        )
    }

    /// The boards of a guest's replicas, if it has never used them and is as configured. `all` are its volumes.
    fn replaceable_boards(&self, guest: GuestId, all: &[&Configured]) -> Option<BoardSet> {
        let state = &self.view.state;
        let set = state
            .replicas(guest)
            .filter(|it| it.generation == 0 && !it.forced)?;
        let names = state.replicated(guest).map(|it| it.name.as_str());
        let is_unchanged = names.eq(all.iter().map(|it| it.name.as_str()))
            && (set.first, set.boards.len()) == (all[0].home, all[0].copies)
            && state.guest(guest)?.settings.allowed == all[0].allowed;
        // Guests on different boards may use one name for different volumes.
        let is_unique = |volume: &&Configured| {
            self.other_users(volume, state.board_set()).is_empty()
                && self
                    .configured
                    .iter()
                    .filter(|it| it.name == volume.name)
                    .count()
                    == 1
        };
        let are_known = self.silent(set.boards).is_empty();
        (are_known && is_unchanged && all.iter().all(is_unique)).then_some(set.boards)
    }

    /// The boards that do not answer, and may have got a copy before the cluster was founded again.
    pub(super) fn absent_candidates(&self, volume: &Configured) -> BoardSet {
        let is_placed = self.disk(volume.home).is_some();
        let allowed = hosts(self.view)
            .into_iter()
            .filter(|it| volume.allowed.is_empty() || volume.allowed.has(*it));
        allowed
            .filter(|it| is_placed && self.view.report(*it).is_none())
            .collect()
    }

    fn can_create(&self, volume: &Configured) -> bool {
        match volume.origin() {
            _ if !self.absent_candidates(volume).is_empty() => false,
            Some(Origin::Template(name)) => {
                template_copy::find(&self.disks, &name).is_ok()
                    || template_copy::is_to_be_pulled(&self.disks, &name)
            }
            origin => origin.is_some(),
        }
    }

    /// True if all `boards` have that volume at one size, and either its replica metadata tells them which copy is the
    /// newest, or that makes no difference.
    fn are_copies(&mut self, boards: BoardSet, name: &VolumeName) -> Result<bool> {
        let bytes = self.bytes_on(boards, name);
        let whole = self.holders(name, |it| it.ready && Some(it.bytes) == bytes);
        let replicas = self.holders(name, |it| it.replica != 0);
        Ok(
            whole.covers(boards)
                && (replicas.covers(boards) || self.are_identical(boards, name)?),
        )
    }

    /// The boards for volumes that no guest has used yet.
    fn choose(&self, volume: &Configured) -> Option<ChosenBoards> {
        let is_local = volume.kind == VolumeKind::Local;
        let can_move = volume.id.is_none()
            && !volume.is_home_named
            && self.siblings(volume).all(|it| it.kind == volume.kind);
        if !can_move && (is_local || self.disk(volume.home).is_none()) {
            return None;
        }
        let kept = BoardSet::from_iter((!can_move).then_some(volume.home));
        let holders = (self.siblings(volume)).fold(BoardSet(0), |found, it| {
            found | self.holders(&it.name, |_| true)
        });
        // Guests on different boards may use one name for different volumes.
        let is_anothers = !holders.has(volume.home)
            && self
                .other_users(volume, holders)
                .iter()
                .any(|it| !self.is_released(it));
        let boards = if holders.is_empty() {
            // Volumes that the configuration cannot create may be waiting on a board that does not answer.
            let silent = self.silent(volume.boards);
            let can_create =
                volume.id.is_none() && self.siblings(volume).all(|it| it.origin().is_some());
            // A board that has yet to join may bring the only copy along, as when a cluster is founded again.
            let awaits_join = silent.iter().any(|it| !self.view.has_ever_joined(it));
            if silent == volume.boards && awaits_join || !silent.is_empty() && !can_create {
                return None;
            }
            self.fill(volume, kept)
        } else if can_move
            && !is_anothers
            && let Some(board) = self.home_of_kept(volume, holders)
        {
            self.fill(volume, BoardSet::of(board))
        } else if !is_local && !is_anothers && holders.iter().all(|it| may_have_copy(volume, it)) {
            // Volumes that exist stay where they are, also those of an interrupted run.
            holders
        } else {
            return None;
        };
        let home = Some(volume.home).filter(|it| boards.has(*it));
        let home = home.or(boards.iter().next())?;
        (boards.len() == volume.copies && boards.covers(kept))
            .then_some(ChosenBoards { home, all: boards })
    }

    /// A board with the newest data of all kept volumes that a new guest names, unless it gets one anyway.
    fn home_of_kept(&self, volume: &Configured, holders: BoardSet) -> Option<BoardId> {
        let newest = self.siblings(volume).map(|it| self.newest_kept(&it.name));
        let newest = newest
            .filter(|it| !it.is_empty())
            .reduce(|all, it| all & it)?;
        let is_needless = !(newest & volume.boards).is_empty()
            || volume.kind != VolumeKind::Local && holders.len() == volume.copies;
        // Guests on different boards may use one name for different volumes.
        let is_shared = self.siblings(volume).any(|own| {
            (self.configured.iter()).any(|it| it.name == own.name && it.guest != own.guest)
        });
        let mut allowed = newest.iter().filter(|it| may_have_copy(volume, *it));
        allowed.next().filter(|_| !is_needless && !is_shared)
    }

    /// The boards for a guest's local volumes once they are replicated.
    fn choose_further(&self, volume: &Configured, guest: GuestId) -> Option<ChosenBoards> {
        let state = &self.view.state;
        let is_kept = |it: &Configured| {
            state
                .volumes_of(guest)
                .any(|has| has.name == it.name.as_str())
        };
        let converts = volume.kind == VolumeKind::Replicated
            && state.replicas(guest).is_none()
            && self
                .siblings(volume)
                .any(|it| it.kind == volume.kind && is_kept(it));
        let home = pinned_by_volume(state, guest).filter(|_| converts)?;
        let all = self
            .pending_boards(volume)
            .filter(|it| it.len() == volume.copies);
        let all = all.unwrap_or_else(|| {
            let mut boards = self.fill(volume, BoardSet::of(home));
            // If too few boards answer, the refusal names the others.
            for board in volume.boards.iter() {
                boards.set(board, boards.has(board) || boards.len() < volume.copies);
            }
            boards
        });
        Some(ChosenBoards { home, all })
    }

    /// The boards of the replicas that the guest gets at its next start.
    pub(super) fn pending_boards(&self, volume: &Configured) -> Option<BoardSet> {
        let state = &self.view.state;
        Some(
            state
                .replica_plan(volume.id?, state.pending(volume.id?)?)?
                .boards,
        )
    }

    /// Adds the best boards with a suitable disk to `kept`, up to the volume's number of copies.
    fn fill(&self, volume: &Configured, kept: BoardSet) -> BoardSet {
        let bytes = |it: &Configured| {
            self.bytes_on(BoardSet::of(volume.home), &it.name)
                .unwrap_or(it.source.bytes)
        };
        let needed_bytes = self.siblings(volume).map(bytes).sum();
        let mut disks = Vec::from_iter(self.disks.iter().filter(|(board, _)| {
            let has_slot = volume.kind == VolumeKind::Local || self.has_slot(*board, volume.id);
            !kept.has(*board) && may_have_copy(volume, *board) && has_slot
        }));
        // Among equals, the boards that a new cluster would choose come first.
        disks.sort_by_key(|it| !volume.boards.has(it.0));
        let candidates = disks.into_iter().map(|(board, disk)| {
            let planned = self.plan.new.iter().filter(|it| it.boards.has(*board));
            Candidate::new(*board, disk, needed_bytes)
                .after_planned(planned.map(|it| it.bytes).sum())
        });
        // A volume of that name which is left elsewhere would be mistaken for the guest's.
        let expected = volume.boards | self.pending_boards(volume).unwrap_or(BoardSet(0));
        let namesakes = expected & self.holders(&volume.name, |_| true);
        let best = rank(self.view, candidates, BoardSet::of(volume.home) | namesakes);
        kept | best.into_iter().take(volume.copies - kept.len()).collect()
    }

    /// True if a board can have the replicas of `guest` beside all others, planned ones included.
    fn has_slot(&self, board: BoardId, guest: Option<GuestId>) -> bool {
        let state = &self.view.state;
        let others = state
            .guests()
            .map(|it| it.0)
            .filter(|it| Some(*it) != guest);
        let sets = others.filter_map(|it| {
            let plan = state
                .definitions_of(it)
                .find_map(|own| state.replica_plan(it, own));
            self.planned_boards(it).or(Some(plan?.boards))
        });
        let planned = self.plan.placements.values().map(|it| it.all);
        let sets = sets.chain(planned.filter(|it| it.len() > 1));
        sets.filter(|it| it.has(board)).count() < BOARD_REPLICAS
    }
}

/// Whether the guest's rules allow a copy on `board`.
fn may_have_copy(volume: &Configured, board: BoardId) -> bool {
    board == volume.home || volume.allowed.is_empty() || volume.allowed.has(board)
}
