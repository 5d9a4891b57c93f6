//! Another board with a replica, as the owner has it: the stream there, and how far that replica is.

use super::link::Link;
use super::status::{Extension, FollowerStatus};
use super::{Position, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::bulk::frame::StreamKey;
use crate::ids::{BoardId, Incarnation, Micros};

/// How far a replica is brought up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Not at all: nothing is sent to it.
    None,
    /// So far it was compared: a volume, and the next sector of it.
    Resyncing { volume: u8, next: u64 },
    /// It has everything, when it has done the flush of that number.
    Flushing { flush: u64 },
    /// It has everything that this board has.
    InSync,
}

/// What is compared to bring a replica up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All of the volumes.
    All,
    /// What this board knows to have [changed](super::changes).
    Changes,
    /// That, and the replica's [tail](super::status::Tail): it may have got more of a former owner than this board.
    ChangesAndTail,
}

/// A place for another board.
pub(super) struct Peer<R> {
    /// None: the guest has fewer copies.
    pub board: Option<BoardId>,
    pub stream: Option<Stream<R>>,
    /// To which life of the board a stream is wanted.
    pub connect_to: Option<Incarnation>,
    /// From when on.
    pub retry_at: Micros,
    /// In which incarnation the board has shown every write that was flushed before this owner began.
    pub recent_in: Option<Incarnation>,
    /// The first name under which this owner found the board's replica in the set.
    pub member_name: Option<u32>,
}

impl<R> Peer<R> {
    pub const VACANT: Self = Self {
        board: None,
        stream: None,
        connect_to: None,
        retry_at: Micros(0),
        recent_in: None,
        member_name: None,
    };
}

/// All that begins and ends with one stream to a board.
pub(super) struct Stream<R> {
    pub board: BoardId,
    pub link: Link<R>,
    pub key: StreamKey,
    /// What the board has said last.
    pub status: Option<FollowerStatus>,
    /// What followed that. A board of release `d9584c5` sends none.
    pub extension: Option<Extension>,
    /// A `Settle` is to be sent, for all of the volumes or for what had changed.
    pub settle_due: Option<bool>,
    /// The flush of the last turn whose checksums it is expected to save.
    pub barrier_sent: u64,
    /// Lost blocks that its resync has met.
    pub lost: u32,
    /// The random name that its replica gets when it joins the set.
    pub name: u32,
    pub progress: Progress,
    pub scope: Scope,
    /// The next entry of the order that it is to get, and the one that is being copied to the link.
    pub cursor: u64,
    pub copying: Option<u64>,
    /// The newest flush that it was sent, and that it has done.
    pub flush_sent: u64,
    pub flushed: u64,
    /// The newest comparison that it was sent.
    pub compare_sent: u64,
    /// What its disk is to say, and whether that is yet to be sent.
    pub metadata: ReplicaMetadata,
    pub is_metadata_due: bool,
    /// How many marks it was sent, and how many of them its disk has.
    pub metadata_sent: u32,
    pub metadata_written: u32,
    /// [Turns](super::changes) in which it has taken part.
    pub barriers: u32,
    pub began: Micros,
    /// When it took its last step, or owed none.
    pub progress_at: Micros,
    /// Bytes that were compared to bring it up to date, and that had to be sent for that.
    pub resync_bytes: (u64, u64),
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Stream<R> {
    pub fn new(board: BoardId, link: Link<R>, key: StreamKey, name: u32, now: Micros) -> Self {
        Self {
            board,
            link,
            key,
            status: None,
            extension: None,
            settle_due: None,
            barrier_sent: 0,
            lost: 0,
            name,
            progress: Progress::None,
            scope: Scope::All,
            cursor: 0,
            copying: None,
            flush_sent: 0,
            flushed: 0,
            compare_sent: 0,
            metadata: ReplicaMetadata::NONE,
            is_metadata_due: false,
            metadata_sent: 0,
            metadata_written: 0,
            barriers: 0,
            began: now,
            progress_at: now,
            resync_bytes: (0, 0),
        }
    }

    /// Whether its replica had this name and this last write when the stream began.
    pub fn started_at(&self, position: &Position, is_its: impl FnOnce(u32) -> bool) -> bool {
        let status = self.status.as_ref();
        status.is_some_and(|it| it.position.matches(position) && is_its(it.mark.name))
    }

    /// Has its disk say that, ahead of whatever waits in the order; whether it does.
    pub fn ensure_metadata(&mut self, metadata: ReplicaMetadata) -> bool {
        if self.metadata != metadata {
            (self.metadata, self.is_metadata_due) = (metadata, true);
        }
        !self.is_metadata_due && self.metadata_written >= self.metadata_sent
    }

    /// Whether its checksums are durable as of the turn with that flush, or it keeps no account of them.
    pub fn has_saved(&self, flush: u64) -> bool {
        self.extension.is_none_or(|it| it.saved >= flush)
    }

    /// Whether it has yet to answer something that it was sent, comparisons and fetches aside.
    pub fn has_unacked(&self) -> bool {
        self.progress == Progress::None
            || !self.link.is_all_acked()
            || self.flushed < self.flush_sent
            || self.metadata_written < self.metadata_sent
    }
}
