//! Chooses the boards for a new guest's replicas by their free space, which the cluster state does not know.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::VolumeKind;

use super::survey::Survey;
use super::types::Configured;

impl Survey<'_> {
    /// The boards for a volume of a new guest; `None` leaves the choice to the cluster. All its volumes get the same.
    pub(super) fn place(&mut self, volume: &Configured) -> Option<BoardSet> {
        let has_pool = |board| self.disk(board).is_some_and(|it| it.has_pool());
        if volume.id.is_some() || volume.kind != VolumeKind::Replicated || !has_pool(volume.home) {
            return None;
        }
        if let Some(boards) = self.found.placements.get(&volume.guest) {
            return Some(*boards);
        }
        let boards = self
            .choose(volume)
            .filter(|it| it.len() == volume.copies && it.has(volume.home))?;
        self.found.placements.insert(volume.guest.clone(), boards);
        Some(boards)
    }

    fn choose(&self, volume: &Configured) -> Option<BoardSet> {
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
        // A board that does not answer may have them, with all their data.
        if !self.silent(volume.boards).is_empty() {
            return None;
        }
        let has_slot = |board| {
            let sets = state
                .guests()
                .filter_map(|it| Some(state.replicas(it.0)?.boards));
            sets.chain(self.found.placements.values().copied())
                .filter(|it| it.has(board))
                .count()
                < state.replica_limit(board)
        };
        let is_open =
            |board| board == volume.home || state.board(board).is_some_and(|it| !it.drained);
        let pools = self
            .disks
            .iter()
            .filter(|it| it.1.has_pool())
            .map(|it| it.0);
        let mut boards: Vec<_> = pools
            .filter(|it| is_allowed(*it) && is_open(*it) && has_slot(*it))
            .collect();
        boards.sort_by_key(|it| {
            (
                *it != volume.home,
                Reverse(self.free_mib(*it)),
                !volume.boards.has(*it),
            )
        });
        Some(boards.into_iter().take(volume.copies).collect())
    }

    /// What is left on a board once the volumes planned so far are full.
    fn free_mib(&self, board: BoardId) -> u64 {
        let planned = self
            .found
            .new
            .iter()
            .filter(|it| it.boards.has(board))
            .map(|it| it.bytes);
        self.disk(board)
            .map_or(0, |it| it.free_bytes)
            .saturating_sub(planned.sum())
            >> 20
    }
}
