//! The [`Client`]: sends requests to a cluster's boards, and retransmits them until they are answered.
//!
//! This file has the exchanges, and `channel` their way through encryption to the socket. `open` chooses the key and
//! checks board numbers, `search` finds boards in another subnet, `view` combines the boards' answers into a
//! [`ClusterView`], `follower` keeps one up to date, `names` looks things up in one, `time_of_day` sets and reads the
//! boards' clocks, and `other_version` deals with boards of other releases.

mod absence;
mod channel;
mod follower;
mod names;
mod open;
mod other_version;
mod search;
mod time_of_day;
mod view;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddrV4;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_proto::bulk::MAX_RING;
use cluster_proto::client::{Client as Protocol, Question, Reply};
use cluster_proto::encryption::Channel;
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::progress::Progress;
use cluster_proto::state::types::{Denied, Digest, Draft, Operation, Outcome};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey};
use cluster_proto::wire::codec::Writer;
use cluster_proto::wire::frame::MAX_BODY;
use cluster_proto::wire::message::{PageHead, read_echoes};
use cluster_proto::wire::note::read_notes;
use hearth_common::wire::{BULK_PORT, Wire};
use hearth_convert::client::Translator;
use hearth_pack::{Outline, secret};

use crate::base::clock::{Deadline, Stopwatch};
use crate::cluster::key_guard::KeyGuard;
use crate::{
    CancelToken, ClusterConfig, Code, Environment, Error, ProgressSink, Result, WithCode as _,
};

use channel::broken;
pub use follower::Follower;
pub use names::parse_name;
pub(crate) use names::template_name;
pub use time_of_day::{ClusterTime, TimeSource};
pub use view::{BoardReport, ClusterView};

/// How long to wait for the report of a board that may be off.
const PEERS_TIMEOUT: Duration = Duration::from_millis(700);

/// How long to retry a query to a single board.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// How long to wait for the outcome of an operation, or for a page of the cluster state.
const TIMEOUT: Duration = Duration::from_secs(15);
const _: () = assert!(TIMEOUT.as_micros() > cluster_proto::limits::DISK_TIMEOUT.0 as u128);

/// The capacity of the queue of received bulk frames.
const MAX_BULK: usize = 2 * MAX_RING;

/// The longest wait before checking whether to retransmit.
const STEP: Duration = Duration::from_millis(50);

/// A reply, copied out of its datagram.
enum Response {
    Outcome(Outcome),
    Page(PageHead, Vec<u8>),
    Peers(BoardReport),
}

/// A connection to the boards of one cluster. It dereferences to its [`Environment`].
///
/// Any method that sends or receives can fail with [`Code::Transport`], and one that sends can be refused by the
/// [key guard](crate::key_guard).
pub struct Client {
    /// The cluster's name, boards and settings.
    pub outline: Outline,
    config: ClusterConfig,
    environment: Environment,
    protocol: Protocol<ClusterKey>,
    /// The sessions, which this client shares with its [siblings](Self::sibling).
    channel: Arc<Mutex<Channel>>,
    wire: Box<dyn Wire + Send>,
    started: Stopwatch,
    /// When the boards are next offered the time of day.
    time_sync_at: Deadline,
    /// When silent boards may next be searched for.
    search_at: Deadline,
    /// Where the last datagram came from.
    last_sender: Option<SocketAddrV4>,
    /// Service messages that have arrived and were not read yet.
    messages: VecDeque<(BoardId, Vec<u8>)>,
    /// The same for frames of bulk streams.
    bulk: VecDeque<Vec<u8>>,
    pub(crate) images: hearth_pack::ImageStore,
    /// The uploads that are not yet known to be in a pool. A plan waits for them before it returns.
    pub(crate) unconfirmed_images: BTreeMap<Digest, hearth_pack::FoundImage>,
    pub(super) guard: KeyGuard,
    key: FrameKey,
    /// Set in a client [for boards of 0.3.0](Self::for_earlier_release).
    translator: Option<Translator>,
}

/// Operations reach the clock, the progress sink and the cancel token through their client.
impl Deref for Client {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.environment
    }
}

