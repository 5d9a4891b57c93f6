//! Chooses the boards for a guest's first replicas by their free space, which the cluster state does not know.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::VolumeKind;
use el2_hyp::volume::Label;

use super::missing::{Origin, Placement};
use super::survey::{Survey, may_have_run};
use super::types::Configured;
use crate::Result;
use crate::operations::volumes::disks::hosts;
use crate::operations::volumes::template_copy;

impl Survey<'_> {
    /// The boards for a volume of a new guest; `None` leaves the choice to the cluster. All its volumes get the same.
    pub(super) fn place(&mut self, volume: &Configured) -> Option<BoardSet> {
        if volume.id.is_some() {
            return None;
        }
        if let Some(boards) = self.found.placements.get(&volume.guest) {
            return Some(*boards);
        }
        let boards = self.choose(volume)?;
        self.found.placements.insert(volume.guest.clone(), boards);
        Some(boards)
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
        let Some(boards) = self.choose(volume).filter(|it| *it != present) else {
            return Ok(None);
        };
        for volume in all {
            let fits = match self.holders(boards, &volume.name).is_empty() {
                true => self.can_create(volume) && !may_have_run(&self.view.state, guest),
                false => self.are_copies(boards, &volume.name)?,
            };
            if !fits {
                return Ok(None);
            }
        }
        self.found.founding.push(Placement {
            guest,
            name: self.view.guest_name(guest),
            boards,
        });
        Ok(Some(boards))
    }

    fn planned_boards(&self, guest: GuestId) -> Option<BoardSet> {
        Some(
            self.found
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
            && state.guest(guest)?.spec.allowed == all[0].allowed;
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
        // Raised limits mean that no board has extents or an earlier release.
        let are_known = state.disks.has_raised_limits && self.silent(set.boards).is_empty();
        (are_known && is_unchanged && all.iter().all(is_unique)).then_some(set.boards)
    }

    /// The boards that do not answer, and may have got a copy before the cluster was founded again.
    pub(super) fn absent_candidates(&self, volume: &Configured) -> BoardSet {
        let is_placed = self.disk(volume.home).is_some_and(|it| it.has_pool());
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
    fn are_copies(&mut self, boards: BoardSet, name: &Label) -> Result<bool> {
        let copies: Vec<_> = boards
            .iter()
            .filter_map(|it| self.disk(it)?.volume(name))
            .collect();
        if copies.len() < boards.len()
            || copies
                .iter()
                .any(|it| !it.ready || it.bytes != copies[0].bytes)
        {
            return Ok(false);
        }
        Ok(copies.iter().all(|it| it.replica != 0) || self.are_identical(boards, name)?)
    }

    fn choose(&self, volume: &Configured) -> Option<BoardSet> {
        if volume.kind != VolumeKind::Replicated || !self.disk(volume.home)?.has_pool() {
            return None;
        }
        self.best_boards(volume)
            .filter(|it| it.len() == volume.copies && it.has(volume.home))
    }

    fn best_boards(&self, volume: &Configured) -> Option<BoardSet> {
        let state = &self.view.state;
        let all = self.configured.iter().filter(|it| it.guest == volume.guest);
        let holders = all.fold(BoardSet(0), |found, it| {
            found | self.holders(state.board_set(), &it.name)
        });
        let is_allowed =
            |board| board == volume.home || volume.allowed.is_empty() || volume.allowed.has(board);
        // Volumes that exist stay where they are, also those of an interrupted run.
        if !holders.is_empty() {
            return holders.iter().all(is_allowed).then_some(holders);
        }
        // A board that does not answer may have them, with all their data. That matters even for a new guest: a
        // cluster that is founded again chooses these boards, and could take a deleted guest's copy for the newest.
        if !self.silent(volume.boards).is_empty() {
            return None;
        }
        let is_open =
            |board| board == volume.home || state.board(board).is_some_and(|it| !it.drained);
        let pools = self
            .disks
            .iter()
            .filter(|it| it.1.has_pool())
            .map(|it| it.0);
        let mut boards: Vec<_> = pools
            .filter(|it| is_allowed(*it) && is_open(*it) && self.has_slot(*it, volume.id))
            .collect();
        boards.sort_by_key(|it| {
            (
                *it != volume.home,
                self.view.unsteady_boards().has(*it),
                Reverse(self.free_mib(*it)),
                !volume.boards.has(*it),
            )
        });
        Some(boards.into_iter().take(volume.copies).collect())
    }

    /// True if a board can have the replicas of `guest` beside all others, planned ones included.
    fn has_slot(&self, board: BoardId, guest: Option<GuestId>) -> bool {
        let state = &self.view.state;
        let others = state
            .guests()
            .map(|it| it.0)
            .filter(|it| Some(*it) != guest);
        let sets =
            others.filter_map(|it| self.planned_boards(it).or(Some(state.replicas(it)?.boards)));
        let sets = sets.chain(self.found.placements.values().copied());
        sets.filter(|it| it.has(board)).count() < state.replica_limit(board)
    }

    /// What is left on a board once the volumes planned so far are full. Thin ones can make that negative.
    fn free_mib(&self, board: BoardId) -> i128 {
        let planned = self.found.new.iter().filter(|it| it.boards.has(board));
        let free = self.disk(board).map_or(0, |it| it.free_bytes >> 20);
        i128::from(free) - i128::from(planned.map(|it| it.bytes.div_ceil(1 << 20)).sum::<u64>())
    }
}
