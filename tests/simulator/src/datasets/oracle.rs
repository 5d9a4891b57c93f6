//! Judges each deletion and creation of a dataset by the logs and by the writes that it has seen. It does not trust the
//! cluster state's records of volumes, which boards follow.

use std::collections::HashMap;

use cluster_proto::ids::{BoardSet, Era, Index, Term, VolumeId};
use cluster_proto::state::types::{Command, Operation, Outcome, RequestId};

use super::{BOARDS, board_id};
use crate::machine::SimNode;
use crate::violation::{Violation, violation};
use crate::world::World;

/// A board deletes a copy only if the newest era has committed a deletion of that copy.
pub const COMMITTED_DELETION: &str = "only committed deletions";
/// A volume that was ever filled is never created empty.
pub const NEVER_EMPTY: &str = "never created empty";

/// A `DeleteVolume` that has been in some board's log.
struct Deletion {
    id: VolumeId,
    boards: BoardSet,
    /// It was committed, and not refused.
    is_done: bool,
}

/// What is known of a volume that has data.
struct Filled {
    /// The oldest cluster state in which a guest has written to it. An upload comes before all states.
    since: (Era, Index),
    /// The boards on which a guest has written to it.
    boards: BoardSet,
}

#[derive(Default)]
pub(super) struct Oracle {
    deletions: HashMap<(Era, RequestId), Deletion>,
    filled: HashMap<VolumeId, Filled>,
    /// Each board's era, last entry and applied index when its log was last read.
    read: [(Era, (Term, Index), Index); BOARDS],
}

impl Oracle {
    pub(super) fn read_logs(&mut self, world: &World) {
        for (board, machine) in world.machines.iter().enumerate() {
            let node = &machine.node;
            let position = (node.era(), node.log_end(), node.cluster_state().index);
            if std::mem::replace(&mut self.read[board], position) != position {
                self.read_log(node);
            }
        }
    }

    fn read_log(&mut self, node: &SimNode) {
        let indexes = (1..=node.log_end().1.0).rev().map(Index);
        for entry in indexes.map_while(|it| node.entry(it)) {
            if let Command::Operate {
                id: request,
                operation: Operation::DeleteVolume { id, boards, .. },
            } = &entry.command
            {
                let key = (node.era(), request.clone());
                self.deletions.entry(key).or_insert(Deletion {
                    id: *id,
                    boards: *boards,
                    is_done: false,
                });
            }
        }
        for ((era, request), deletion) in &mut self.deletions {
            let answer = node.cluster_state().answer(request);
            let is_done = answer.is_some_and(|it| matches!(it.outcome, Outcome::Done { .. }));
            deletion.is_done |= is_done && *era == node.era();
        }
    }

    pub(super) fn check_deletion(
        &mut self,
        world: &World,
        board: usize,
        id: VolumeId,
    ) -> Result<(), Violation> {
        self.read_logs(world);
        let is_ordered = self.deletions.iter().any(|((era, _), it)| {
            *era == world.oracle.era()
                && it.is_done
                && it.id == id
                && it.boards.has(board_id(board))
        });
        if is_ordered {
            return Ok(());
        }
        let detail = format!("board {board} deleted {id:?} at {}", world.now);
        violation(COMMITTED_DELETION, detail)
    }

    pub(super) fn note_upload(&mut self, id: VolumeId) {
        let filled = Filled {
            since: Default::default(),
            boards: BoardSet(0),
        };
        self.filled.insert(id, filled);
    }

    pub(super) fn note_write(&mut self, world: &World, board: usize, id: VolumeId) {
        let node = &world.machines[board].node;
        let filled = self.filled.entry(id).or_insert(Filled {
            since: (node.era(), node.cluster_state().index),
            boards: BoardSet(0),
        });
        filled.boards.set(board_id(board), true);
    }

    /// A board whose state is from before the first write may still create its first copy, which is not in sync.
    pub(super) fn check_creation(
        &self,
        world: &World,
        board: usize,
        id: VolumeId,
    ) -> Result<(), Violation> {
        let node = &world.machines[board].node;
        let is_first_copy = |Filled { since, boards }: &Filled| {
            let lags = node.era() == since.0 && node.cluster_state().index < since.1;
            lags && !boards.has(board_id(board))
        };
        if self.filled.get(&id).is_none_or(is_first_copy) {
            return Ok(());
        }
        let detail = format!("board {board} created the filled {id:?} at {}", world.now);
        violation(NEVER_EMPTY, detail)
    }
}
