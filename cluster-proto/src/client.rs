//! An operator's side of the protocol: one question at a time, to any board, until it is answered.
//!
//! Like a node it touches no clock and no socket: [`Client::ask`] begins, [`Client::tick`] and [`Client::receive`] go
//! on, frames to send come out. A board that does not answer is given up for the next one; an order keeps its number
//! then, so that it is carried out once. The tool and the board prove to each other that they live now, each by
//! returning the other's challenge, before either believes the other.
//!
//! By itself a client encrypts nothing. [`Channel`](crate::encryption::Channel) adds that.

use crate::encryption::Peer;
use crate::ids::{BoardId, BoardSet, Incarnation, Micros, Span};
use crate::limits::{BOARDS_MAX, MAX_FRAME};
use crate::state::ClusterState;
use crate::state::page::Cursor;
use crate::state::types::{Denied, Operation, Outcome, RequestId};
use crate::wire::auth::{Authenticator, IncarnationKey, TAG};
use crate::wire::codec::Writer;
use crate::wire::frame::{self, Envelope, FIRST_OPERATOR, HEADER, Party, Recipient, Refusal, View};
use crate::wire::message::{Hello, Message, PageHead, Request, Status};

use crate::node::Random;
use crate::wire::replay::accept_sequence;

/// Between two tries with one board.
const RETRY_INTERVAL: Span = Span::millis(100);
/// How long one board is tried before the next; that both may then be at it does no harm, since an order has its
/// number.
const BOARD_TIMEOUT: Span = Span::millis(2_000);
/// How long a board that says nothing at all is tried.
const SILENT_BOARD_TIMEOUT: Span = Span::millis(500);
/// How long everybody is tried.
const TIMEOUT: Span = Span::millis(30_000);

/// What an operator asks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(
    clippy::large_enum_variant,
    reason = "there is no heap to box the large one in"
)]
pub enum Question {
    /// To have something agreed.
    Order(Operation),
    /// To found anew around one board; only that board is asked.
    Reform {
        /// Around which.
        board: BoardId,
        /// Voters that are off and of whose memory nothing is left: the operator vouches for it.
        lost: BoardSet,
    },
    /// A page of the cluster state; see [`gather`].
    Show {
        /// From here.
        from: Cursor,
    },
    /// What one board says of itself and its peers; only that board is asked.
    Peers {
        /// Which.
        board: BoardId,
    },
    /// Like [`Peers`](Self::Peers), after the board has ended the rejoin grace that it gives to another.
    EndGrace {
        /// The board that is asked.
        board: BoardId,
        /// The board that it waits for.
        absent: BoardId,
    },
}

