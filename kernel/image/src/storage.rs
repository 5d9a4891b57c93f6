//! Connects [`REPLICATION`] and [`volumes`] to the library.

use cluster_proto::agent::Provision;
use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{DiskVolumes, Resyncs, VolumeRequest, VolumeState};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{ReplicaObstacle, SetChange};
use el2_hyp::volume::{Extent, Sector};
use kernel::disk::{Completion, IoResult, ReplicaIo, VolumeError, VolumeRouter};
use kernel::guests::DeviceAddress;
use kernel::limits::{BoardAgent, BoardClusterState};
use kernel::net::NetHost;
use kernel::replication::ReplicatedDevice;
use kernel::time::Ticks;
use kernel::volumes::{Replication, VolumeManager};
use platform::disk::any::AnyDisk;
use platform::disk::{Segment, Tag};

use crate::disk::{BoardDisk, disk};
use crate::replication::REPLICATION;
use crate::volumes::{self, snapshot};

/// The board's volumes, local and replicated.
pub struct Volumes;

impl VolumeRouter for Volumes {
    type Driver = AnyDisk;
    type Replicated = ReplicatedDevice<AnyDisk>;

    #[inline]
    fn disk(&self) -> Option<&BoardDisk> {
        disk()
    }

    #[inline]
    fn replicated(&self, guest: usize, device: usize) -> Option<ReplicatedDevice<AnyDisk>> {
        REPLICATION.device(guest, device)
    }

    #[inline]
    fn hold_write(&self, tag: Tag, first: Sector, data: &[Segment]) -> bool {
        snapshot::hold(tag, first, data)
    }
}

impl Replication for Volumes {
    fn prepare(&self, cluster: &BoardClusterState, guest: GuestId) -> Result<(), VolumeError> {
        REPLICATION.prepare(cluster, guest)
    }

    fn may_be_current(&self, cluster: &BoardClusterState, guest: GuestId) -> bool {
        REPLICATION.may_be_current(cluster, guest)
    }

    fn attach(&self, device: DeviceAddress, name: &str) -> Result<Extent, VolumeError> {
        REPLICATION.attach(device, name)
    }

    fn detach(&self, slot: usize) {
        REPLICATION.detach(slot);
    }

    fn reconcile(
        &self,
        agent: &BoardAgent,
        secret: &StreamSecret,
        slot_of: &dyn Fn(GuestId) -> Option<usize>,
    ) {
        REPLICATION.reconcile(agent, secret, slot_of);
    }

    fn proposals(&self, propose: impl FnMut(GuestId, Epoch, SetChange)) {
        REPLICATION.proposals(propose);
    }

    fn take_failed_guest(&self) -> Option<usize> {
        REPLICATION.take_failed_guest()
    }

    fn receive(&self, datagram: &[u8]) {
        REPLICATION.receive(datagram);
    }

    fn complete(&self, group: usize, io: ReplicaIo, completion: &Completion) {
        REPLICATION.complete(group, io, core::slice::from_ref(completion));
    }

    fn lose_disk(&self) {
        REPLICATION.lose_disk();
    }

    fn request_poll(&self) {
        REPLICATION.request_poll();
    }

    fn next_due(&self) -> Ticks {
        REPLICATION.next_due()
    }

    fn poll(&self, host: &impl NetHost) {
        REPLICATION.poll(host);
    }

    fn resyncs(&self) -> Resyncs {
        REPLICATION.resyncs()
    }

    fn compare(&self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
        REPLICATION.compare(guest, id, repairs)
    }

    fn log_status(&self) {
        REPLICATION.log_status();
    }
}

impl VolumeManager for Volumes {
    fn list(&self, from: u8) -> Option<DiskVolumes> {
        volumes::list(from)
    }

    fn readiness(&self, cluster: &BoardClusterState, guest: GuestId) -> Readiness {
        volumes::readiness(cluster, guest)
    }

    fn provide(
        &self,
        cluster: &BoardClusterState,
        board: BoardId,
        guest: GuestId,
        provision: Provision,
    ) -> Result<(), ReplicaObstacle> {
        volumes::provide(cluster, (board, guest), provision)
    }

    fn start_job(&self, request: &VolumeRequest) -> VolumeState {
        volumes::change(request)
    }

    fn write_fragment(&self, job: u64, chunk: u32, fragment: u8, bytes: &[u8]) -> VolumeState {
        volumes::fill(job, (chunk, fragment), bytes)
    }

    fn seek(&self, job: u64, chunk: u32) -> VolumeState {
        volumes::seek(job, chunk)
    }

    fn read_fragment(&self, job: u64, fragment: u8, to: &mut [u8; CHUNK_PIECE]) {
        volumes::read(job, fragment, to);
    }

    fn poll_job(&self) {
        volumes::poll();
        REPLICATION.resume();
    }

    fn complete_job_io(&self, result: IoResult) {
        volumes::completed(result.is_ok());
    }

    fn complete_checksum_io(&self, result: IoResult) {
        REPLICATION.complete_checksum_io(result);
    }

    fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        snapshot::awaits(save)
    }

    fn take_snapshot(&self, save: MigrationId) {
        snapshot::begin(save);
    }
}
