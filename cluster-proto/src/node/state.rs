//! The smaller parts of a node's state, and its read-only accessors.

use super::keys::KeyAge;
use super::paths::PathHistories;
use super::unicast::Unicast;
use super::{CopyState, Node};
use crate::detector::Detector;
use crate::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Index, Micros, Span, StorageId, Term,
};
use crate::lease::Lease;
use crate::state::ClusterState;
use crate::state::disks::DiskSummary;
use crate::state::page::Cursor;
use crate::state::readiness::VolumeReport;
use crate::state::types::{Membership, Operation, RequestId};
use crate::timing::Timing;
use crate::wire::auth::{Authenticator, IncarnationKey};
use crate::wire::message::{Paths, Role, Status};

/// SplitMix64: spreads 64 bits of entropy over as many numbers as are needed. Nothing here has to be secret, only
/// different.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit.max(1)
    }

    /// A number other than zero.
    pub fn nonzero(&mut self) -> u64 {
        self.next().max(1)
    }
}

/// The leader's record of one follower's log: Raft's nextIndex and matchIndex, and retransmission.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    pub next: Index,
    pub matched: Index,
    /// The storage id that acknowledged `matched`.
    pub storage_id: StorageId,
    /// The newest entry that was sent; no more is sent before an answer or a timeout.
    pub sent: Index,
    /// Since when an answer is due.
    pub sent_at: Micros,
    /// The next entry is a fence that the follower refuses until this time.
    pub hold_until: Micros,
    /// The commit index that it was last sent.
    pub sent_commit: Index,
    /// The page of the snapshot that it needs next.
    pub page: Option<Cursor>,
}

impl Progress {
    pub const NEW: Self = Self {
        next: Index(1),
        matched: Index(0),
        storage_id: StorageId(0),
        sent: Index(0),
        sent_at: Micros(0),
        hold_until: Micros(0),
        sent_commit: Index(0),
        page: None,
    };
}

/// All that is known of another board.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Peer {
    pub incarnation: Incarnation,
    pub incarnation_key: IncarnationKey,
    /// The newest key under which it has spoken.
    pub key: KeyAge,
    pub highest_sequence: u64,
    pub window: u64,
    /// What came by each of two networks.
    pub histories: PathHistories,
    /// By which networks it hears this board, as it says.
    pub reached: Paths,
    pub challenge: u64,
    pub hello_at: Micros,
    pub detector: Detector,
    pub status: Option<Status>,
    /// True if this voter has promised for the peer's newest heartbeat.
    pub promised: bool,
    /// The boards whose heartbeats it receives.
    pub hears: BoardSet,
    /// Those of them that it hears only on the cluster's own link.
    pub by_link: BoardSet,
    /// The newest stamp of this board that it has echoed.
    pub echoed: Micros,
    pub unicast: Unicast,
    pub progress: Progress,
    pub join_at: Micros,
    /// The edition of its package, if it has said so while it was blank; else zero.
    pub edition: u32,
    /// What its disk lacks, by its newest heartbeat.
    pub volumes: VolumeReport,
    /// Its disk, by its newest heartbeat.
    pub disk: Option<DiskSummary>,
    /// What the vacant copies of its guests take, by its newest heartbeat.
    pub footprints: super::Footprints,
    /// The boards that it has seen to keep dropping out, by its newest heartbeat.
    pub unsteady: BoardSet,
    /// True if its package is not confirmed, by its newest heartbeat.
    pub is_on_trial: bool,
    /// True if it leads from an old journal, by its newest heartbeat.
    pub is_outdated_leader: bool,
    /// Its protocol version and the time, when it was last heard to stand aside or to speak another version.
    pub apart: Option<(u8, Micros)>,
}

impl Peer {
    pub const NEW: Self = Self {
        incarnation: Incarnation(0),
        incarnation_key: IncarnationKey([0; 16]),
        key: KeyAge::Present,
        highest_sequence: 0,
        window: 0,
        histories: PathHistories::NEW,
        reached: Paths::Untold,
        challenge: 0,
        hello_at: Micros(0),
        detector: Detector::NEW,
        status: None,
        promised: false,
        hears: BoardSet(0),
        by_link: BoardSet(0),
        echoed: Micros(0),
        unicast: Unicast::NEW,
        progress: Progress::NEW,
        join_at: Micros(0),
        edition: 0,
        volumes: VolumeReport::READY,
        disk: None,
        footprints: heapless::Vec::new(),
        unsteady: BoardSet(0),
        is_on_trial: false,
        is_outdated_leader: false,
        apart: None,
    };

