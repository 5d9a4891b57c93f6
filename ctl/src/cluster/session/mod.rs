//! A conversation with a cluster: questions to its boards, and their answers. [`look`] works out from them how the
//! cluster is.

mod look;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use cluster_proto::bulk::{MAX_RING, frame as stream};
use cluster_proto::client::{Client, Question, Reply};
use cluster_proto::ids::{BoardId, BoardSet, Era, GuestId, Micros};
use cluster_proto::node::FrameKey;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::progress::Progress;
use cluster_proto::state::types::{DeviceSpec, Operation, Outcome};
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey};
use cluster_proto::wire::codec::{Reader, Wire as _, Writer};
use cluster_proto::wire::frame::MAX_BODY;
use cluster_proto::wire::message::{PageHead, read_echoes};
use cluster_proto::wire::note::read_notes;
use hearth_common::report::Failure;
use hearth_common::wire::{BULK_PORT, Wire};
use hearth_pack::{Outline, secret};
use lab_clock::Instant;

use super::known::ClusterConfig;
pub use look::{BoardReport, ClusterView};

/// How long a board is waited for that may be off.
const PEERS_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a board is waited for that is to tell something of a guest.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// How long an order or a question to anybody is waited for.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Frames of bulk streams that wait, at most.
const MAX_BULK: usize = 2 * MAX_RING;
/// The longest sleep between two looks at what is due.
const STEP: Duration = Duration::from_millis(50);

/// An answer, kept.
enum Response {
    Outcome(Outcome),
    Page(PageHead, Vec<u8>),
    Peers(BoardReport),
}

/// A conversation with the boards of one cluster.
pub struct Session {
    /// The cluster's description.
    pub outline: Outline,
    /// In which lab its boards are; nothing for those on this machine's network.
    pub lab: Option<String>,
    addresses: Vec<Option<SocketAddrV4>>,
    protocol: Client<ClusterKey>,
    wire: Box<dyn Wire>,
    begun: Instant,
    /// When boards are to be told the time of day.
    time_sync_at: Instant,
    service_messages: VecDeque<(BoardId, Vec<u8>)>,
    /// Frames of bulk streams.
    receive_bulk: VecDeque<Vec<u8>>,
    key: FrameKey,
}

/// Sends to boards, and keeps what the wire has to say about it.
struct Out<'a> {
    wire: &'a mut dyn Wire,
    addresses: &'a [Option<SocketAddrV4>],
    broken: Option<io::Error>,
}

impl Out<'_> {
    fn send(&mut self, board: BoardId, bytes: &[u8]) {
        if let Some(Some(to)) = self.addresses.get(board.at()) {
            self.broken = self.wire.send(*to, bytes).err().or(self.broken.take());
        }
    }
}

/// Does something with the client, which may send.
macro_rules! with_client {
    ($session:expr, |$client:ident, $now:ident, $send:ident| $body:expr) => {{
        let $now = $session.now();
        let mut out = Out {
            wire: &mut *$session.wire,
            addresses: &$session.addresses,
            broken: None,
        };
        let $client = &mut $session.protocol;
        let done = {
            let $send: &mut dyn FnMut(BoardId, &[u8]) = &mut |board, bytes| out.send(board, bytes);
            $body
        };
        match out.broken {
            Some(error) => Err(broken(&error)),
            None => Ok(done),
        }
    }};
}

fn broken(error: &io::Error) -> Failure {
    Failure::Trouble(format!("the way to the boards is broken: {error}"))
}