/// What came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply<'a> {
    /// What became of an order.
    Outcome(RequestId, Outcome),
    /// A page of the cluster state: head and bytes.
    Page(PageHead, &'a [u8]),
    /// A board's status, and the echoes' bytes ([`crate::wire::message::read_echoes`]).
    Peers(Status, &'a [u8]),
    /// What a board sent beside the protocol ([`crate::service`]); no question waits for it.
    Parcel(BoardId, &'a [u8]),
}

/// There is no answer, and nobody is asked any more. An order may still have been carried out, or be: look before it is
/// given again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unanswered;

/// The session with one board.
#[derive(Clone, Debug, Hash)]
struct Session {
    /// The life that returned this tool's challenge; zero: none yet.
    incarnation: Incarnation,
    key: IncarnationKey,
    highest_sequence: u64,
    window: u64,
    /// This tool's challenge; zero: none is out.
    challenge: u64,
    /// The tool's last sequence number before its latest challenge was drawn.
    challenged_at: u64,
}

impl Session {
    const NEW: Self = Self {
        incarnation: Incarnation(0),
        key: IncarnationKey([0; 16]),
        highest_sequence: 0,
        window: 0,
        challenge: 0,
        challenged_at: 0,
    };

    /// Returns true if an authentic Hello returns this tool's challenge. Its incarnation is then the board's.
    fn take_proof(&mut self, hello: &Hello, view: &View<'_>, key: IncarnationKey) -> bool {
        if hello.answer == 0 || hello.answer != self.challenge {
            return false;
        }
        self.challenge = 0;
        // A life that is known keeps its window, or what it has said could be replayed.
        if self.incarnation != view.incarnation {
            (self.incarnation, self.key) = (view.incarnation, key);
            (self.highest_sequence, self.window) = (view.sequence, u64::MAX);
        }
        true
    }
}

/// The contents of an authentic frame from a board.
pub(crate) struct Accepted<'a> {
    pub board: BoardId,
    /// The sender's incarnation, if the frame is fresh.
    pub peer: Option<Peer>,
    pub message: Message<'a>,
}

/// A question that waits for its answer.
#[derive(Clone, Debug, Hash)]
struct PendingRequest {
    question: Question,
    id: RequestId,
    since: Micros,
    turn_since: Micros,
    sent_at: Option<Micros>,
    /// Whether the board whose turn it is has said anything in it.
    heard: bool,
    /// Who was asked.
    asked: BoardSet,
    /// Who of them has said that it gave the order up before anybody had it.
    gave_up: BoardSet,
}

impl PendingRequest {
    /// Whether an answer is the last word. One board that gave an order up does not speak for another that was given
    /// it, too.
    fn is_final(&mut self, board: BoardId, outcome: &Outcome) -> bool {
        if let Outcome::Refused {
            why: Denied::Busy | Denied::NoLeader,
        } = outcome
        {
            self.gave_up.set(board, true);
            return self.asked == self.gave_up;
        }
        true
    }
}

/// An operator's tool.
#[derive(Clone, Hash)]
pub struct Client<A> {
    auth: A,
    cluster: u32,
    number: u8,
    incarnation: Incarnation,
    own_key: IncarnationKey,
    sequence: u64,
    random: Random,
    operator: u64,
    requests: u64,
    boards: BoardSet,
    turn: BoardId,
    sessions: [Session; BOARDS_MAX],
    pending: Option<PendingRequest>,
    other_version: Option<(BoardId, u8)>,
}

impl<A: Authenticator> Client<A> {
    /// A tool for the cluster with this tag and key, whose boards are `boards`. `entropy` is random and different at
    /// every start of a tool.
    #[must_use]
    pub fn new(mut auth: A, key: &[u8; 32], cluster: u32, boards: BoardSet, entropy: u64) -> Self {
        auth.set_key(key);
        let mut random = Random(entropy);
        let number = FIRST_OPERATOR + random.below(u64::from(u8::MAX - FIRST_OPERATOR)) as u8;
        let incarnation = Incarnation(random.nonzero());
        let own_key = auth.life(number, incarnation);
        let operator = random.nonzero();
        let mut client = Self {
            auth,
            cluster,
            number,
            incarnation,
            own_key,
            sequence: 0,
            random,
            operator,
            requests: 0,
            boards,
            turn: BoardId(BOARDS_MAX as u8 - 1),
            sessions: [const { Session::NEW }; BOARDS_MAX],
            pending: None,
            other_version: None,
        };
        client.turn = client.next_board();
        client
    }

    /// Another client of the same tool, so that boards keep one session for both. It has its own requests, and needs
    /// its own socket: a board sends an immediate reply to the endpoint that the frame came from, and a deferred one
    /// to the tool's latest. Whatever either sends must go through [`Client::with_sequence`], or boards drop it as a
    /// replay.
    #[must_use]
    pub fn sibling(&self, entropy: u64) -> Self
    where
        A: Clone,
    {
        let mut random = Random(entropy);
        Self {
            auth: self.auth.clone(),
            operator: random.nonzero(),
            random,
            requests: 0,
            sessions: [const { Session::NEW }; BOARDS_MAX],
            pending: None,
            other_version: None,
            ..*self
        }
    }

    /// Numbers the frames that `act` sends from `shared`, the last sequence number that any sibling has used.
    pub fn with_sequence<T>(&mut self, shared: &mut u64, act: impl FnOnce(&mut Self) -> T) -> T {
        self.sequence = self.sequence.max(*shared);
        let result = act(self);
        *shared = self.sequence;
        result
    }

    /// Who this tool is in its frames.
    pub(crate) fn identity(&self) -> (Party, Incarnation) {
        (Party::Operator(self.number), self.incarnation)
    }

    /// The last sequence number before the latest challenge to `board` was drawn.
    pub(crate) fn challenged_at(&self, board: BoardId) -> u64 {
        let session = self.sessions.get(board.at());
        session.map_or(0, |it| it.challenged_at)
    }

    /// How many boards have proved that they live and have this tool's key.
    #[must_use]
    pub fn session_count(&self) -> usize {
        let sessions = self.sessions.iter();
        sessions
            .filter(|session| session.incarnation.0 != 0)
            .count()
    }

    /// Whether a question waits for its answer.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.pending.is_some()
    }

    /// Which board is asked now.
    #[must_use]
    pub fn asked(&self) -> BoardId {
        self.turn
    }

    /// Asks. A question that still waits is dropped. Returns its number, under which an order is remembered.
    pub fn ask(
        &mut self,
        now: Micros,
        question: Question,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> RequestId {
        self.requests += 1;
        let id = RequestId {
            operator: self.operator,
            request: self.requests,
        };
        match question {
            Question::Reform { board, .. }
            | Question::Peers { board }
            | Question::EndGrace { board, .. } => self.turn = board,
            Question::Order(_) | Question::Show { .. } => {}
        }
        self.pending = Some(PendingRequest {
            question,
            id: id.clone(),
            since: now,
            turn_since: now,
            sent_at: None,
            heard: false,
            asked: BoardSet(0),
            gave_up: BoardSet(0),
        });
        self.transmit(now, send);
        id
    }

    /// Sends bytes beside the protocol to a board. Whether they were sent: where there is no session with it yet, one
    /// is asked for instead, and the caller tries again. A board that no longer knows this tool drops them, and asks
    /// for a new session.
    pub fn send_service_message(
        &mut self,
        board: BoardId,
        bytes: &[u8],
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> bool {
        let met = self.sessions.get(board.at());
        if met.is_none_or(|session| session.incarnation.0 == 0) {
            self.send_hello(board, 0, send);
            return false;
        }
        self.send(board, &Message::Parcel(bytes), send);
        true
    }

    /// When [`Client::tick`] is due, if a question waits.
    #[must_use]
    pub fn deadline(&self) -> Option<Micros> {
        let sent_at = self.pending.as_ref()?.sent_at;
        Some(sent_at.map_or(Micros(0), |sent_at| sent_at.after(RETRY_INTERVAL)))
    }

    /// Time has passed: asks again, or the next board.
    ///
    /// # Errors
    /// [`Unanswered`] when it is given up.
    pub fn tick(
        &mut self,
        now: Micros,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> Result<(), Unanswered> {
        let Some(waiting) = &mut self.pending else {
            return Ok(());
        };
        if now.since(waiting.since) > TIMEOUT {
            self.pending = None;
            return Err(Unanswered);
        }
        let timeout = if waiting.heard {
            BOARD_TIMEOUT
        } else {
            SILENT_BOARD_TIMEOUT
        };
        let anybody = !matches!(
            waiting.question,
            Question::Reform { .. } | Question::Peers { .. } | Question::EndGrace { .. }
        );
        if anybody && now.since(waiting.turn_since) > timeout {
            self.ask_next(now);
        }
        let sent_at = self.pending.as_ref().and_then(|waiting| waiting.sent_at);
        if sent_at.is_none_or(|sent_at| now.since(sent_at) >= RETRY_INTERVAL) {
            self.transmit(now, send);
        }
        Ok(())
    }

    /// A datagram came. What is not an authentic, fresh answer to the question is dropped.
    pub fn receive<'a>(
        &mut self,
        now: Micros,
        datagram: &'a [u8],
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> Option<Reply<'a>> {
        let Accepted { board, message, .. } = self.accept(datagram, send)?;
        self.on_message(now, board, message, send)
    }

    /// A board that has answered in another protocol version, and that version.
    #[must_use]
    pub fn other_version(&self) -> Option<(BoardId, u8)> {
        self.other_version
    }

    #[cold]
    fn note_other_version(&mut self, version: u8, datagram: &[u8]) {
        if let Ok(view) = frame::view_of_version(version, datagram, self.cluster)
            && let Party::Board(board) = view.sender
            && self.auth.check(
                &self.auth.life(board.0, view.incarnation),
                view.covered,
                view.tag,
            )
        {
            self.other_version = Some((board, version));
        }
    }

    /// Returns the message of an authentic frame, if it is fresh or a Hello.
    pub(crate) fn accept<'a>(
        &mut self,
        datagram: &'a [u8],
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> Option<Accepted<'a>> {
        let view = match frame::view(datagram, self.cluster) {
            Err(Refusal::Version(version)) => {
                self.note_other_version(version, datagram);
                return None;
            }
            view => view.ok()?,
        };
        let Party::Board(board) = view.sender else {
            return None;
        };
        if view.recipient != Recipient::One(Party::Operator(self.number)) {
            return None;
        }
        let known = self.sessions.get(board.at())?;
        let life = if known.incarnation == view.incarnation {
            known.key
        } else {
            self.auth.life(board.0, view.incarnation)
        };
        if !self.auth.check(&life, view.covered, view.tag) {
            return None;
        }
        let message = Message::get(view.kind, view.body).ok()?;
        let session = self.sessions.get_mut(board.at())?;
        let is_fresh = if let Message::Hello(hello) = &message {
            session.take_proof(hello, &view, life)
        } else if session.incarnation != view.incarnation {
            // A new life that knows this tool does not greet it again, though its proof may have been lost.
            self.send_hello(board, 0, send);
            return None;
        } else {
            let (highest, window) = (&mut session.highest_sequence, &mut session.window);
            accept_sequence(highest, window, view.sequence).then_some(true)?
        };
        Some(Accepted {
            board,
            peer: is_fresh.then(|| Peer::of(&view)),
            message,
        })
    }

    /// Handles a message that [`accept`](Self::accept) has returned.
    pub(crate) fn on_message<'a>(
        &mut self,
        now: Micros,
        board: BoardId,
        message: Message<'a>,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) -> Option<Reply<'a>> {
        match message {
            Message::Hello(hello) => {
                self.on_hello(now, board, &hello, send);
                return None;
            }
            Message::Parcel(bytes) => return Some(Reply::Parcel(board, bytes)),
            _ => {}
        }
        let waiting = self.pending.as_mut()?;
        waiting.heard |= board == self.turn;
        if let Message::Answer(answer) = &message
            && answer.id == waiting.id
            && !waiting.is_final(board, &answer.outcome)
        {
            if board == self.turn {
                self.ask_next(now);
            }
            return None;
        }
        let reply = match (message, &waiting.question) {
            (Message::Answer(answer), Question::Order(_) | Question::Reform { .. })
                if answer.id == waiting.id =>
            {
                Reply::Outcome(answer.id, answer.outcome)
            }
            (Message::Shown(head, page), Question::Show { from }) if head.from == *from => {
                Reply::Page(head, page)
            }
            (
                Message::Peers(status, echoes),
                Question::Peers { board: asked } | Question::EndGrace { board: asked, .. },
            ) if *asked == board => Reply::Peers(status, echoes),
            _ => return None,
        };
        self.pending = None;
        Some(reply)
    }

    fn on_hello(
        &mut self,
        now: Micros,
        board: BoardId,
        hello: &Hello,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) {
        if let Some(waiting) = self.pending.as_mut().filter(|_| board == self.turn) {
            waiting.heard = true;
        }
        if hello.challenge != 0 {
            // The board does not know this tool, or not any more.
            self.send_hello(board, hello.challenge, send);
        } else if board == self.turn {
            self.transmit(now, send);
        }
    }

    /// It is the next board's turn.
    fn ask_next(&mut self, now: Micros) {
        self.turn = self.next_board();
        if let Some(waiting) = &mut self.pending {
            (waiting.turn_since, waiting.heard, waiting.sent_at) = (now, false, None);
        }
    }

    /// Sends the question to the board whose turn it is, or what has to come before.
    pub(crate) fn transmit(&mut self, now: Micros, send: &mut dyn FnMut(BoardId, &[u8])) {
        let Some(waiting) = &mut self.pending else {
            return;
        };
        waiting.sent_at = Some(now);
        let board = self.turn;
        let met = self.sessions.get(board.at());
        if met.is_none_or(|session| session.incarnation.0 == 0) {
            return self.send_hello(board, 0, send);
        }
        waiting.asked.set(board, true);
        let id = waiting.id.clone();
        let request = match &waiting.question {
            Question::Order(operation) => Request::Order {
                id,
                operation: operation.clone(),
            },
            Question::Reform { lost, .. } => Request::Reform { id, lost: *lost },
            Question::Show { from } => Request::Show { from: *from },
            Question::Peers { .. } => Request::ShowPeers {},
            Question::EndGrace { absent, .. } => Request::EndGrace { board: *absent },
        };
        self.send(board, &Message::Request(request), send);
    }

    /// Returns a board's challenge, if there is one, and asks it to return this tool's.
    pub(crate) fn send_hello(
        &mut self,
        board: BoardId,
        answer: u64,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) {
        let fresh = self.random.nonzero();
        let Some(session) = self.sessions.get_mut(board.at()) else {
            return;
        };
        if session.challenge == 0 {
            (session.challenge, session.challenged_at) = (fresh, self.sequence);
        }
        let hello = Hello {
            challenge: session.challenge,
            answer,
        };
        self.send(board, &Message::Hello(hello), send);
    }

    pub(crate) fn send(
        &mut self,
        board: BoardId,
        message: &Message<'_>,
        send: &mut dyn FnMut(BoardId, &[u8]),
    ) {
        let mut buffer = [0; MAX_FRAME];
        let mut body = Writer::new(&mut buffer[HEADER..MAX_FRAME - TAG]);
        if message.put(&mut body).is_err() {
            debug_assert!(false, "a message outgrew its frame");
            return;
        }
        let used = body.used();
        self.sequence += 1;
        let envelope = Envelope {
            cluster: self.cluster,
            kind: message.kind(),
            sender: Party::Operator(self.number),
            recipient: Recipient::One(Party::Board(board)),
            incarnation: self.incarnation,
            sequence: self.sequence,
        };
        let (auth, life) = (&self.auth, &self.own_key);
        let length = frame::seal(&mut buffer, used, &envelope, |covered| {
            auth.tag(life, covered)
        });
        send(board, &buffer[..length]);
    }

    /// The board after the one whose turn it is, of those that have not given the order up.
    fn next_board(&self) -> BoardId {
        let waiting = self.pending.as_ref();
        let gave_up = waiting.map_or(BoardSet(0), |waiting| waiting.gave_up);
        let after = (1..=BOARDS_MAX).map(|step| (self.turn.at() + step) % BOARDS_MAX);
        // BOARDS_MAX is 64.
        let mut boards = after.map(|at| BoardId(at as u8));
        boards
            .find(|board| self.boards.has(*board) && !gave_up.has(*board))
            .unwrap_or(self.turn)
    }
}

/// Puts a page that was shown into `state`. Returns what to ask for next, or nothing when the cluster state is whole.
/// It begins anew when the board's cluster state has moved on between two pages, or the board has changed.
pub fn gather<const B: usize, const G: usize, const D: usize>(
    state: &mut ClusterState<B, G, D>,
    head: &PageHead,
    page: &[u8],
) -> Option<Cursor> {
    let begins = head.from == Cursor::START;
    if begins {
        state.clear();
    }
    // The first item says at which index the pages were written.
    let read = state.read_page(page).is_ok() && state.index == head.index;
    if !read || head.next <= head.from {
        return Some(Cursor::START);
    }
    (head.next != Cursor::END).then_some(head.next)
}
