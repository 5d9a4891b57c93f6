//! What an owner knows of the other replicas' boards, and whether the members among them have the same data.

use heapless::Vec;

use super::fault::Mutation;
use super::owner::Owner;
use super::peer::Progress;
use super::queue::Entry;
use super::request::RequestKind;
use super::{Board, PEERS, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::ids::{BoardId, Incarnation, Micros};
use crate::state::ClusterState;
use crate::state::types::{Replica, Replicas};

/// What is known of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'a> {
    /// What the cluster state says of the guest's replicas.
    pub replicas: &'a Replicas,
    /// The boards that have the other ones, or are to.
    pub others: &'a [PeerBoard],
}

/// Another replica's board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerBoard {
    /// Its number.
    pub board: BoardId,
    /// Its newest life that was let in.
    pub incarnation: Incarnation,
    /// Whether it is in the cluster.
    pub is_in: bool,
}

/// The boards of all other replicas.
pub type PeerBoards = Vec<PeerBoard, PEERS>;

impl PeerBoard {
    /// All that have these replicas beside `own`, which is one of their boards.
    #[must_use]
    pub fn all<const B: usize, const G: usize, const D: usize>(
        state: &ClusterState<B, G, D>,
        replicas: &Replicas,
        own: BoardId,
    ) -> PeerBoards {
        let other = |board| {
            let entry = state.board(board)?;
            Some(Self {
                board,
                incarnation: entry.incarnation,
                is_in: entry.tenure.0 != 0,
            })
        };
        let boards = replicas.boards.without(own).iter();
        boards.filter_map(other).take(PEERS).collect()
    }
}

impl ClusterView<'_> {
    /// The life in which a board is in the cluster.
    pub(super) fn incarnation_of(&self, board: BoardId) -> Option<Incarnation> {
        let other = self.others.iter().find(|it| it.board == board && it.is_in);
        other.map(|it| it.incarnation)
    }
}

/// How the other members of the set stand to the owner.
#[derive(Default)]
pub(super) struct Members {
    /// Those that have the same bytes.
    pub in_sync: Vec<Replica, PEERS>,
    /// One has not, or is not known to.
    pub any_out_of_sync: bool,
    /// One may yet turn out to have them.
    pub may_answer: bool,
    /// The disk of one does not say yet what the owner's does.
    pub lacks_metadata: bool,
    /// One has come further than this board, which has restarted.
    pub is_ahead: bool,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Finds out how the other members stand, and has their disks say what `metadata` does. None is in sync with a
    /// board that has restarted.
    pub(super) fn check_members(
        &mut self,
        now: Micros,
        view: &ClusterView<'_>,
        metadata: ReplicaMetadata,
        is_same_incarnation: bool,
        board: &mut impl Board,
    ) -> Members {
        let (set, mut members) = (view.replicas, Members::default());
        let since = self
            .membership
            .since
            .unwrap_or(now)
            .max(self.membership.began);
        // After a restart only another member can tell that this disk has gone back in time, so it may get longer.
        let limit = match is_same_incarnation {
            true => self.membership.hello_timeout(),
            false => self.membership.timeout,
        };
        let is_late = self.membership.is_open || now.since(since) >= limit;
        self.membership.can_fail_over = false;
        for replica in &set.in_sync {
            let Some(at) = self.peer_index(replica.board) else {
                continue;
            };
            self.membership.can_fail_over |=
                view.incarnation_of(replica.board) == Some(replica.incarnation);
            let is_in_sync = is_same_incarnation && self.is_in_sync(at, replica, set);
            members.is_ahead |= !is_same_incarnation && self.is_behind(at, replica, set, board);
            let peer = &mut self.peers[at];
            if let Some(stream) = peer.stream.as_mut().filter(|_| is_in_sync) {
                let name = replica.name;
                members.lacks_metadata |=
                    !stream.ensure_metadata(ReplicaMetadata { name, ..metadata });
                members.in_sync.extend([*replica]);
            } else {
                let is_heard = peer.stream.as_ref().is_some_and(|it| it.status.is_some());
                // After a restart any member that is there has to show its barrier number.
                let is_replicated = (peer.connect_to).is_some_and(|incarnation| {
                    !is_same_incarnation || incarnation == replica.incarnation
                });
                members.may_answer |= is_replicated && !is_heard && !is_late;
                (members.any_out_of_sync, members.lacks_metadata) = (true, true);
            }
        }
        members
    }

    /// Whether the member in that place has the same bytes as this board. When that turns out, everything goes there
    /// from then on.
    fn is_in_sync(&mut self, at: usize, replica: &Replica, set: &Replicas) -> bool {
        let stream = self.peers[at].stream.as_mut();
        let Some(stream) = stream.filter(|it| it.link.to == replica.incarnation && !it.is_full)
        else {
            return false;
        };
        let fault = self.queue.fault;
        let is_its = |name| name == replica.name || fault.is(Mutation::BlankDiskCounts);
        match stream.progress {
            Progress::InSync => return true,
            // It was let in just now.
            Progress::Flushing { .. } if replica.name == stream.name => {}
            // Only a resync sends snapshots.
            Progress::None
                if stream
                    .summary()
                    .is_some_and(|it| it.has_fewer_snapshots(&self.summary_at_start)) =>
            {
                return false;
            }
            Progress::None if stream.started_at(&self.position, is_its) => {
                // A mark that names more boards may be about to give way to one that a former stream has brought.
                let metadata = stream.status.as_ref().map(|it| it.mark);
                stream.metadata = metadata
                    .filter(|it| it.members == set.members())
                    .unwrap_or(ReplicaMetadata::NONE);
                // What is under way is there, but for flushes.
                for Entry { part: item, .. } in self.queue.iter_mut() {
                    match item.kind {
                        RequestKind::Flush { .. } => {
                            item.unsent_to.set(replica.board, !item.is_completed)
                        }
                        _ => item.acked_by.set(replica.board, true),
                    }
                }
            }
            _ => return false,
        }
        stream.progress = Progress::InSync;
        true
    }
}
