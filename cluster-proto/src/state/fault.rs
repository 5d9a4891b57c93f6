//! Deliberate faults: each breaks one rule of `docs/concepts/replication.md`, for the simulator to see.

/// Which rule is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// A write goes to the owner's disk at once, and is answered when that has it.
    WriteAnsweredEarly,
    /// A flush is answered when the other replica has heard of it.
    FlushAnsweredEarly,
    /// The owner goes on without a member as soon as it has asked for a set without it.
    GoesOnUnasked,
    /// A new owner opens the volumes while another member may have other bytes.
    OpensUnasked,
    /// Whoever was to be let in is no longer waited for when its stream has ended.
    LateQuestionForgotten,
    /// The owner acts on a set before its disk says so.
    MarkLater,
    /// A disk without the replica's name counts as the replica.
    BlankDiskCounts,
    /// Overlapping requests reach the disk in any order.
    OrderIgnored,
    /// Writes do not wait for a comparison of their sectors to end.
    ComparisonHoldsNothing,
    /// A member whose board was started anew counts as one that has everything.
    RebootedIsSound,
    /// The cluster state carries out a change of a set that has changed since.
    GenerationIgnored,
    /// The only replica that has everything can be given up.
    LastGivenUp,
    /// A guest that moves is handed over to a board whose replica is not in sync.
    HandedToAny,
    /// A board stays a guest's standby when its replica has left the set.
    BackupOutOfStep,
    /// A guest goes on with fewer copies than its operator allows.
    TooFewCopies,
    /// Of three copies any two are enough for a write.
    AnyCopySuffices,
    /// The owner acts on a set before the disks of the other members say so.
    MembersUnmarked,
    /// A resync sends the owner's blocks without verifying them.
    ResyncUnverified,
    /// A block that the owner cannot read is sent as whatever the buffer holds.
    UnreadableIsSent,
    /// A replica is not told which blocks are lost, and keeps what it had there.
    LostBlockUntold,
    /// A block that fails a settled checksum is served if no other replica has a better one.
    LoneCopyTrusted,
    /// A replica that is out of date may repair a block if the checksum does not object.
    RepairFromAnyCopy,
    /// A guest starts on a restarted board although another member has a later barrier number.
    OwnBarrierIgnored,
    /// A guest starts on a member whose mark is from before the last confirmed round.
    StaleMarkCounts,
    /// A resync between pools starts from the later of the two copies' last writes.
    ShorterReachIgnored,
    /// A resync between pools compares only what the owner has changed.
    FollowerChangesIgnored,
    /// An interrupted resync counts for the whole volume.
    ResumeLimitIgnored,
    /// A resync does not send the snapshots that the follower lacks.
    SnapshotsNotResynced,
    /// Followers are not told which snapshots were deleted.
    TombstonesUntold,
    /// A write for which the pool has no space counts as done.
    FullWriteDropped,
    /// A guest starts on a restarted pool although another member's has later writes.
    LaterWritesIgnored,
    /// A damaged block is replaced by whatever another replica has there.
    RepairUnverified,
    /// A follower accepts a stream that is older than the last, or from an earlier epoch.
    OldStreamFollowed,
    /// A check leaves out a member whose admission the owner has not seen yet.
    CheckSkipsJoiningCopy,
    /// A pool that is being resynced keeps its own version of a lost block if that has the same checksum.
    LostBlockKept,
    /// A resync overwrites a diverged copy without a snapshot.
    DivergedCopyOverwritten,
}

/// The fault that is made, if any. Without the feature `mutations` there is none, and whatever depends on one is
/// compiled away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fault(#[cfg(feature = "mutations")] pub Option<Mutation>);

impl Fault {
    /// None.
    pub const NONE: Self = Self(
        #[cfg(feature = "mutations")]
        None,
    );

    /// Whether it is that one.
    #[must_use]
    pub fn is(self, mutation: Mutation) -> bool {
        #[cfg(feature = "mutations")]
        let is_made = self.0 == Some(mutation);
        #[cfg(not(feature = "mutations"))]
        let is_made = {
            let _ = mutation;
            false
        };
        is_made
    }
}
