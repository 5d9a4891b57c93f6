//! The protocol's messages. Lists within one (a heartbeat's echoes, an append's entries) stay encoded, and are decoded
//! one item at a time.

use crate::ids::{
    BoardId, BoardSet, Epoch, Era, GuestId, Incarnation, Index, Micros, MigrationId, Span,
    StorageId, Tenure, Term,
};
use crate::state::page::Cursor;
use crate::state::types::{
    Capacity, Entry, Membership, Observation, Operation, Outcome, Reason, RequestId, ServiceChange,
};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record, tagged};
pub use crate::wire::frame::KIND_SERVICE_MESSAGE;

record! {
    /// The challenge and response that open a session.
    Hello {
        /// To be returned; zero: nothing is asked.
        challenge: u64,
        /// The receiver's challenge; zero: none.
        answer: u64,
    }
}

choice! {
    /// A node's Raft role.
    Role {
        /// Follows a leader, or waits for one.
        Follower = 0,
        /// A pre-candidate, which collects pre-votes.
        Asking = 1,
        /// Stands for election.
        Candidate = 2,
        /// Leads.
        Leader = 3,
    }
}

record! {
    /// A board's status, sent in every heartbeat.
    Status {
        /// Its era.
        era: Era,
        /// Its storage id.
        memory: StorageId,
        /// Its term.
        term: Term,
        /// Its role.
        role: Role,
        /// Whom it follows.
        leader: Option<BoardId>,
        /// Its commit index.
        commit: Index,
        /// The index of its last log entry.
        last: Index,
        /// The term of its last log entry.
        last_term: Term,
        /// True if it is a voter in the newest membership in its log.
        votes: bool,
        /// Whether a reform around it was ordered and is still to come.
        reforming: bool,
        /// The tenure under which it asks for promises; zero for none.
        tenure: Tenure,
        /// Its clock when it sent this.
        stamp: Micros,
        /// For how long it has had no lease, in milliseconds; zero while it has one.
        leaseless_ms: u16,
        /// The index of the newest membership in its log, under which its promises count.
        config_at: Index,
        /// The boards that a leader intends to fence. Voters stop promising to them.
        unwanted: BoardSet,
        /// A digest of the package's manifest.
        manifest: u64,
    }
}

/// Bytes of an [`Echo`].
pub const ECHO: usize = 18;

/// By which networks one board hears another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Paths {
    /// One of them is not on the cluster's own link, or it hears nothing.
    #[default]
    Untold = 0,
    /// By the guests' network and by the cluster's own link.
    Both = 1,
    /// By the guests' network alone.
    Network = 2,
    /// By the cluster's own link alone.
    Link = 3,
}

impl Paths {
    /// Whether the link is one of them.
    #[must_use]
    pub fn has_link(self) -> bool {
        matches!(self, Self::Both | Self::Link)
    }
}

/// A board's acknowledgement of one peer's newest heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Echo {
    /// The peer.
    pub board: BoardId,
    /// Whether heartbeats of it arrive as they should.
    pub heard: bool,
    /// Whether `stamp` is backed by a promise.
    pub promised: bool,
    /// Whether they come by unicast alone, and not by the group.
    pub unicast: bool,
    /// By which networks they come.
    pub paths: Paths,
    /// The peer's incarnation.
    pub incarnation: Incarnation,
    /// The stamp of its newest heartbeat.
    pub stamp: Micros,
}

impl Wire for Echo {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.board.put(to)?;
        let flags = [self.heard, self.promised, self.unicast].map(u8::from);
        (flags[0] | flags[1] << 1 | flags[2] << 2 | (self.paths as u8) << 3).put(to)?;
        self.incarnation.put(to)?;
        self.stamp.put(to)
    }

    #[inline]
    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let board = BoardId::get(from)?;
        let flags = u8::get(from)?;
        let paths = match flags >> 3 {
            0 => Paths::Untold,
            1 => Paths::Both,
            2 => Paths::Network,
            3 => Paths::Link,
            _ => return Err(Malformed::Range),
        };
        Ok(Self {
            board,
            heard: flags & 1 != 0,
            promised: flags & 2 != 0,
            unicast: flags & 4 != 0,
            paths,
            incarnation: Wire::get(from)?,
            stamp: Wire::get(from)?,
        })
    }
}

