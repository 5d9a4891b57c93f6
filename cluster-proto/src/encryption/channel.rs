//! Encryption around a tool's [`Client`].

use super::frames::{is_sealed, is_secret};
use super::handshakes::Handshakes;
use super::keyring::Keyring;
use super::peer::{Seed, Support};
use super::streams::StreamFrame;
use crate::bulk::frame::{Addressee, Body, StreamKey};
use crate::client::{Accepted, Client, Reply};
use crate::ids::{BoardId, BoardSet, Micros, Span};
use crate::limits::{BOARDS, MAX_FRAME};
use crate::wire::auth::{Authenticator, FrameKey};
use crate::wire::frame::{Party, Recipient};
use crate::wire::message::{Handshake, Message};

/// How long a board may leave frames with secrets unanswered before it is greeted again. It may have rebooted into
/// another release.
const GREET_AFTER: Span = Span::millis(200);

/// Sends a datagram to a board.
pub type SendToBoard<'a> = dyn FnMut(BoardId, &[u8]) + 'a;

/// A tool's sessions with the boards. A client and its [siblings](Client::sibling) share one, and everything that they
/// send or receive goes through it.
pub struct Channel {
    keyring: Keyring,
    handshakes: Handshakes,
    cluster: u32,
    /// The last sequence number that any sibling has used.
    sequence: u64,
    /// For each board, that number when its incarnation was proved.
    proved_at: [u64; BOARDS],
    /// For each board, since when a frame with secrets has been without an answer.
    unanswered_since: [Option<Micros>; BOARDS],
}

impl Channel {
    /// Creates the channel for a `client` that has sent nothing yet. `is_required` is the `encrypt` setting.
    #[must_use]
    pub fn new<A: Authenticator>(
        client: &Client<A>,
        key: &FrameKey,
        seed: Seed,
        is_required: bool,
    ) -> Self {
        let (keyring, mut handshakes) = (Keyring::new(), Handshakes::new());
        let (own, keys) = (client.identity(), [Some(*key), None]);
        let support = handshakes.reset(&keyring, own, keys, Some(seed), is_required);
        Self {
            keyring,
            handshakes,
            cluster: key.cluster,
            sequence: support.first_sequence(),
            proved_at: [0; _],
            unanswered_since: [None; _],
        }
    }

    /// The keys, for [`Plaintext::read`](super::Plaintext::read).
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Whether a message to `board` would leave now: it has answered, and any handshake that it needs is complete.
    #[must_use]
    pub fn is_ready(&self, board: BoardId) -> bool {
        self.keyring.is_ready(board)
    }

