//! What an operator does to boards, disks and copies, and when the cluster can be expected to get over that by itself.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::state::types::Operation;

use super::node::Node;
use super::pool_disk::PoolDisk;
use super::world::{GUEST, World};
use crate::violation::violation;

impl World {
    /// Whether the marks on the disks can say who is in step: an operator has to, where a disk is new, or where the
    /// owner's copy was given up before another disk called itself a member. A reform also forgets which copy a
    /// rollback has declared current, so that copy's disk has to show it.
    #[must_use]
    pub fn may_reform(&self) -> bool {
        let newest = self.keeping().map(|it| it.metadata().generation).max();
        let counts = |it: &Node| {
            let mark = it.metadata();
            Some(mark.generation) == newest && mark.members.has(it.id)
        };
        let has_given_up = self.keeping().count() < self.boards.len();
        let is_new = |it: &Node| {
            [ReplicaMetadata::NONE, ReplicaMetadata::INCOMPLETE].contains(&it.metadata())
        };
        !self.boards.iter().any(is_new)
            && self
                .newest()
                .replicas(GUEST)
                .is_some_and(|it| !it.forced || self.operator.has_rolled_back)
            && (!has_given_up || self.keeping().any(counts))
    }

    /// How many members beside the board in that place there are, and how many of them have the disk that the cluster
    /// thinks they have.
    fn other_members(&self, at: usize) -> (usize, usize) {
        let set = self.newest().replicas(GUEST).expect("it has some");
        let others = self.boards.iter().filter(|it| it.id != self.boards[at].id);
        let names = others.filter_map(|it| Some((set.on(it.id)?.name, it.metadata().name)));
        let names: Vec<_> = names.collect();
        (names.len(), names.iter().filter(|it| it.0 == it.1).count())
    }

    /// Whether the replica on another board has everything.
    #[must_use]
    pub fn may_replace(&self, at: usize) -> bool {
        let (members, whole) = self.other_members(at);
        members > 0 && whole == members
    }

    /// An operator has the replicas kept on these boards instead, without that in the place `at`. Whether the cluster
    /// does: it refuses if nobody else has everything.
    fn keep_on(&mut self, at: usize, boards: BoardSet) -> bool {
        let (members, whole) = self.other_members(at);
        if whole < members {
            // A disk was changed, which the cluster does not know yet.
            return false;
        }
        let guest = GUEST;
        self.submit(Operation::Relocate { guest, boards });
        let is_done = self.keepers() == boards;
        if is_done && members == 0 {
            let detail = format!("only board {at} had everything, and was given up");
            self.violation = violation("the last copy stays", detail);
        }
        is_done
    }

    /// An operator has a replica kept on another board, which is new, since its own is gone for good. Whether the
    /// cluster does.
    pub fn relocate(&mut self, at: usize) -> bool {
        let (id, copies) = (self.boards[at].id, self.boards.len() as u8);
        let new = BoardId((id.0 + copies) % (2 * copies));
        let is_done = self.keep_on(at, self.keepers().without(id) | BoardSet::of(new));
        if is_done {
            self.kill(at);
            let seed = self.dice.roll();
            self.boards[at] = Node::new(new, self.new_disk(), seed, self.newest().fault);
            self.boards[at].sees = self.states.len() - 1;
            self.fence_gone(id);
        }
        is_done
    }

    /// An operator takes the replica of the board in that place away, which keeps its disk; or gives it back. Whether
    /// the cluster does.
    pub fn resize(&mut self, at: usize) -> bool {
        let boards = BoardSet(self.keepers().0 ^ self.boards[at].id.bit());
        self.keep_on(at, boards)
    }

    /// A board is switched off, and gets a new disk. What it has asked for is lost with it.
    pub fn replace(&mut self, at: usize) {
        self.kill(at);
        self.proposals.clear();
        let disk = self.new_disk();
        self.boards[at].insert_disk(disk);
    }

    /// An empty disk.
    fn new_disk(&mut self) -> PoolDisk {
        PoolDisk::new(&self.largest_sizes(), self.dice.roll())
    }
}