record! {
    /// Raft's RequestVote.
    RequestVote {
        /// The sender's era.
        era: Era,
        /// For which term.
        term: Term,
        /// True for a pre-vote.
        before: bool,
        /// The index of the candidate's last log entry.
        last: Index,
        /// The term of that entry.
        last_term: Term,
    }
}

record! {
    /// Answers [`RequestVote`].
    VoteResponse {
        /// The sender's era.
        era: Era,
        /// The term that was asked for, or a newer one that the voter knows.
        term: Term,
        /// True for a pre-vote.
        before: bool,
        /// Whether it is given.
        granted: bool,
        /// The voter's storage id.
        memory: StorageId,
    }
}

record! {
    /// The header of Raft's AppendEntries. The entries follow it.
    AppendHead {
        /// The sender's era.
        era: Era,
        /// The leader's term.
        term: Term,
        /// The entry before the first one here.
        previous: Index,
        /// Its term.
        previous_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// How many entries follow.
        count: u8,
    }
}

record! {
    /// Answers an append or a snapshot's last page.
    AppendResponse {
        /// The sender's era.
        era: Era,
        /// The follower's term.
        term: Term,
        /// The follower's storage id.
        memory: StorageId,
        /// How far its log is that leader's; when `fits` is false, how far it could be at most.
        matched: Index,
        /// Raft's success flag: true if the follower has the previous entry.
        fits: bool,
        /// How long until it may take the next entry, a fence; zero: nothing holds it.
        hold: Span,
    }
}

record! {
    /// The head of a snapshot's page; the page follows it.
    PageHead {
        /// The sender's era.
        era: Era,
        /// The leader's term.
        term: Term,
        /// The cluster state's newest log entry.
        index: Index,
        /// Which items.
        from: Cursor,
        /// Where the next page begins.
        next: Cursor,
        /// The checksum of the whole cluster state.
        checksum: u64,
    }
}

record! {
    /// Asks for a snapshot's next page.
    PageAck {
        /// The sender's era.
        era: Era,
        /// The follower's term.
        term: Term,
        /// Of the snapshot at this log entry.
        index: Index,
        /// From here on.
        next: Cursor,
    }
}

record! {
    /// Proposes a new era to voters that have no state.
    Bootstrap {
        /// The new era.
        era: Era,
        /// Its first membership.
        membership: Membership,
        /// The digest of the manifest that its first cluster state is made from.
        manifest: u64,
        /// The edition of the configuration in the sender's package.
        edition: u32,
    }
}

record! {
    /// Accepts a [`Bootstrap`].
    BootstrapAck {
        /// The accepted era.
        era: Era,
        /// The voter's storage id.
        memory: StorageId,
    }
}

record! {
    /// Asks the leader for a new tenure.
    JoinRequest {
        /// The sender's era.
        era: Era,
        /// The last index that the board has applied.
        after: Index,
        /// The memory and cores that it offers.
        capacity: Capacity,
    }
}

record! {
    /// Tells the leader what became of a copy.
    Report {
        /// The sender's era.
        era: Era,
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// What was seen.
        seen: Observation,
    }
}

record! {
    /// Asks the leader to decide a migration's hand-over. The sender's copy is paused until the decision commits.
    HandOver {
        /// The sender's era.
        era: Era,
        /// The guest.
        guest: GuestId,
        /// The guest's ownership epoch.
        epoch: Epoch,
        /// The migration that the destination has received completely; `None` if the sender wants to keep the guest.
        complete: Option<MigrationId>,
        /// Why it wants to keep it.
        reason: Reason,
    }
}

record! {
    /// Asks the leader to record a fact about services.
    ServiceProposal {
        /// The sender's era.
        era: Era,
        /// The fact.
        change: ServiceChange,
    }
}

