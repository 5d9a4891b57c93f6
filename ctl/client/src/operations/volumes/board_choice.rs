//! Chooses the boards for new copies of volumes. Every command that leaves that choice open asks here.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, BoardSet};

use super::Disk;
use crate::ClusterView;

/// A board is a last resort if the copies would leave it less than this share of its disk.
const MIN_SPARE_PERCENT: i128 = 5;

/// A board that answers, and that the guest's rules allow.
pub struct Candidate {
    /// Its number.
    pub board: BoardId,
    capacity_mib: i128,
    /// Whole MiB, so that boards with practically the same space keep their order.
    free_mib: i128,
    needed_mib: i128,
}

impl Candidate {
    /// A board on whose `disk` the copies would take `needed_bytes` once they are full.
    pub fn new(board: BoardId, disk: &Disk, needed_bytes: u64) -> Self {
        Self {
            board,
            capacity_mib: (disk.bytes >> 20).into(),
            free_mib: (disk.free_bytes >> 20).into(),
            needed_mib: needed_bytes.div_ceil(1 << 20).into(),
        }
    }

    /// Takes off the space of other volumes that are planned there. Thin ones can make the rest negative.
    pub fn after_planned(mut self, bytes: u64) -> Self {
        self.free_mib -= i128::from(bytes.div_ceil(1 << 20));
        self
    }

    fn spare_mib(&self) -> i128 {
        self.free_mib - self.needed_mib
    }
}

/// Orders the candidates, the best first. Each of these counts before the next:
///
/// 1. The board has space. If none has, as for a large thin volume, half the space of the emptiest one will do.
/// 2. It is in the cluster, and is not drained.
/// 3. Its disk would not be nearly full.
/// 4. It is one of the `preferred`.
/// 5. It does not keep dropping out.
/// 6. It has the most space left.
///
/// Equals keep the given order.
pub fn rank(
    view: &ClusterView,
    candidates: impl IntoIterator<Item = Candidate>,
    preferred: BoardSet,
) -> Vec<BoardId> {
    let mut all = Vec::from_iter(candidates);
    let most_spare = all.iter().map(Candidate::spare_mib).max().unwrap_or(0);
    let most_free = all.iter().map(|it| it.free_mib).max().unwrap_or(0);
    let unsteady = view.unsteady_boards();
    all.sort_by_key(|it| {
        let has_space = match most_spare {
            0.. => it.spare_mib() >= 0,
            _ => 2 * it.free_mib >= most_free,
        };
        let entry = view.state.board(it.board);
        let is_open = entry.is_some_and(|entry| entry.tenure.0 != 0 && !entry.drained);
        Reverse((
            has_space,
            is_open,
            100 * it.spare_mib() >= MIN_SPARE_PERCENT * it.capacity_mib,
            preferred.has(it.board),
            !unsteady.has(it.board),
            it.spare_mib(),
        ))
    });
    Vec::from_iter(all.into_iter().map(|it| it.board))
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::Tenure;

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene};

    /// Ranks alpha, beta and gamma, whose pools have so much space. Alpha is preferred.
    fn ranked(scene: &Scene, free_mib: [i128; 3], needed_mib: i128) -> Vec<BoardId> {
        let candidate = |(board, free_mib)| Candidate {
            board,
            capacity_mib: 400,
            free_mib,
            needed_mib,
        };
        let all = [ALPHA, BETA, GAMMA].into_iter().zip(free_mib);
        rank(&scene.0, all.map(candidate), BoardSet::of(ALPHA))
    }

    #[test]
    fn a_preferred_board_comes_first_only_if_it_has_space() {
        let scene = Scene::new();
        assert_eq!(ranked(&scene, [84, 200, 300], 64), [ALPHA, GAMMA, BETA]);
        assert_eq!(ranked(&scene, [83, 200, 300], 64), [GAMMA, BETA, ALPHA]);
        assert_eq!(ranked(&scene, [64, 63, 70], 64), [ALPHA, GAMMA, BETA]);
    }

    #[test]
    fn a_thin_volume_that_fits_nowhere_avoids_the_fullest_pool() {
        let scene = Scene::new();
        assert_eq!(ranked(&scene, [150, 300, 300], 999), [ALPHA, BETA, GAMMA]);
        assert_eq!(ranked(&scene, [149, 300, 300], 999), [BETA, GAMMA, ALPHA]);
    }

    #[test]
    fn boards_that_are_drained_or_out_come_last() {
        let mut scene = Scene::new();
        scene.board(ALPHA).drained = true;
        scene.board(BETA).tenure = Tenure(0);
        assert_eq!(ranked(&scene, [300, 300, 100], 64), [GAMMA, ALPHA, BETA]);
    }
}
