//! The part of the cluster state that a replica group needs.
//!
//! An *epoch* counts the guest's changes of ownership. An *era* counts the times that the cluster was formed; epochs of
//! different eras cannot be compared.

use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation};
use cluster_proto::replication::owner::{PeerBoard, PeerBoards};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Phase, Replicas};

/// This board's identity.
#[derive(Clone)]
pub struct LocalBoard {
    /// Its number in the cluster.
    pub board: BoardId,
    /// Its present boot.
    pub incarnation: Incarnation,
    /// The era of its cluster state.
    pub era: Era,
    /// The secret from which stream keys are derived.
    pub secret: StreamSecret,
}

/// Who owns a guest and who has its replicas.
pub struct ClusterView {
    pub(super) local: LocalBoard,
    pub(super) replicas: Replicas,
    pub(super) others: PeerBoards,
    pub(super) epoch: Epoch,
    pub(super) owner: Option<BoardId>,
}

impl ClusterView {
    /// Extracts the view for a guest; `None` if this board should have no replica for it.
    pub fn new<const B: usize, const G: usize, const V: usize>(
        state: &ClusterState<B, G, V>,
        local: &LocalBoard,
        id: GuestId,
    ) -> Option<Self> {
        // A successor is a guest's updated definition. It gets the volumes only when it replaces that guest.
        let is_here = |it: &&Replicas| it.boards.has(local.board) && !state.is_successor(id);
        let replicas = state.replicas(id).filter(is_here)?;
        let guest = state.guest(id)?;
        Some(Self {
            local: local.clone(),
            replicas: replicas.clone(),
            others: PeerBoard::all(state, replicas, local.board),
            epoch: state.epoch(id),
            owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
        })
    }

    pub(super) fn is_owned_here(&self) -> bool {
        self.owner == Some(self.local.board)
    }
}
