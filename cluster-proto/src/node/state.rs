//! The parts of a node's state that are no modules of their own, and the windows through which others see a node.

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
use crate::state::page::Cursor;
use crate::state::readiness::VolumeReport;
use crate::state::types::{Membership, Operation, RequestId};
use crate::timing::Timing;
use crate::wire::auth::{Authenticator, IncarnationKey};
use crate::wire::frame::{NEWEST, VERSION};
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

/// How far a follower's log is known to be the leader's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    pub next: Index,
    pub matched: Index,
    /// Whose memory acknowledged `matched`.
    pub storage_id: StorageId,
    /// The newest entry that was sent; no more is sent before an answer or a timeout.
    pub sent: Index,
    /// Since when an answer is due.
    pub sent_at: Micros,
    /// Not before this: the follower holds the next entry back.
    pub hold_until: Micros,
    /// Which commit it was told.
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
    /// The newest stamp that is backed by a promise.
    pub promised: bool,
    /// Whom it hears.
    pub hears: BoardSet,
    /// Whom of them by the cluster's own link alone.
    pub by_link: BoardSet,
    /// The newest own stamp that it has returned.
    pub echoed: Micros,
    pub unicast: Unicast,
    pub progress: Progress,
    pub join_at: Micros,
    /// The edition of its package, if it has said so while it was blank; else zero.
    pub edition: u32,
    /// What its disk lacks, by its newest heartbeat.
    pub volumes: VolumeReport,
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
    };

    /// One of which nothing is known, in a cluster of that pace.
    pub fn new(timing: Timing) -> Self {
        Self {
            detector: Detector::new(timing),
            ..Self::NEW
        }
    }

    /// The newest version that both it and this board know. One that has said nothing yet is taken for one of the
    /// oldest.
    pub fn version(&self) -> u8 {
        let said = self.status.as_ref().map(|status| status.speaks);
        said.map_or(VERSION, |speaks| speaks.clamp(VERSION, NEWEST))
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
    /// A leader was given it, or has it in its log: it may be agreed whatever this board hears.
    pub forwarded: bool,
}

/// A founding that this voter noted or proposes, or a reform that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BootstrapState {
    pub accepted: Option<(Era, Membership)>,
    /// Whether it begins with the cluster state of this board's package.
    pub is_own_cluster_state: bool,
    /// When one was last noted by a board that comes before this one.
    pub yielded_at: Option<Micros>,
    /// Who has noted it too, if it is this board's own.
    pub acks: BoardSet,
    pub reform: Option<Reform>,
}

/// A reform that is under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Reform {
    /// Who ordered it; nobody when the cluster returns by itself.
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

/// Votes, or promises of them, by voter slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct VoteTally {
    pub granted: [StorageId; crate::limits::VOTER_SLOTS],
}

impl VoteTally {
    pub const NONE: Self = Self {
        granted: [StorageId(0); crate::limits::VOTER_SLOTS],
    };

    /// Whether the votes are a majority of `membership`.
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
    /// Frames of another version.
    pub version: u64,
    /// The version of the newest of them. Nobody vouches for it: it is a hint that a board of another version is about.
    pub other_version: u8,
    /// Frames of another cluster.
    pub stranger: u64,
    /// Frames for somebody else, or from nobody.
    pub address: u64,
    /// Frames of another life under this board's own number: another board has its package, or somebody repeats what a
    /// former life has sent.
    pub twin: u64,
    /// Frames with a wrong tag.
    pub forged: u64,
    /// Frames of a life with which there is no session.
    pub unknown_life: u64,
    /// Frames that were accepted before, or are too old to tell.
    pub replayed: u64,
    /// Frames that had come by the other network already.
    pub twice: u64,
    /// Authentic frames whose body is no message.
    pub malformed: u64,
    /// Heartbeats that were sent to one board, since the group did not reach it.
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
        other_version: 0,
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
    /// Its life, zero when there is no session.
    pub incarnation: Incarnation,
    /// Whether its heartbeats arrive.
    pub heard: bool,
    /// Whether it hears this board.
    pub hears_us: bool,
    /// The newest version of the protocol that it says it could speak; zero when it has said nothing yet.
    pub speaks: u8,
    /// How long its silence would be tolerated.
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

    /// This life.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// This memory.
    #[must_use]
    pub fn storage_id(&self) -> StorageId {
        self.storage_id
    }

    /// The era; blank before a founding.
    #[must_use]
    pub fn era(&self) -> Era {
        self.era
    }

    /// The term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// The part in it.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Whom this board follows; itself when it leads.
    #[must_use]
    pub fn leader(&self) -> Option<BoardId> {
        self.leader
    }

    /// How far log entries are known to be agreed.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The newest configuration in its log.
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
            speaks: peer.status.as_ref().map_or(0, |status| status.speaks),
            patience: peer.detector.timeout(),
        })
    }

    /// Whether this board is a leader that a majority still follows, and what it decreed in its term is agreed.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.role == Role::Leader && self.commit >= self.term_start
    }

    /// Term and place of the last entry of its log: what votes compare.
    #[must_use]
    pub fn log_end(&self) -> (Term, Index) {
        (self.log.last_term(), self.log.last())
    }

    /// Whether this board has a voter slot, by the newest configuration in its log.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.may_vote()
    }

    /// Whether a reform that was ordered here is still to come.
    #[must_use]
    pub fn is_reforming(&self) -> bool {
        self.bootstrap.reform.is_some()
    }

    /// The newest version that this board knows and everybody does who is heard or is in: what came later is not said
    /// to anybody.
    #[must_use]
    pub fn common_version(&self) -> u8 {
        let counts = |(at, peer): &(usize, &Peer)| {
            // B is at most 64.
            let is_in = self.cluster_state.tenure(BoardId(*at as u8)).0 != 0;
            peer.status.is_some() && (is_in || peer.detector.is_alive(self.now))
        };
        let counted = self.peers.iter().enumerate().filter(counts);
        let lowest = counted.map(|(_, peer)| peer.version()).min();
        // Who does not know what the cluster state has already is not waited for.
        lowest
            .unwrap_or(NEWEST)
            .max(self.cluster_state.terms.version)
    }

    /// The entry at `index`, if the log still has it.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&crate::state::types::Entry> {
        self.log.get(index)
    }
}
