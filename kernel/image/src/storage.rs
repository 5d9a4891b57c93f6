//! Connects [`replication`] and [`volumes`] to the library.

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
use kernel::time::Ticks;
use kernel::volumes::{Replication, VolumeManager};
use platform::disk::any::AnyDisk;
use platform::disk::{Segment, Tag};

use crate::disk::{BoardDisk, disk};
use crate::replication::{self, ReplicatedDevice, checksums};
use crate::volumes::{self, snapshot};

/// The board's volumes, local and replicated.
pub struct Volumes;

impl VolumeRouter for Volumes {
    type Driver = AnyDisk;
    type Replicated = ReplicatedDevice;

    #[inline]
    fn disk(&self) -> Option<&BoardDisk> {
        disk()
    }

    #[inline]
    fn replicated(&self, guest: usize, device: usize) -> Option<ReplicatedDevice> {
        replication::device(guest, device)
    }

    #[inline]
    fn hold_write(&self, tag: Tag, first: Sector, data: &[Segment]) -> bool {
        snapshot::hold(tag, first, data)
    }
}

impl Replication for Volumes {
    fn prepare(&self, cluster: &BoardClusterState, guest: GuestId) -> Result<(), VolumeError> {
        replication::prepare(cluster, guest, None)
    }

    fn may_be_current(&self, cluster: &BoardClusterState, guest: GuestId) -> bool {
        replication::may_be_current(cluster, guest)
    }

    fn attach(&self, device: DeviceAddress, name: &str) -> Result<Extent, VolumeError> {
        replication::attach(device, name)
    }

    fn detach(&self, slot: usize) {
        replication::detach(slot);
    }

    fn reconcile(
        &self,
        agent: &BoardAgent,
        secret: &StreamSecret,
        slot_of: &dyn Fn(GuestId) -> Option<usize>,
    ) {
        let node = agent.node();
        let local = replication::LocalBoard {
            board: node.board(),
            incarnation: node.incarnation(),
            era: node.era(),
            secret,
            slot_of,
        };
        replication::reconcile(node.cluster_state(), &local, &|board| agent.find(board));
    }

    fn proposals(&self, mut propose: impl FnMut(GuestId, Epoch, SetChange)) {
        for (guest, epoch, change) in replication::proposals() {
            propose(guest, epoch, change);
        }
    }

    fn take_failed_guest(&self) -> Option<usize> {
        replication::next_failed_guest()
    }

    fn receive(&self, datagram: &[u8]) {
        replication::receive(datagram);
    }

    fn complete(&self, group: usize, io: ReplicaIo, completion: &Completion) {
        replication::completed(group, io, completion.id(), completion.result);
    }

    fn lose_disk(&self) {
        replication::lose_disk();
    }

    fn request_poll(&self) {
        replication::request_poll();
    }

    fn next_due(&self) -> Ticks {
        replication::next_due()
    }

    fn poll(&self, host: &impl NetHost) {
        if replication::is_due() {
            replication::serve(host);
        }
    }

    fn resyncs(&self) -> Resyncs {
        replication::resyncs()
    }

    fn compare(&self, guest: GuestId, id: u64, repairs: bool) -> Option<Comparison> {
        replication::compare(guest, id, repairs)
    }

    fn log_status(&self) {
        replication::print_status();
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
    }

    fn complete_job_io(&self, result: IoResult) {
        volumes::completed(result.is_ok());
    }

    fn complete_checksum_io(&self, result: IoResult) {
        checksums::completed(result.is_ok());
    }

    fn is_snapshot_prepared(&self, save: MigrationId) -> bool {
        snapshot::awaits(save)
    }

    fn take_snapshot(&self, save: MigrationId) {
        snapshot::begin(save);
    }
}