tagged! {
    /// What an operator asks of a board.
    Request {
        /// Submits a command to the log.
        0 => Order {
            /// The request's id.
            id: RequestId,
            /// The operator's command.
            operation: Operation,
        },
        /// Starts a new era from that board's state, after a majority has lost its own.
        1 => Reform {
            /// The request's id.
            id: RequestId,
            /// The voters that are off and have lost their state, as the operator vouches.
            lost: BoardSet,
        },
        /// To show a page of its cluster state.
        2 => Show {
            /// From here.
            from: Cursor,
        },
        /// To show its peers.
        3 => ShowPeers {},
        /// To stop waiting for a board that is silent after an outage, and then to show its peers.
        4 => EndGrace {
            /// The silent board.
            board: BoardId,
        },
    }
}

record! {
    /// A command on its way from a board to the leader.
    Forward {
        /// The request's id.
        id: RequestId,
        /// The operator's command.
        operation: Operation,
    }
}

record! {
    /// What became of a command.
    Answer {
        /// The request's id.
        id: RequestId,
        /// The outcome.
        outcome: Outcome,
    }
}

/// A message of the Noise handshake: an X25519 key and a tag.
pub type NoiseMessage = [u8; 48];

tagged! {
    /// Makes a session for [encryption](crate::encryption). It is sent only to parties that support that.
    Handshake {
        /// Asks the initiator for a new session.
        0 => Request {},
        /// Begins a session.
        1 => Initiation {
            /// The tag of the cluster key to use. There are two while the key is being changed.
            cluster: u32,
            /// The new session's number, above all that this incarnation has used.
            number: u32,
            /// The number of the session that the initiator is using; zero for none.
            held: u32,
            /// Noise's first message.
            noise: NoiseMessage,
        },
        /// Answers an initiation.
        2 => Response {
            /// The initiation's number.
            number: u32,
            /// Noise's second message.
            noise: NoiseMessage,
        },
    }
}