    /// A peer that has not been heard yet.
    pub fn new(timing: Timing) -> Self {
        Self {
            detector: Detector::new(timing),
            ..Self::NEW
        }
    }
}

/// A command that this board was given and that is not answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Forwarding {
    pub id: RequestId,
    pub operation: Operation,
    /// The operator who asked, or nobody: this board's own driver.
    pub operator: Option<u8>,
    pub since: Micros,
    pub sent_at: Micros,
    /// True once a leader may have it, so that it may commit without this board learning of it.
    pub forwarded: bool,
}

/// A bootstrap that this voter has accepted or proposed, or a reform in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BootstrapState {
    pub accepted: Option<(Era, Membership)>,
    /// True if it starts from the initial state of this board's package.
    pub is_own_cluster_state: bool,
    /// When this board last accepted the proposal of a board that takes precedence.
    pub yielded_at: Option<Micros>,
    /// The voters that have accepted this board's own proposal.
    pub acks: BoardSet,
    pub reform: Option<Reform>,
}

/// A reform in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Reform {
    /// The operator's request; `None` for an automatic reform.
    pub request: Option<ReformRequest>,
    /// Who is off and remembers nothing, as the operator vouches.
    pub lost: BoardSet,
    pub begun_at: Micros,
    /// Not before this.
    pub due: Micros,
}

/// An operator's order to reform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ReformRequest {
    pub id: RequestId,
    /// The operator who asked, or nobody: this board's own driver.
    pub operator: Option<u8>,
}

impl BootstrapState {
    pub const NONE: Self = Self {
        accepted: None,
        is_own_cluster_state: true,
        yielded_at: None,
        acks: BoardSet(0),
        reform: None,
    };
}

/// The snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct IncomingSnapshot {
    pub index: Index,
    pub checksum: u64,
    pub next: Cursor,
}

impl IncomingSnapshot {
    pub const NONE: Self = Self {
        index: Index(0),
        checksum: 0,
        next: Cursor::START,
    };
}

/// Votes or pre-votes, by voter slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct VoteTally {
    pub granted: [StorageId; crate::limits::VOTER_SLOTS],
}

impl VoteTally {
    pub const NONE: Self = Self {
        granted: [StorageId(0); crate::limits::VOTER_SLOTS],
    };

    /// True if a majority of the voters have granted theirs.
    pub fn wins(&self, membership: &Membership) -> bool {
        let given = membership
            .members()
            .filter(|&(slot, _, storage_id)| self.granted[slot] == storage_id);
        given.count() >= membership.majority()
    }
}

/// What was refused, dropped or noticed, since the boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Frames that were accepted.
    pub accepted: u64,
    /// Bytes that are no frame.
    pub noise: u64,
    /// This cluster's frames of another protocol version.
    pub version: u64,
    /// Frames of another cluster.
    pub stranger: u64,
    /// Frames for somebody else, or from nobody.
    pub address: u64,
    /// Frames of another incarnation with this board's number: a second board has the same package, or old frames are
    /// replayed.
    pub twin: u64,
    /// Frames with a wrong tag.
    pub forged: u64,
    /// Frames of an incarnation with which there is no session.
    pub unknown_life: u64,
    /// Frames that were accepted before, or are too old to tell.
    pub replayed: u64,
    /// Duplicates of frames that had arrived on the other network.
    pub twice: u64,
    /// Authentic frames whose body is no message.
    pub malformed: u64,
    /// Heartbeats that were sent by unicast, because multicast did not reach a board.
    pub copies: u64,
    /// Elections that this board won.
    pub elected: u64,
    /// Times that it stepped down for want of echoes, or for a voter that reaches more boards.
    pub stepped_down: u64,
    /// Snapshots that it took in.
    pub snapshots: u64,
    /// Times that its guests froze.
    pub freezes: u64,
    /// Times that a fence had to wait for a promise.
    pub fence_held: u64,
    /// Commands refused because the log was full.
    pub log_full: u64,
    /// Eras that it left for a newer one.
    pub eras_left: u64,
    /// Entries that a newer leader's replaced.
    pub truncated: u64,
    /// Times that a leader said what cannot be: another entry where one was agreed, or that it leads a term that this
    /// board leads. Zero unless an assumption of the protocol is broken.
    pub contradictions: u64,
    /// Times that it dropped its journal and became a newcomer, because the journal was behind or contradicted a
    /// leader.
    pub journals_dropped: u64,
}

