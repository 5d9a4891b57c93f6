//! Test boards use their disk for the journal only.

use cluster_proto::agent::Provision;
use cluster_proto::bulk::frame::StreamSecret;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::contents::CHUNK_PIECE;
use cluster_proto::service::volumes::{DiskVolumes, Resyncs, VolumeRequest, VolumeState};
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{ReplicaObstacle, SetChange};
use el2_hyp::device::virtio::block::disk::NoDisk;
use el2_hyp::volume::{Extent, Sector};
use platform::disk::{Segment, Tag};

use crate::disk::{BoardDisk, Completion, IoResult, ReplicaIo, VolumeError, VolumeRouter};
use crate::guests::DeviceAddress;
use crate::limits::{BoardAgent, BoardClusterState};
use crate::net::NetHost;
use crate::testing::FakeDisk;
use crate::time::Ticks;
use crate::volumes::{Replication, VolumeManager};

pub struct NoVolumes;

impl VolumeRouter for NoVolumes {
    type Driver = FakeDisk;
    type Replicated = NoDisk;

    fn disk(&self) -> Option<&BoardDisk<FakeDisk>> {
        None
    }
    fn replicated(&self, _: usize, _: usize) -> Option<NoDisk> {
        None
    }
    fn hold_write(&self, _: Tag, _: Sector, _: &[Segment]) -> bool {
        false
    }
}

impl Replication for NoVolumes {
    fn prepare(&self, _: &BoardClusterState, _: GuestId) -> Result<(), VolumeError> {
        Err(VolumeError::NoTable)
    }
    fn may_be_current(&self, _: &BoardClusterState, _: GuestId) -> bool {
        true
    }
    fn attach(&self, _: DeviceAddress, _: &str) -> Result<Extent, VolumeError> {
        Err(VolumeError::NoTable)
    }
    fn detach(&self, _: usize) {}
    fn reconcile(&self, _: &BoardAgent, _: &StreamSecret, _: &dyn Fn(GuestId) -> Option<usize>) {}
    fn proposals(&self, _: impl FnMut(GuestId, Epoch, SetChange)) {}
    fn take_failed_guest(&self) -> Option<usize> {
        None
    }
    fn receive(&self, _: &[u8]) {}
    fn complete(&self, _: usize, _: ReplicaIo, _: &Completion) {}
    fn lose_disk(&self) {}
    fn request_poll(&self) {}
    fn next_due(&self) -> Ticks {
        Ticks::NEVER
    }
    fn poll(&self, _: &impl NetHost) {}
    fn resyncs(&self) -> Resyncs {
        Resyncs::new()
    }
    fn compare(&self, _: GuestId, _: u64, _: bool) -> Option<Comparison> {
        None
    }
    fn log_status(&self) {}
}

impl VolumeManager for NoVolumes {
    fn list(&self, _: u8) -> Option<DiskVolumes> {
        None
    }
    fn readiness(&self, _: &BoardClusterState, _: GuestId) -> Readiness {
        unreachable!("test boards have no volumes")
    }
    fn provide(
        &self,
        _: &BoardClusterState,
        _: BoardId,
        _: GuestId,
        _: Provision,
    ) -> Result<(), ReplicaObstacle> {
        unreachable!("test boards have no volumes")
    }
    fn start_job(&self, _: &VolumeRequest) -> VolumeState {
        unreachable!("test boards have no volumes")
    }
    fn write_fragment(&self, _: u64, _: u32, _: u8, _: &[u8]) -> VolumeState {
        unreachable!("test boards have no volumes")
    }
    fn seek(&self, _: u64, _: u32) -> VolumeState {
        unreachable!("test boards have no volumes")
    }
    fn read_fragment(&self, _: u64, _: u8, _: &mut [u8; CHUNK_PIECE]) {}
    fn poll_job(&self) {}
    fn complete_job_io(&self, _: IoResult) {}
    fn complete_checksum_io(&self, _: IoResult) {}
    fn is_snapshot_prepared(&self, _: MigrationId) -> bool {
        false
    }
    fn take_snapshot(&self, _: MigrationId) {}
}