impl Client {
    /// Opens a socket, and sets the protocol up with `key`.
    fn new(config: &ClusterConfig, key: &[u8; 32], environment: &Environment) -> Result<Self> {
        let mut boards = BoardSet(0);
        for (at, address) in config.addresses.iter().enumerate() {
            // A cluster has at most 16 boards, so the index fits.
            boards.set(BoardId(at as u8), address.is_some());
        }
        let entropy = secret::random_number().code(Code::Failed)?;
        let key = FrameKey::new(*key, config.outline.cluster.as_str());
        let protocol = Protocol::new(ClusterKey::BLANK, &key.key, key.cluster, boards, entropy);
        let seed = secret::random_bytes().code(Code::Failed)?;
        let channel = Channel::new(&protocol, &key, seed, config.outline.encrypt);
        Self::open(
            config,
            environment,
            protocol,
            key,
            Arc::new(Mutex::new(channel)),
        )
    }

    /// Opens another client in this one's session. A board keeps only four sessions, so a program that talks to the
    /// cluster from several threads gives each a sibling.
    ///
    /// Siblings are for queries, which a board answers at once. What it sends later, such as the refusal of a change or
    /// a request for a lost piece of an upload, goes to whichever sibling has spoken last.
    ///
    /// # Errors
    /// The transport cannot be opened.
    pub fn sibling(&self) -> Result<Self> {
        let entropy = secret::random_number().code(Code::Failed)?;
        let (protocol, key) = (self.protocol.sibling(entropy), self.key);
        let channel = self.channel.clone();
        let mut sibling = Self::open(&self.config, &self.environment, protocol, key, channel)?;
        sibling.guard = self.guard.inherited();
        Ok(sibling)
    }

    fn open(
        config: &ClusterConfig,
        environment: &Environment,
        protocol: Protocol<ClusterKey>,
        key: FrameKey,
        channel: Arc<Mutex<Channel>>,
    ) -> Result<Self> {
        Ok(Self {
            channel,
            outline: config.outline.clone(),
            config: config.clone(),
            environment: environment.clone(),
            protocol,
            wire: environment.transport.open()?,
            started: environment.stopwatch(),
            time_sync_at: environment.deadline(Duration::ZERO),
            search_at: environment.deadline(Duration::ZERO),
            last_sender: None,
            messages: VecDeque::new(),
            bulk: VecDeque::new(),
            images: Default::default(),
            unconfirmed_images: BTreeMap::new(),
            guard: KeyGuard::default(),
            key,
            translator: None,
        })
    }

    /// The configuration with which the client was opened.
    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// The client's clock, transport, progress sink and cancel token.
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Gives the following operations their own progress sink and cancel token.
    pub fn observe(&mut self, progress: ProgressSink, cancel: CancelToken) {
        self.environment.progress = progress;
        self.environment.cancel = cancel;
    }