impl core::hash::Hash for Counters {
    /// Nothing: what was counted changes nothing that follows, and two nodes that differ in it only are the same to a
    /// model checker.
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}

impl Counters {
    /// All zero.
    pub const NEW: Self = Self {
        accepted: 0,
        noise: 0,
        version: 0,
        stranger: 0,
        address: 0,
        twin: 0,
        forged: 0,
        unknown_life: 0,
        replayed: 0,
        twice: 0,
        malformed: 0,
        copies: 0,
        elected: 0,
        stepped_down: 0,
        snapshots: 0,
        freezes: 0,
        fence_held: 0,
        log_full: 0,
        eras_left: 0,
        truncated: 0,
        contradictions: 0,
        journals_dropped: 0,
    };
}

/// A peer as seen from here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// Its incarnation; zero without a session.
    pub incarnation: Incarnation,
    /// Whether its heartbeats arrive.
    pub heard: bool,
    /// Whether it hears this board.
    pub hears_us: bool,
    /// The failure detector's current timeout for it.
    pub patience: Span,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// The cluster state as far as this board has applied it.
    #[must_use]
    pub fn cluster_state(&self) -> &ClusterState<B, G, D> {
        &self.cluster_state
    }

    /// This board's number.
    #[must_use]
    pub fn board(&self) -> BoardId {
        self.board
    }

    /// The first cluster state's checksum: boards that were packed alike have the same.
    #[must_use]
    pub fn manifest(&self) -> u64 {
        self.manifest
    }

    /// This boot's incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The id of this node's persistent state.
    #[must_use]
    pub fn storage_id(&self) -> StorageId {
        self.storage_id
    }

    /// The era; blank before the cluster is bootstrapped.
    #[must_use]
    pub fn era(&self) -> Era {
        self.era
    }

    /// The term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// The Raft role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Whom this board follows; itself when it leads.
    #[must_use]
    pub fn leader(&self) -> Option<BoardId> {
        self.leader
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The newest membership in the log.
    #[must_use]
    pub fn config(&self) -> &Membership {
        &self.config
    }

    /// The board's lease.
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// What was counted.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// This board's copy of `guest`: what it does, in which epoch, and whether it is frozen.
    #[must_use]
    pub fn copy(&self, guest: GuestId) -> Option<(CopyState, Epoch, bool)> {
        self.copies
            .get(guest.at())
            .map(|copy| (copy.state, copy.epoch, copy.frozen))
    }

    /// Another board as seen from here.
    #[must_use]
    pub fn peer(&self, board: BoardId) -> Option<PeerView> {
        let peer = self.peers.get(board.at())?;
        Some(PeerView {
            incarnation: peer.incarnation,
            heard: peer.detector.is_alive(self.now),
            hears_us: peer.hears.has(self.board),
            patience: peer.detector.timeout(),
        })
    }

    /// True if this board is the leader, and has committed an entry of its term.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role == Role::Leader && self.commit >= self.term_start
    }

    /// The term and the index of the last log entry, which elections compare.
    #[must_use]
    pub fn log_end(&self) -> (Term, Index) {
        (self.log.last_term(), self.log.last())
    }

    /// True if this board is a voter in the newest membership in its log.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.may_vote()
    }

    /// Whether a reform that was ordered here is still to come.
    #[must_use]
    pub fn is_reforming(&self) -> bool {
        self.bootstrap.reform.is_some()
    }

    /// The entry at `index`, if the log still has it.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&crate::state::types::Entry> {
        self.log.get(index)
    }
}
