//! What the owner knows about one follower: the stream to it, and how far its replica is in sync.

use super::difference::Difference;
use super::divergence::DivergenceCheck;
use super::link::Link;
use super::pool::{Dataset, Filter};
use super::pool_messages::{DamagedBlock, Reply};
use super::status::{Extension, FollowerStatus};
use super::summary::ReplicaSummary;
use super::{Position, ReplicaMetadata};
use crate::bulk::Chunk;
use crate::bulk::frame::StreamKey;
use crate::ids::{BoardId, Incarnation, Micros, Span};
use crate::limits::STALLS_IN_A_ROW;
use crate::manifest::MAX_GUEST_VOLUMES;

/// The stages through which a follower gets in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The resync has not started, and no writes are sent.
    None,
    /// The resync has reached sector `next` of `volume`.
    Resyncing { volume: u8, next: u64 },
    /// Everything has been compared. The follower is in sync once it has completed this flush.
    Flushing { flush: u64 },
    /// The follower has all of the owner's data.
    InSync,
}

/// The stages of a pass.
#[allow(
    clippy::large_enum_variant,
    reason = "there is no heap to box the large one in"
)]
pub(super) enum PassStep {
    /// Its source has yet to be chosen.
    Select,
    /// The follower has been asked for its lineage.
    Describe,
    Compare(Difference),
}

/// The state of a [resync](super::pool_resync).
pub(super) struct PoolResync {
    /// It comes before the first pass.
    pub check: DivergenceCheck,
    /// After the last pass: the flush that makes the resync's end durable on the members.
    pub last_flush: Option<u64>,
    pub step: PassStep,
    pub source: Dataset,
    /// The index of `source` among its volume's snapshots.
    pub snapshot_index: usize,
    /// Whether the follower's volume had ever been written before its first pass.
    pub had_data: bool,
    /// For each volume, the last snapshot that was dealt with.
    pub shared: [Option<u64>; MAX_GUEST_VOLUMES],
    /// The number of the first queue entry that the follower gets, once it has all snapshots.
    pub live_from: Option<u64>,
    /// The number of the latest question.
    pub question: u64,
    pub awaits_answer: bool,
    pub reply: Option<Reply>,
    /// The filter of the latest survey.
    pub surveyed: Filter,
    /// When the pass began, or last recorded a resume point.
    pub recorded_at: Micros,
    /// For each of the owner's volumes, the last deletion of a snapshot before the resync.
    pub last_deletions: Option<[u32; MAX_GUEST_VOLUMES]>,
}

impl PoolResync {
    pub fn new() -> Self {
        Self {
            check: DivergenceCheck::START,
            last_flush: None,
            step: PassStep::Select,
            source: Dataset::live(0),
            snapshot_index: 0,
            had_data: false,
            shared: [None; MAX_GUEST_VOLUMES],
            live_from: None,
            question: 0,
            awaits_answer: false,
            reply: None,
            surveyed: Filter::Allocated {},
            recorded_at: Micros(0),
            last_deletions: None,
        }
    }

    /// Numbers a question, and waits for its answer.
    pub fn next_question(&mut self) -> u64 {
        (self.question, self.awaits_answer) = (self.question + 1, true);
        self.question
    }

    pub fn end_pass(&mut self) {
        self.step = PassStep::Select;
        if self.source.snapshot.is_some() {
            self.shared[usize::from(self.source.volume)] = self.source.snapshot;
            self.snapshot_index += 1;
        } else {
            self.source.volume += 1;
        }
    }
}

