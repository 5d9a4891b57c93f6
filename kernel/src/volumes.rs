//! The interface to volume management, snapshots and replication, which the image implements.

use cluster_proto::agent::Provision;
use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{DiskVolumes, Resyncs, VolumeRequest, VolumeState};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{ReplicaObstacle, SetChange};
use el2_hyp::volume::Extent;

use crate::disk::{Completion, IoResult, ReplicaIo, VolumeError, VolumeRouter};
use crate::guests::DeviceAddress;
use crate::limits::{BoardAgent, BoardClusterState};
use crate::net::NetHost;
use crate::time::Ticks;

/// Keeps volumes in sync with their replicas on other boards.
pub trait Replication {
    /// Opens the replicas of a guest that is about to boot here.
    fn prepare(&self, cluster: &BoardClusterState, guest: GuestId) -> Result<(), VolumeError>;
    /// Returns false if the cluster state shows that this board's copy of a guest's volumes is outdated.
    fn may_be_current(&self, cluster: &BoardClusterState, guest: GuestId) -> bool;
    /// Routes a device's requests to a replicated volume, and returns the local replica's sectors.
    fn attach(&self, device: DeviceAddress, name: &str) -> Result<Extent, VolumeError>;
    /// Undoes [`attach`](Self::attach) for all devices of the guest in a slot.
    fn detach(&self, slot: usize);

    /// Gives each replica the role that the cluster state assigns. `slot_of` finds the guests that this board owns.
    fn reconcile(
        &self,
        agent: &BoardAgent,
        secret: &StreamSecret,
        slot_of: &dyn Fn(GuestId) -> Option<usize>,
    );
    /// Calls `propose` for each change of an in-sync set that the cluster has to commit.
    fn proposals(&self, propose: impl FnMut(GuestId, Epoch, SetChange));
    /// Takes the slot of a guest that must stop because its volumes cannot be used.
    fn take_failed_guest(&self) -> Option<usize>;

    /// Takes an unauthenticated datagram of a replication stream.
    fn receive(&self, datagram: &[u8]);
    /// Takes the completion of a replica group's disk request.
    fn complete(&self, group: usize, io: ReplicaIo, completion: &Completion);
    /// Fails all requests in flight, because the disk is broken.
    fn lose_disk(&self);
    /// Makes [`poll`](Self::poll) due at once.
    fn request_poll(&self);
    /// When [`poll`](Self::poll) has work.
    fn next_due(&self) -> Ticks;
    /// Does the work that is due, if any. It is called often, with no lock held.
    fn poll(&self, host: &impl NetHost);

    /// The progress of running resyncs.
    fn resyncs(&self) -> Resyncs;
    /// Starts the comparison `id` of a guest's replicas, or reports on it.
    fn compare(&self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison>;
    /// Logs the state of each replica.
    fn log_status(&self);
}

/// Creates, removes, imports and exports the volumes on the board's disk. Each such operation is a job.
pub trait VolumeManager: VolumeRouter + Replication {
    /// A page of the list of volumes, if the disk has a volume table.
    fn list(&self, from: u8) -> Option<DiskVolumes>;
    /// Whether this board has a guest's volumes, or could create them.
    fn readiness(&self, cluster: &BoardClusterState, guest: GuestId) -> Readiness;
    /// Creates or removes a replica of a guest's volumes. `board` is this board.
    fn provide(
        &self,
        cluster: &BoardClusterState,
        board: BoardId,
        guest: GuestId,
        provision: Provision,
    ) -> Result<(), ReplicaObstacle>;

    /// Starts a tool's job, or reports on it when the request is repeated.
    fn start_job(&self, request: &VolumeRequest) -> VolumeState;
    /// Gives an import one fragment of a chunk.
    fn write_fragment(&self, job: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState;
    /// Makes an export load its next chunk, from `chunk` on.
    fn seek(&self, job: u64, chunk: u32) -> VolumeState;
    /// Reads one fragment of the chunk that an export has loaded.
    fn read_fragment(&self, job: u64, fragment: u8, to: &mut [u8; CHUNK_PIECE]);
    /// Submits the current job's next disk request, if it has one.
    fn poll_job(&self);
    /// Takes the result of that request.
    fn complete_job_io(&self, result: IoResult);
    /// Takes the result of a read or write of block checksums.
    fn complete_checksum_io(&self, result: IoResult);

    /// Whether an export waits for this save, to take its snapshot at the same moment.
    fn is_snapshot_prepared(&self, save: MigrationId) -> bool;
    /// Takes that snapshot.
    fn take_snapshot(&self, save: MigrationId);
}