    /// Lets `act` call the client, and encrypts what that sends. A frame for a board that [is not
    /// ready](Self::is_ready) is dropped, and makes the handshake go on.
    pub fn drive<A: Authenticator, T>(
        &mut self,
        client: &mut Client<A>,
        now: Micros,
        send: &mut SendToBoard<'_>,
        act: impl FnOnce(&mut Client<A>, &mut SendToBoard<'_>) -> T,
    ) -> T {
        let (keyring, mut addressed) = (&self.keyring, BoardSet(0));
        let result = client.with_sequence(&mut self.sequence, |client| {
            act(client, &mut |board, frame| {
                let to = Recipient::One(Party::Board(board));
                if let Some(prepared) = keyring.prepare(to, frame, &mut None) {
                    send(board, prepared);
                }
                if is_secret(frame) {
                    addressed.set(board, true);
                }
            })
        });
        client.with_sequence(&mut self.sequence, |client| {
            for board in addressed.iter().filter(|board| board.at() < BOARDS) {
                let since = self.unanswered_since[board.at()].get_or_insert(now);
                if now.since(*since) >= GREET_AFTER {
                    *since = now;
                    client.send_hello(board, 0, send);
                }
                let send = &mut handshake_sender(client, send);
                self.handshakes.poll(now, keyring, board.at(), send);
                finish_steps(&mut self.handshakes, now, keyring, send);
            }
        });
        result
    }

    /// Like [`Client::receive`]. `buffer` takes the decrypted frame.
    pub fn receive<'a, A: Authenticator>(
        &mut self,
        client: &mut Client<A>,
        now: Micros,
        datagram: &'a [u8],
        buffer: &'a mut [u8; MAX_FRAME],
        send: &mut SendToBoard<'_>,
    ) -> Option<Reply<'a>> {
        let frame = match is_sealed(datagram) {
            true => self.keyring.open_frame(datagram, buffer)?,
            false => datagram,
        };
        let accept =
            |client: &mut Client<A>, send: &mut SendToBoard<'_>| client.accept(frame, send);
        let Accepted {
            board,
            peer,
            message,
        } = self.drive(client, now, send, accept)?;
        let was_ready = self.is_ready(board);
        let handshake = match &message {
            Message::Handshake(handshake) => Some(handshake),
            _ => None,
        };
        let is_proof = matches!(message, Message::Hello(_));
        let peer = peer.filter(|peer| {
            self.keyring.knows(peer) || is_proof && self.takes_incarnation(client, board, send)
        });
        if let Some(peer) = peer {
            if let Some(since) = self.unanswered_since.get_mut(board.at()) {
                *since = None;
            }
            client.with_sequence(&mut self.sequence, |client| {
                let (keyring, sender) = (&self.keyring, (peer, ([0; _], 0), self.cluster));
                let send = &mut handshake_sender(client, send);
                self.handshakes
                    .on_frame(now, keyring, sender, handshake, send);
                finish_steps(&mut self.handshakes, now, keyring, send);
            });
        }
        let has_become_ready = handshake.is_some() && !was_ready && self.is_ready(board);
        self.drive(client, now, send, |client, send| {
            if has_become_ready && client.asked() == board {
                client.transmit(now, send);
            }
            client.on_message(now, board, message, send)
        })
    }

    /// Whether a client's proof that a board has another incarnation counts for all siblings. An idle one may have read
    /// an old answer, and then asks again.
    fn takes_incarnation<A: Authenticator>(
        &mut self,
        client: &mut Client<A>,
        board: BoardId,
        send: &mut SendToBoard<'_>,
    ) -> bool {
        let Some(proved_at) = self.proved_at.get_mut(board.at()) else {
            return false;
        };
        let is_newer = client.challenged_at(board) >= *proved_at;
        match is_newer {
            true => *proved_at = self.sequence,
            false => client.with_sequence(&mut self.sequence, |it| it.send_hello(board, 0, send)),
        }
        is_newer
    }

    /// Like [`Keyring::prepare_stream`], for a stream to `board`. With `is_always_secret` the frame is encrypted
    /// whatever the `encrypt` settings are, if the board can do that.
    #[must_use]
    pub fn prepare_stream<'a>(
        &self,
        board: BoardId,
        is_always_secret: bool,
        key: &'a StreamKey,
        body: &'a Body<'a>,
    ) -> Option<StreamFrame<'a>> {
        let least = match is_always_secret {
            true => Support::Messages,
            false => Support::Streams,
        };
        self.keyring
            .prepare_for(Addressee::Board(board), least, key, body)
    }
}

fn handshake_sender<A: Authenticator>(
    client: &mut Client<A>,
    send: &mut SendToBoard<'_>,
) -> impl FnMut(Party, Handshake) {
    move |to, message| {
        if let Party::Board(board) = to {
            client.send(board, &Message::Handshake(message), send);
        }
    }
}

/// A tool has no heartbeat to wait for.
fn finish_steps(
    handshakes: &mut Handshakes,
    now: Micros,
    keyring: &Keyring,
    send: &mut dyn FnMut(Party, Handshake),
) {
    while handshakes.is_busy() {
        handshakes.step(now, keyring, send);
    }
}