    /// Runs a step that must not stop half way. A cancellation takes effect after it.
    pub fn uncancellable<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let token = std::mem::take(&mut self.environment.cancel);
        let result = step(self);
        self.environment.cancel = token;
        result
    }

    /// The time since the client was opened.
    pub fn now(&self) -> Micros {
        // A `u64` of microseconds lasts for 584,000 years.
        Micros(self.started.elapsed().as_micros() as u64)
    }

    /// The name of a board.
    pub fn board_name(&self, board: BoardId) -> String {
        let config = self.outline.boards.get(board.at());
        config.map_or_else(|| format!("board {board}"), |board| board.name.to_string())
    }

    /// Looks a board up in the configuration.
    ///
    /// # Errors
    /// There is no such board.
    pub fn board(&self, name: &str) -> Result<BoardId> {
        let found = self.outline.find(name);
        found.ok_or_else(|| Code::NotFound.error(self.outline.no_board(name)))
    }

    /// Counts the boards and witnesses that complete the handshake under this client's key within a short time.
    pub fn answering(&mut self) -> Result<usize> {
        let until = self.deadline(PEERS_TIMEOUT);
        let all = self.config.addresses.iter().flatten().count();
        while self.protocol.session_count() < all && !until.has_passed() {
            for at in 0..self.config.addresses.len() {
                // There are at most 16 boards. Sending to one that has no session yet starts the handshake.
                let board = BoardId(at as u8);
                self.begin_session(board)?;
            }
            let again = self.deadline(STEP);
            while self.protocol.session_count() < all && !again.has_passed() {
                self.poll(STEP)?;
            }
        }
        Ok(self.protocol.session_count())
    }

    /// Handles at most one datagram, waiting up to `timeout`. Returns it if it answers the request in flight.
    fn poll(&mut self, timeout: Duration) -> Result<Option<Response>> {
        let received = self.wire.receive(timeout).map_err(|error| broken(&error))?;
        let Some((from, datagram)) = received else {
            return Ok(None);
        };
        tracing::trace!(%from, bytes = datagram.len(), "received");
        self.last_sender = Some(from);
        if from.port() == BULK_PORT {
            // The queue holds more than a window. A frame that still does not fit counts as lost.
            if self.bulk.len() < MAX_BULK {
                self.bulk.push_back(datagram);
            }
            return Ok(None);
        }
        let Some(datagram) = self.translate_incoming(datagram) else {
            return Ok(None);
        };
        let mut buffer = [0; _];
        let reply = self.with_channel(|channel, protocol, now, send| {
            channel.receive(protocol, now, &datagram, &mut buffer, send)
        })?;
        Ok(match reply {
            None => None,
            Some(Reply::Outcome(_, outcome)) => {
                tracing::debug!(?outcome, "the cluster has answered");
                Some(Response::Outcome(outcome))
            }
            Some(Reply::Page(head, page)) => Some(Response::Page(head, page.to_vec())),
            Some(Reply::Peers(status, echoes)) => Some(Response::Peers(BoardReport {
                status,
                echoes: read_echoes(echoes).collect(),
                notes: read_notes(echoes).collect(),
            })),
            Some(Reply::Parcel(board, bytes)) => {
                self.messages.push_back((board, bytes.to_vec()));
                None
            }
        })
    }

    /// Sends a request until it is answered; `None` after `timeout`.
    fn ask(&mut self, question: Question, timeout: Duration) -> Result<Option<Response>> {
        self.drive(|protocol, now, send| protocol.ask(now, question, send))?;
        let deadline = self.answer_deadline(self.protocol.asked(), timeout);
        loop {
            let left = deadline.remaining(self);
            if left.is_zero() {
                return Ok(None);
            }
            if let Some(got) = self.poll(left.min(STEP))? {
                return Ok(Some(got));
            }
            let ticked = self.drive(|protocol, now, send| protocol.tick(now, send))?;
            if ticked.is_err() {
                return Ok(None);
            }
        }
    }

    /// Fetches a board's report on itself and its peers; `None` if it does not answer.
    pub fn peers(&mut self, board: BoardId) -> Result<Option<BoardReport>> {
        self.peers_within(board, PEERS_TIMEOUT)
    }

    fn peers_within(&mut self, board: BoardId, timeout: Duration) -> Result<Option<BoardReport>> {
        if self
            .config
            .addresses
            .get(board.at())
            .copied()
            .flatten()
            .is_none()
        {
            return Ok(None);
        }
        match self.ask(Question::Peers { board }, timeout)? {
            Some(Response::Peers(report)) => Ok(Some(report)),
            _ => {
                tracing::debug!(board = self.board_name(board), "no answer");
                Ok(None)
            }
        }
    }

    /// Queries the guest's latest migration to or from that board; `None` if it knows of none or does not answer.
    pub fn migration_progress(
        &mut self,
        board: BoardId,
        guest: GuestId,
    ) -> Result<Option<Progress>> {
        let reported = self.query(
            board,
            &ServiceMessage::Follow { guest },
            |message| match message {
                ServiceMessage::Goes {
                    guest: of,
                    progress,
                } if of == guest => Some(progress),
                _ => None,
            },
        );
        Ok(reported?.flatten())
    }

    /// Sends a service message repeatedly until `answer` accepts a reply from that board; `None` after a short timeout.
    pub fn query<T>(
        &mut self,
        board: BoardId,
        question: &ServiceMessage<'_>,
        answer: impl Fn(ServiceMessage<'_>) -> Option<T>,
    ) -> Result<Option<T>> {
        let deadline = self.answer_deadline(board, QUERY_TIMEOUT);
        while !deadline.remaining(self).is_zero() {
            self.send(board, question)?;
            let again = self.deadline(STEP);
            while !again.has_passed() {
                let Some((from, bytes)) = self.receive(STEP)? else {
                    continue;
                };
                let message = ServiceMessage::get(&bytes).ok().filter(|_| from == board);
                if let Some(reported) = message.and_then(&answer) {
                    return Ok(Some(reported));
                }
            }
        }
        tracing::debug!(board = self.board_name(board), "a query got no answer");
        Ok(None)
    }

    /// Like [`query`](Self::query), for a question that the board always answers. A stall of this machine or its Wi-Fi
    /// can outlast one query, so this gives up only if the board does not send its report either.
    pub(crate) fn query_reliably<T>(
        &mut self,
        board: BoardId,
        question: &ServiceMessage<'_>,
        answer: impl Fn(ServiceMessage<'_>) -> Option<T>,
    ) -> Result<Option<T>> {
        match self.query(board, question, &answer)? {
            None if self.peers(board)?.is_some() => self.query(board, question, answer),
            reply => Ok(reply),
        }
    }

    /// Proposes an operation to the leader, and returns its outcome, which may be a refusal.
    ///
    /// # Errors
    /// [`Code::Timeout`] if no answer comes. The operation may still have been applied.
    pub fn propose(&mut self, operation: Operation) -> Result<Outcome> {
        self.guard_operation(&operation)?;
        self.order(operation)
    }

    /// Proposes the operations of a draft. Returns the first refusal, or the outcome of its commit.
    pub(crate) fn propose_draft(&mut self, draft: &Draft) -> Result<Outcome> {
        self.guard_draft(draft)?;
        let id = secret::random_number().code(Code::Failed)?;
        let mut outcome = Outcome::Refused {
            why: Denied::Invalid,
        };
        for operation in draft.operations(id).unwrap_or_default() {
            outcome = self.order(operation)?;
            if let Outcome::Refused { .. } = outcome {
                break;
            }
        }
        Ok(outcome)
    }

    fn order(&mut self, operation: Operation) -> Result<Outcome> {
        tracing::debug!(?operation, "proposing");
        match self.ask(Question::Order(operation.clone()), TIMEOUT)? {
            Some(Response::Outcome(outcome)) => {
                if let Outcome::Done { .. } = outcome {
                    self.guard.count_own_entry(&operation);
                }
                Ok(outcome)
            }
            _ => Err(self.unanswered_order()),
        }
    }

    /// Asks a board to re-form the cluster from its own state.
    ///
    /// # Errors
    /// [`Code::Timeout`] if no answer comes. The reform may still have happened.
    pub fn reform(&mut self, board: BoardId, lost: BoardSet) -> Result<Outcome> {
        tracing::debug!(?board, ?lost, "requesting a reform");
        match self.ask(Question::Reform { board, lost }, TIMEOUT)? {
            Some(Response::Outcome(outcome)) => Ok(outcome),
            _ => Err(self.unanswered_order()),
        }
    }

    /// Sends a service message once. Returns false, and starts the handshake instead, if the board has no session with
    /// this client yet.
    ///
    /// # Errors
    /// The message does not fit into a frame.
    pub fn send(&mut self, board: BoardId, message: &ServiceMessage<'_>) -> Result<bool> {
        self.guard_message(message)?;
        let mut buffer = [0; MAX_BODY];
        let mut to = Writer::new(&mut buffer);
        if message.put(&mut to).is_err() {
            return Err(Code::InvalidRequest.error("a service message does not fit into a frame"));
        }
        let bytes = to.bytes();
        let is_ready = self.channel().is_ready(board);
        Ok(
            self.drive(|protocol, _, send| protocol.send_service_message(board, bytes, send))?
                && is_ready,
        )
    }

    /// Returns the next service message and its sender, waiting up to `timeout`.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<(BoardId, Vec<u8>)>> {
        if self.messages.is_empty() {
            self.poll(timeout)?;
        }
        Ok(self.messages.pop_front())
    }

    /// Returns a service message that is already queued.
    pub fn try_receive(&mut self) -> Option<(BoardId, Vec<u8>)> {
        self.messages.pop_front()
    }

    /// The key that this client authenticates with.
    pub fn key(&self) -> &FrameKey {
        &self.key
    }

    fn asked(&self) -> String {
        let named = self.outline.boards.iter().zip(&self.config.addresses);
        let asked = named.filter_map(|(board, at)| Some(format!("{} at {}", board.name, (*at)?)));
        asked.collect::<Vec<_>>().join(", ")
    }

    fn nobody_answers(&self) -> Error {
        if let Err(standalone) = self.config.source.require_cluster() {
            return Code::Unreachable.error(standalone.message);
        }
        if let Some(mismatch) = self.version_mismatch() {
            return mismatch;
        }
        let without_seed = self.boards_without_seed();
        if !without_seed.is_empty() {
            return Code::Unreachable.error(crate::cluster::words::missing_seed(
                &without_seed.join(", "),
            ));
        }
        Code::Unreachable.error(text!(
            "no board of cluster {} answers (tried {}). Are the boards on, is this machine on their network, and were \
             they packed with this key? `hearth up` starts a lab, and `hearth lab restart BOARD` a board that was killed",
            self.outline.cluster,
            self.asked()
        ))
    }

    fn unanswered_order(&self) -> Error {
        Code::Timeout.error(text!(
            "no answer from {}. The request may still have taken effect: check `hearth events` before you repeat the \
             command",
            self.asked()
        ))
    }
}