/// The slot for one follower.
pub(super) struct Peer<R> {
    /// `None` if the slot is unused.
    pub board: Option<BoardId>,
    pub stream: Option<Stream<R>>,
    /// The incarnation of the follower to which a stream should be opened.
    pub connect_to: Option<Incarnation>,
    /// No stream is opened before this time.
    pub retry_at: Micros,
    /// The incarnation in which the follower has shown that it holds every write flushed before this owner started.
    pub recent_in: Option<Incarnation>,
    /// The identity that the follower's replica had when this owner first saw it in the in-sync set.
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

/// The state that lasts for one stream to a follower.
pub(super) struct Stream<R> {
    pub board: BoardId,
    pub link: Link<R>,
    pub key: StreamKey,
    /// The follower's last status.
    pub status: Option<FollowerStatus>,
    /// The extension of that status. Only a follower that has failed sends none.
    pub extension: Option<Extension>,
    /// The flush of the last barrier that was sent, at which the follower has to store its number.
    pub barrier_sent: u64,
    /// The number of unrecoverable blocks that the resync has met.
    pub lost: u32,
    /// The random identity that the replica gets when it joins the in-sync set.
    pub name: u32,
    pub progress: Progress,
    /// The number of the next queue entry to send. `copying` is the entry that the link is sending now.
    pub cursor: u64,
    pub copying: Option<u64>,
    /// The number of the newest flush that was sent. `flushed` is the newest that the follower has completed.
    pub flush_sent: u64,
    pub flushed: u64,
    /// The number of the newest comparison that was sent.
    pub compare_sent: u64,
    /// The metadata that the follower's disk should have.
    pub metadata: ReplicaMetadata,
    pub is_metadata_due: bool,
    /// The number of metadata records sent. `metadata_written` of them are durable.
    pub metadata_sent: u32,
    pub metadata_written: u32,
    /// The number of [barriers](super::barriers) in which the follower has taken part.
    pub barriers: u32,
    pub began: Micros,
    /// When the follower last made progress or was idle. The replica timeout runs from here.
    pub progress_at: Micros,
    /// The follower's last [`DiskProgress`](super::status::DiskProgress), and when that count last grew.
    pub disk_requests: u64,
    pub disk_progress_at: Micros,
    /// The bytes that the resync has compared.
    pub resync_compared: u64,
    /// The bytes that it has sent.
    pub resync_sent: u64,
    /// Set from the start of a resync until its statistics are taken.
    pub pool_resync: Option<PoolResync>,
    /// True once the follower stamps the writes as this board does.
    pub is_in_history: bool,
    /// True once the follower has reported a full pool, or that its volumes there have yet to grow.
    pub is_full: bool,
    /// True if the follower may lack some of this board's tombstones.
    pub is_prune_due: bool,
    /// The number of `Prune` records sent. `prunes_done` of them are durable.
    pub prunes_sent: u32,
    pub prunes_done: u32,
    /// The block that the follower waits for, and the number of its newest such report.
    pub damaged: Option<DamagedBlock>,
    pub damage_reports: u32,
    /// True once the follower has shown a block that may be a good copy of a lost one. It then has to take a snapshot,
    /// whose record `is_keeping_due`, before the resync overwrites that block.
    pub has_unproven_block: bool,
    pub is_keeping_due: bool,
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Stream<R> {
    pub fn new(board: BoardId, link: Link<R>, key: StreamKey, name: u32, now: Micros) -> Self {
        Self {
            board,
            link,
            key,
            status: None,
            extension: None,
            barrier_sent: 0,
            lost: 0,
            name,
            progress: Progress::None,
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
            disk_requests: 0,
            disk_progress_at: now,
            resync_compared: 0,
            resync_sent: 0,
            pool_resync: None,
            is_in_history: false,
            is_full: false,
            is_prune_due: true,
            prunes_sent: 0,
            prunes_done: 0,
            damaged: None,
            damage_reports: 0,
            has_unproven_block: false,
            is_keeping_due: false,
        }
    }

    /// The follower's replica when the stream began. It may be gone after the first flush.
    pub fn summary(&self) -> Option<&ReplicaSummary> {
        self.extension.as_ref()?.pool.summary.as_ref()
    }

    /// Whether the follower gets the guest's writes and flushes.
    #[inline]
    pub fn gets_writes(&self) -> bool {
        self.progress != Progress::None
            && self
                .pool_resync
                .as_ref()
                .is_none_or(|it| it.live_from.is_some())
    }

    /// Whether the follower has applied all of this board's tombstones.
    #[inline]
    pub fn is_pruned(&self) -> bool {
        !self.is_prune_due && self.prunes_done >= self.prunes_sent
    }

    /// Whether a question of the resync is unanswered.
    #[inline]
    pub fn awaits_answer(&self) -> bool {
        self.pool_resync.as_ref().is_some_and(|it| it.awaits_answer)
    }

    /// Whether the follower has kept the owner waiting for too long. A flush takes several commands, behind those of
    /// other volumes, and each may meet a stall. So a disk that completes anything gets more time.
    pub fn has_timed_out(&self, now: Micros, timeout: Span) -> bool {
        let waited = now.since(self.progress_at);
        waited >= timeout
            && (now.since(self.disk_progress_at) >= timeout
                || waited.0 >= STALLS_IN_A_ROW * timeout.0)
    }

    /// Whether the replica was at `position` when the stream began, with an identity that the predicate accepts.
    pub fn started_at(&self, position: &Position, is_its: impl FnOnce(u32) -> bool) -> bool {
        let status = self.status.as_ref();
        status.is_some_and(|it| it.position.matches(position) && is_its(it.mark.name))
    }

    /// Has the follower write this metadata, ahead of all queued requests. Returns true once it is durable.
    pub fn ensure_metadata(&mut self, metadata: ReplicaMetadata) -> bool {
        if self.metadata != metadata {
            (self.metadata, self.is_metadata_due) = (metadata, true);
        }
        !self.is_metadata_due && self.metadata_written >= self.metadata_sent
    }

    /// Whether the follower has stored the number of the barrier with this flush.
    #[inline]
    pub fn has_saved(&self, flush: u64) -> bool {
        self.extension.is_none_or(|it| it.saved >= flush)
    }

    /// Whether the follower still has to answer something other than a comparison or a fetch.
    #[inline]
    pub fn has_unacked(&self) -> bool {
        self.progress == Progress::None
            || !self.link.is_all_acked()
            || self.prunes_done < self.prunes_sent
            || self.flushed < self.flush_sent
            || self.metadata_written < self.metadata_sent
    }
}
