//! What the owner keeps with each entry of its request queue.

use super::verification::Inspection;
use super::{Position, ReplicaMetadata};
use crate::ids::{BoardId, BoardSet};

/// What a queued request does.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestKind {
    /// A write or discard by the guest, or a write that repairs sectors with data from another replica.
    Write { token: u32 },
    /// A flush. It has no `token` if the owner has issued it for itself.
    Flush {
        token: Option<u32>,
        position: Position,
    },
    /// A comparison of a segment `with` one follower. Once the follower has answered, `differing` has a bit for each
    /// block that still has to be sent. `own` is the result of verifying the owner's copy.
    Compare {
        with: BoardId,
        differing: Option<u16>,
        is_finished: bool,
        own: Inspection,
        /// The unrecoverable blocks that have been reported to the follower.
        lost_reported: u16,
        /// The follower has reported the block as damaged, so it is sent without asking.
        is_rewrite: bool,
    },
    /// Blocks that are read, verified and repaired: one for the guest, or without a `token` for their own sake.
    Read { token: Option<u32>, own: Inspection },
    /// Metadata for a follower to write.
    Mark(ReplicaMetadata),
    /// A [`PoolRecord`](super::pool_messages::PoolRecord), which is in the ring buffer.
    Pool,
}

/// The owner's state of one entry in the request queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub kind: RequestKind,
    /// True if the request has been completed, or if nobody expects a completion.
    pub is_completed: bool,
    /// The followers to which the request still has to be sent.
    pub unsent_to: BoardSet,
    /// The followers that have acknowledged it: a write when it is in their memory, a flush when it is done.
    pub acked_by: BoardSet,
}

impl Request {
    /// Whether this is an unfinished comparison.
    #[inline]
    pub fn is_comparing(&self) -> bool {
        matches!(
            self.kind,
            RequestKind::Compare {
                is_finished: false,
                ..
            }
        )
    }

    /// Whether this request reads sectors, and later writes to them have to wait for it.
    #[inline]
    pub fn holds_sectors(&self) -> bool {
        self.is_comparing() || matches!(self.kind, RequestKind::Read { .. }) && !self.is_completed
    }

    /// Whether this is an unfinished comparison with `board`.
    #[inline]
    pub fn compares_with(&self, board: BoardId) -> bool {
        matches!(self.kind, RequestKind::Compare { with, is_finished: false, .. } if with == board)
    }
}