impl Session {
    /// Begins to speak with the boards under `key`.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(
        config: &ClusterConfig,
        key: &[u8; 32],
        lab: Option<String>,
        wire: Box<dyn Wire>,
    ) -> Result<Self, String> {
        let mut boards = BoardSet(0);
        for (at, address) in config.addresses.iter().enumerate() {
            // A description has at most 16.
            boards.set(BoardId(at as u8), address.is_some());
        }
        let entropy = secret::random_number()?;
        let key = FrameKey::new(*key, config.outline.cluster.as_str());
        let client = Client::new(ClusterKey::BLANK, &key.key, key.cluster, boards, entropy);
        Ok(Self {
            outline: config.outline.clone(),
            lab,
            addresses: config.addresses.clone(),
            protocol: client,
            wire,
            begun: Instant::now(),
            time_sync_at: Instant::now(),
            service_messages: VecDeque::new(),
            receive_bulk: VecDeque::new(),
            key,
        })
    }

    /// Now, on this conversation's clock.
    pub fn now(&self) -> Micros {
        // 584,000 years fit.
        Micros(self.begun.elapsed().as_micros() as u64)
    }

    /// The name of a board.
    pub fn board_name(&self, board: BoardId) -> String {
        let config = self.outline.boards.get(board.at());
        config.map_or_else(|| format!("board {board}"), |board| board.name.to_string())
    }

    /// The board called `name`.
    ///
    /// # Errors
    /// There is none.
    pub fn board(&self, name: &str) -> Result<BoardId, Failure> {
        let found = self.outline.find(name);
        found.ok_or_else(|| Failure::Trouble(self.outline.no_board(name)))
    }

    /// How many boards and witnesses prove soon that they have this conversation's key.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn answering(&mut self) -> Result<usize, Failure> {
        let until = Instant::now() + PEERS_TIMEOUT;
        let all = self.addresses.iter().flatten().count();
        while self.protocol.session_count() < all && Instant::now() < until {
            for at in 0..self.addresses.len() {
                // A description has at most 16. Whom it has not met is greeted.
                let board = BoardId(at as u8);
                with_client!(self, |client, _now, send| client.send_service_message(
                    board,
                    &[],
                    send
                ))?;
            }
            let again = Instant::now() + STEP;
            while self.protocol.session_count() < all && Instant::now() < again {
                self.poll(STEP)?;
            }
        }
        Ok(self.protocol.session_count())
    }

    /// Takes in what comes, for at most `patience`; the answer to what was asked, if it came.
    fn poll(&mut self, timeout: Duration) -> Result<Option<Response>, Failure> {
        let received = self.wire.receive(timeout).map_err(|error| broken(&error))?;
        let Some((from, datagram)) = received else {
            return Ok(None);
        };
        if from.port() == BULK_PORT {
            // What finds no room is lost, as frames are: a window of them has some.
            if self.receive_bulk.len() < MAX_BULK {
                self.receive_bulk.push_back(datagram);
            }
            return Ok(None);
        }
        let reply = with_client!(self, |client, now, send| client
            .receive(now, &datagram, send))?;
        Ok(match reply {
            None => None,
            Some(Reply::Outcome(_, outcome)) => Some(Response::Outcome(outcome)),
            Some(Reply::Page(head, page)) => Some(Response::Page(head, page.to_vec())),
            Some(Reply::Peers(status, echoes)) => Some(Response::Peers(BoardReport {
                status,
                echoes: read_echoes(echoes).collect(),
                notes: read_notes(echoes).collect(),
            })),
            Some(Reply::Parcel(board, bytes)) => {
                self.service_messages.push_back((board, bytes.to_vec()));
                None
            }
        })
    }

    /// Asks, and waits for the answer; nothing if none comes within `patience`.
    fn ask(&mut self, question: Question, timeout: Duration) -> Result<Option<Response>, Failure> {
        let until = Instant::now() + timeout;
        with_client!(self, |client, now, send| client.ask(now, question, send))?;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            if let Some(got) = self.poll(left.min(STEP))? {
                return Ok(Some(got));
            }
            let ticked = with_client!(self, |client, now, send| client.tick(now, send))?;
            if ticked.is_err() {
                return Ok(None);
            }
        }
    }

    /// What one board says of itself and of the others; nothing if it does not answer.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn peers(&mut self, board: BoardId) -> Result<Option<BoardReport>, Failure> {
        if self.addresses.get(board.at()).copied().flatten().is_none() {
            return Ok(None);
        }
        match self.ask(Question::Peers { board }, PEERS_TIMEOUT)? {
            Some(Response::Peers(report)) => Ok(Some(report)),
            _ => Ok(None),
        }
    }

    /// How the newest move of a guest goes of which that board is an end; nothing if it knows of none, or does not
    /// answer.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn migration_progress(
        &mut self,
        board: BoardId,
        guest: GuestId,
    ) -> Result<Option<Progress>, Failure> {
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

    /// What a guest has beyond its description in the cluster state, as that board would start it; nothing if it does
    /// not tell.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn device_spec(
        &mut self,
        board: BoardId,
        guest: GuestId,
    ) -> Result<Option<DeviceSpec>, Failure> {
        let reported = self.query(
            board,
            &ServiceMessage::AskGear { guest },
            |message| match message {
                ServiceMessage::Geared {
                    guest: of,
                    gear: device_spec,
                } if of == guest => Some(DeviceSpec::get(&mut Reader::new(device_spec)).ok()),
                _ => None,
            },
        );
        Ok(reported?.flatten())
    }

    /// Asks a board by a service message, again and again for a moment; what `answer` finds in what it sends.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn query<T>(
        &mut self,
        board: BoardId,
        question: &ServiceMessage<'_>,
        answer: impl Fn(ServiceMessage<'_>) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let until = Instant::now() + QUERY_TIMEOUT;
        while Instant::now() < until {
            self.send(board, question)?;
            let again = Instant::now() + STEP;
            while Instant::now() < again {
                let Some((from, bytes)) = self.receive(STEP)? else {
                    continue;
                };
                let message = ServiceMessage::get(&bytes).ok().filter(|_| from == board);
                if let Some(reported) = message.and_then(&answer) {
                    return Ok(Some(reported));
                }
            }
        }
        Ok(None)
    }

    /// Has something ordered, and says what became of it.
    ///
    /// # Errors
    /// Nobody answers; then nobody knows whether it was carried out.
    pub fn propose(&mut self, operation: Operation) -> Result<Outcome, Failure> {
        match self.ask(Question::Order(operation), TIMEOUT)? {
            Some(Response::Outcome(outcome)) => Ok(outcome),
            _ => Err(self.unanswered_order()),
        }
    }

    /// Has the cluster founded anew around a board.
    ///
    /// # Errors
    /// It does not answer; then nobody knows whether it was carried out.
    pub fn reform(&mut self, board: BoardId, lost: BoardSet) -> Result<Outcome, Failure> {
        match self.ask(Question::Reform { board, lost }, TIMEOUT)? {
            Some(Response::Outcome(outcome)) => Ok(outcome),
            _ => Err(self.unanswered_order()),
        }
    }

    /// Sends a service message, as soon as the board knows this tool; whether it does.
    ///
    /// # Errors
    /// The way there is broken, or the service message holds more than one may.
    pub fn send(&mut self, board: BoardId, message: &ServiceMessage<'_>) -> Result<bool, Failure> {
        let mut buffer = [0; MAX_BODY];
        let mut to = Writer::new(&mut buffer);
        if message.put(&mut to).is_err() {
            return Err(Failure::Trouble("a parcel outgrew its frame".into()));
        }
        let bytes = to.bytes();
        with_client!(self, |client, _now, send| client
            .send_service_message(board, bytes, send))
    }

    /// What a board sends beside the protocol, waited for up to `patience`.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<(BoardId, Vec<u8>)>, Failure> {
        if self.service_messages.is_empty() {
            self.poll(timeout)?;
        }
        Ok(self.service_messages.pop_front())
    }

    /// A service message that has come already.
    pub fn try_receive(&mut self) -> Option<(BoardId, Vec<u8>)> {
        self.service_messages.pop_front()
    }

    /// The key under which this conversation is.
    pub fn key(&self) -> &FrameKey {
        &self.key
    }

    /// The key of a guest's way to or from a file.
    pub fn stream_key(&self, name: stream::StreamId) -> stream::StreamKey {
        stream::StreamSecret::new(&self.key.key, self.key.cluster).stream(Era::BLANK, name)
    }

    /// Sends a frame of a bulk stream to a board.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn send_bulk(&mut self, board: BoardId, frame: &[u8]) -> Result<(), Failure> {
        let Some(Some(at)) = self.addresses.get(board.at()) else {
            return Ok(());
        };
        let to = SocketAddrV4::new(*at.ip(), BULK_PORT);
        self.wire.send(to, frame).map_err(|error| broken(&error))
    }

    /// The next frame of a bulk stream, waited for up to `patience`.
    ///
    /// # Errors
    /// The way to the boards is broken.
    pub fn receive_bulk(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, Failure> {
        let until = Instant::now() + timeout;
        while self.receive_bulk.is_empty() {
            let left = until.saturating_duration_since(Instant::now());
            self.poll(left)?;
            if left.is_zero() {
                break;
            }
        }
        Ok(self.receive_bulk.pop_front())
    }

    fn asked(&self) -> String {
        let named = self.outline.boards.iter().zip(&self.addresses);
        let asked = named.filter_map(|(board, at)| Some(format!("{} at {}", board.name, (*at)?)));
        asked.collect::<Vec<_>>().join(", ")
    }

    fn nobody_answers(&self) -> Failure {
        Failure::Trouble(format!(
            "nobody of cluster {} answers; asked: {}. Are the boards on (`hearth up` starts those of a lab), is this machine on their network, and were they packed with this key?",
            self.outline.cluster,
            self.asked()
        ))
    }

    fn unanswered_order(&self) -> Failure {
        Failure::Trouble(format!(
            "no answer came; asked: {}. It may have been carried out or not: `hearth events` shows it if it was; look before you order it again",
            self.asked()
        ))
    }
}
