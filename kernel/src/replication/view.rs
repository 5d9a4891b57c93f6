//! The part of the cluster state that a replica group needs.
//!
//! An *epoch* counts the guest's changes of ownership. An *era* counts the times that the cluster was formed; epochs of
//! different eras cannot be compared.

use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Tenure};
use cluster_proto::placement::{Verdict, verdict};
use cluster_proto::replication::owner::{PeerBoard, PeerBoards};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Origin, Phase, Replicas};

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
    /// The board that resyncs the replicas while the guest has no owner.
    pub(super) keeper: Option<BoardId>,
    /// The tenure in which the owner was given the guest.
    tenure: Tenure,
    /// The owner has kept the running guest from the epoch before.
    pub(super) is_kept: bool,
    /// Where the guest could go if this board's pool is full. It is empty unless the guest is here.
    pub(super) failover_targets: BoardSet,
}

impl ClusterView {
    /// Extracts the view for a guest; `None` if this board should have no replica for it.
    pub fn new<const B: usize, const G: usize, const V: usize>(
        state: &ClusterState<B, G, V>,
        local: &LocalBoard,
        id: GuestId,
    ) -> Option<Self> {
        let is_here = |it: &&Replicas| it.boards.has(local.board);
        let replicas = state.replicas(id).filter(is_here)?;
        let guest = state.guest(id)?;
        Some(Self {
            local: local.clone(),
            replicas: replicas.clone(),
            others: PeerBoard::all(state, replicas, local.board),
            epoch: state.epoch(id),
            owner: (guest.phase != Phase::Unowned).then_some(guest.owner),
            keeper: state.keeper(id),
            tenure: guest.tenure,
            is_kept: guest.origin == Origin::Kept {} && state.run_epoch(id) == state.epoch(id),
            failover_targets: match (guest.phase, guest.owner) == (Phase::Running, local.board) {
                true => failover_targets(state, id, replicas, local.board),
                false => BoardSet(0),
            },
        })
    }

    /// True if this board was fenced while it owned the guest in the `earlier` view, and now resumes it.
    pub(super) fn resumes(&self, earlier: &Self) -> bool {
        self.is_kept
            && self.is_owned_here()
            && self.epoch.0 == earlier.epoch.0 + 1
            && self.tenure != earlier.tenure
    }

    /// The board that may write to the replicas in this epoch.
    pub(super) fn writer(&self) -> Option<BoardId> {
        self.owner.or(self.keeper)
    }

    pub(super) fn is_owned_here(&self) -> bool {
        self.owner == Some(self.local.board)
    }
}

/// The members on which the guest could write without the copy on `owner`, and without losing protected memory.
#[cold]
fn failover_targets<const B: usize, const G: usize, const V: usize>(
    state: &ClusterState<B, G, V>,
    id: GuestId,
    replicas: &Replicas,
    owner: BoardId,
) -> BoardSet {
    let is_disarmed = state.disarmed || state.board(owner).is_some_and(|it| it.disarmed);
    if is_disarmed || replicas.in_sync.len() <= replicas.rules.min_copies.into() {
        return BoardSet(0);
    }
    let standby = state.protection_state(id).backup.filter(|it| it.ready);
    let can_take_over = |board: &BoardId| match state.is_protected(id) {
        true => standby.is_some_and(|it| it.board == *board),
        false => matches!(verdict(state, id, *board), Verdict::Fits { .. }),
    };
    replicas
        .members()
        .without(owner)
        .iter()
        .filter(can_take_over)
        .collect()
}
