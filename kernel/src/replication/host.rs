//! What a replica group needs from its board, other than a disk.

use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::ids::BoardId;
use cluster_proto::replication::ResyncStats;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::owner::OwnerError;
use el2_hyp::device::virtio::block::disk::{DmaSegment, Tag};
use el2_hyp::gate::Cleared;

/// Names a guest's request until it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The virtio slot of the guest's block device.
    pub device: usize,
    /// That device's tag.
    pub tag: Tag,
}

/// Something that the board has to log or act on.
#[derive(Clone, Copy, Debug)]
pub enum GroupEvent {
    /// The group has taken the owner's role.
    BecameOwner,
    /// A follower is in sync again.
    Resynced(ResyncStats),
    /// A comparison of the replicas has ended.
    Compared(Comparison),
    /// The guest cannot continue on this replica, and has to migrate or stop. It is reported once for each epoch.
    OwnerFailed(OwnerError),
    /// The guest starts here, although that board has later writes. It is reported once for each epoch.
    CopyOverruled(BoardId),
    /// That board may have writes that this one lacks, and has kept its copy as a snapshot before its resync.
    CopyDiverged(BoardId),
    /// This board has no space for such a snapshot, which each poll reports, or no longer waits for that.
    ResyncWaits(bool),
    /// A write has found the pool full, or has got its space.
    PoolFull(bool),
    /// The guest has to be stopped because the pool is full, and another replica is in sync.
    OwnerFull,
    /// The disk has failed a follower's write. It is reported by each poll.
    FollowerFailed,
    /// The path to this board seems to have lost a frame.
    FrameLost(BoardId),
}

/// The network and the guest, as one group sees them during a poll.
pub trait GroupHost {
    /// Whether the network address of a board is known.
    fn can_reach(&self, board: BoardId) -> bool;
    /// Sends a frame that is authenticated with `key`, or drops it.
    fn send(&mut self, to: BoardId, key: &StreamKey, body: &Body<'_>);
    /// A number above all that this board has used for streams since it booted. A guest can have several groups in turn
    /// within one epoch, and no two streams may derive the same key.
    fn next_stream_number(&mut self) -> u32;
    /// A random number.
    fn random(&mut self) -> u32;
    /// How many requests the board's disk has completed for all its users, if that is known.
    fn disk_completions(&self) -> Option<u64> {
        None
    }
    /// After how many chunks a stream begins its next lap.
    fn lap_chunks(&self) -> u32 {
        crate::limits::LAP_CHUNKS
    }
    /// Takes an event.
    fn report(&mut self, event: GroupEvent);

    /// Returns true if the guest is stopping or is not on this board.
    fn is_guest_gone(&self) -> bool;
    /// Proves that the guest's standby, if any, has this checkpoint.
    fn clearance_for(&self, checkpoint: u64) -> Option<Cleared>;
    /// Copies out of the buffers of a request in flight, starting at their byte `offset`.
    fn copy_from_guest(&self, buffers: &[DmaSegment], offset: usize, to: &mut [u8]);
    /// Copies into the buffers of a read in flight, starting at their byte `offset`.
    fn copy_to_guest(&mut self, buffers: &[DmaSegment], offset: usize, bytes: &[u8]);
    /// Completes a guest's request.
    fn complete(&mut self, request: RequestId, succeeded: bool);
}