/// Every message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant's type says what it is")]
pub enum Message<'a> {
    Hello(Hello),
    /// Status, and the echoes' bytes.
    Heartbeat(Status, &'a [u8]),
    Ask(RequestVote),
    Vote(VoteResponse),
    /// Head, and the entries' bytes.
    Append(AppendHead, &'a [u8]),
    Appended(AppendResponse),
    /// Head, and the page's bytes.
    Page(PageHead, &'a [u8]),
    PageAck(PageAck),
    Found(Bootstrap),
    Noted(BootstrapAck),
    JoinMe(JoinRequest),
    Report(Report),
    HandOver(HandOver),
    ServiceProposal(ServiceProposal),
    Forward(Forward),
    Answer(Answer),
    /// From an operator.
    Request(Request),
    /// To an operator: head, and the page's bytes.
    Shown(PageHead, &'a [u8]),
    /// To an operator: the board's status, and the echoes' bytes.
    Peers(Status, &'a [u8]),
    /// An encoded [service message](crate::service), which the node carries without decoding it.
    Parcel(&'a [u8]),
    Handshake(Handshake),
}

/// The kind of [`Hello`], the only message that is looked at without a session.
pub const KIND_HELLO: u8 = 1;
/// The kind of [`Handshake`].
pub const KIND_HANDSHAKE: u8 = 21;

/// Whether messages of a kind are encrypted. Those that leases, elections and handshakes need are not.
#[must_use]
pub fn has_secrets(kind: u8) -> bool {
    !matches!(kind, KIND_HELLO..=4 | KIND_HANDSHAKE)
}

impl<'a> Message<'a> {
    /// The message's kind, as in a frame's header.
    #[must_use]
    pub fn kind(&self) -> u8 {
        match self {
            Self::Hello(_) => KIND_HELLO,
            Self::Heartbeat(..) => 2,
            Self::Ask(_) => 3,
            Self::Vote(_) => 4,
            Self::Append(..) => 5,
            Self::Appended(_) => 6,
            Self::Page(..) => 7,
            Self::PageAck(_) => 8,
            Self::Found(_) => 9,
            Self::Noted(_) => 10,
            Self::JoinMe(_) => 11,
            Self::Report(_) => 12,
            Self::Forward(_) => 13,
            Self::Answer(_) => 14,
            Self::Request(_) => 15,
            Self::Shown(..) => 16,
            Self::Peers(..) => 17,
            Self::Parcel(_) => KIND_SERVICE_MESSAGE,
            Self::HandOver(_) => 19,
            Self::ServiceProposal(_) => 20,
            Self::Handshake(_) => KIND_HANDSHAKE,
        }
    }

    /// Writes the body.
    ///
    /// # Errors
    /// [`Full`] when it does not fit.
    pub fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        match self {
            Self::Hello(message) => message.put(to),
            Self::Heartbeat(status, rest) | Self::Peers(status, rest) => {
                status.put(to)?;
                to.put(rest)
            }
            Self::Ask(message) => message.put(to),
            Self::Vote(message) => message.put(to),
            Self::Append(head, rest) => {
                head.put(to)?;
                to.put(rest)
            }
            Self::Appended(message) => message.put(to),
            Self::Page(head, rest) | Self::Shown(head, rest) => {
                head.put(to)?;
                to.put(rest)
            }
            Self::PageAck(message) => message.put(to),
            Self::Found(message) => message.put(to),
            Self::Noted(message) => message.put(to),
            Self::JoinMe(message) => message.put(to),
            Self::Report(message) => message.put(to),
            Self::HandOver(message) => message.put(to),
            Self::ServiceProposal(message) => message.put(to),
            Self::Forward(message) => message.put(to),
            Self::Answer(message) => message.put(to),
            Self::Request(message) => message.put(to),
            Self::Parcel(bytes) => to.put(bytes),
            Self::Handshake(message) => message.put(to),
        }
    }

    /// Reads a body of kind `kind`.
    ///
    /// # Errors
    /// [`Malformed`] when the kind is unknown or the bytes are no such message.
    pub fn get(kind: u8, body: &'a [u8]) -> Result<Self, Malformed> {
        let mut from = Reader::new(body);
        let from = &mut from;
        let message = match kind {
            KIND_HELLO => Self::Hello(Wire::get(from)?),
            2 => Self::Heartbeat(Wire::get(from)?, echoes(from)?),
            3 => Self::Ask(Wire::get(from)?),
            4 => Self::Vote(Wire::get(from)?),
            5 => Self::Append(Wire::get(from)?, from.rest()),
            6 => Self::Appended(Wire::get(from)?),
            7 => Self::Page(Wire::get(from)?, from.rest()),
            8 => Self::PageAck(Wire::get(from)?),
            9 => Self::Found(Wire::get(from)?),
            10 => Self::Noted(Wire::get(from)?),
            11 => Self::JoinMe(Wire::get(from)?),
            12 => Self::Report(Wire::get(from)?),
            13 => Self::Forward(Wire::get(from)?),
            14 => Self::Answer(Wire::get(from)?),
            15 => Self::Request(Wire::get(from)?),
            16 => Self::Shown(Wire::get(from)?, from.rest()),
            17 => Self::Peers(Wire::get(from)?, echoes(from)?),
            KIND_SERVICE_MESSAGE => Self::Parcel(from.rest()),
            19 => Self::HandOver(Wire::get(from)?),
            20 => Self::ServiceProposal(Wire::get(from)?),
            KIND_HANDSHAKE => Self::Handshake(Wire::get(from)?),
            _ => return Err(Malformed::Range),
        };
        from.end()?;
        Ok(message)
    }
}

fn echoes<'a>(from: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    if from.left().is_multiple_of(ECHO) {
        Ok(from.rest())
    } else {
        Err(Malformed::Long)
    }
}

/// The echoes of a heartbeat, up to the first that is none.
pub fn read_echoes(bytes: &[u8]) -> impl Iterator<Item = Echo> + '_ {
    bytes
        .as_chunks::<ECHO>()
        .0
        .iter()
        .map_while(|echo| Echo::get(&mut Reader::new(echo)).ok())
}

/// The entries of an append, up to the first that is none.
pub fn read_entries(bytes: &[u8]) -> impl Iterator<Item = Entry> + '_ {
    let mut from = Reader::new(bytes);
    core::iter::from_fn(move || {
        if from.left() == 0 {
            None
        } else {
            Entry::get(&mut from).ok()
        }
    })
}
