//! A client's way to its socket: the protocol's frames and those of streams, encrypted as far as the board can.

use std::io;
use std::net::SocketAddrV4;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use cluster_proto::bulk::frame::{self as stream, Body, StreamKey};
use cluster_proto::encryption::{Channel, Plaintext, SendToBoard, Support};
use cluster_proto::ids::{BoardId, Era, Micros};
use cluster_proto::wire::auth::ClusterKey;
use hearth_common::wire::{BULK_PORT, Wire};

use super::Protocol;
use super::other_version::translate_outgoing;
use crate::base::clock::Deadline;
use crate::{Client, Code, Error, Result};

/// Sends datagrams for the protocol, and keeps an I/O error, which the protocol's callback cannot return.
struct Out<'a> {
    wire: &'a mut dyn Wire,
    addresses: &'a [Option<SocketAddrV4>],
    broken: Option<io::Error>,
}

impl Out<'_> {
    fn send(&mut self, board: BoardId, bytes: &[u8]) {
        if let Some(Some(to)) = self.addresses.get(board.at()) {
            tracing::trace!(%to, bytes = bytes.len(), "sending");
            self.broken = self.wire.send(*to, bytes).err().or(self.broken.take());
        }
    }
}

pub(super) fn broken(error: &io::Error) -> Error {
    Code::Transport.error(format!("the connection to the boards has failed: {error}"))
}

/// See [`Client::answer_deadline`].
pub(super) struct AnswerDeadline {
    board: BoardId,
    until: Deadline,
    extension: Option<Deadline>,
}

impl AnswerDeadline {
    pub fn remaining(&self, client: &Client) -> Duration {
        let is_there = || {
            client
                .encryption_support(self.board)
                .is_some_and(Support::encrypts)
        };
        let extension = self.extension.as_ref().filter(|_| is_there());
        extension.unwrap_or(&self.until).remaining()
    }
}

impl Client {
    pub(super) fn channel(&self) -> MutexGuard<'_, Channel> {
        self.channel.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `act` with the time and a callback that sends datagrams, and returns any send error.
    pub(super) fn with_channel<T>(
        &mut self,
        act: impl FnOnce(&mut Channel, &mut Protocol<ClusterKey>, Micros, &mut SendToBoard<'_>) -> T,
    ) -> Result<T> {
        let now = self.now();
        let mut out = Out {
            wire: &mut *self.wire,
            addresses: &self.config.addresses,
            broken: None,
        };
        // The lock is held while sending, so that siblings' frames leave in order and stay in the replay window.
        let mut channel = self.channel.lock().unwrap_or_else(PoisonError::into_inner);
        // The channel's own frames, such as handshakes, do not pass through `drive`.
        let translator = self.translator;
        let send = &mut |board, bytes: &[u8]| {
            translate_outgoing(translator, bytes, |bytes| out.send(board, bytes));
        };
        let result = act(&mut channel, &mut self.protocol, now, send);
        out.broken.map_or(Ok(result), |error| Err(broken(&error)))
    }

    /// Calls into the protocol's state machine, and encrypts what that sends.
    pub(super) fn drive<T>(
        &mut self,
        act: impl FnOnce(&mut Protocol<ClusterKey>, Micros, &mut SendToBoard<'_>) -> T,
    ) -> Result<T> {
        let translator = self.translator;
        self.with_channel(|channel, protocol, now, send| {
            channel.drive(protocol, now, send, |protocol, send| {
                act(protocol, now, &mut |board, bytes| {
                    translate_outgoing(translator, bytes, |bytes| send(board, bytes));
                })
            })
        })
    }

    /// Begins or continues the handshake with a board. An empty message asks for nothing else.
    pub(super) fn begin_session(&mut self, board: BoardId) -> Result<()> {
        self.drive(|protocol, _, send| _ = protocol.send_service_message(board, &[], send))
    }

    /// The time for an exchange with a board: `timeout`, or twice that if a handshake has to come first and the board
    /// turns out to be there.
    pub(super) fn answer_deadline(&self, board: BoardId, timeout: Duration) -> AnswerDeadline {
        let is_ready = self.channel().is_ready(board);
        AnswerDeadline {
            board,
            until: self.deadline(timeout),
            extension: (!is_ready).then(|| self.deadline(2 * timeout)),
        }
    }

    /// What a board encrypts; `None` until it has answered this client or a sibling.
    pub fn encryption_support(&self, board: BoardId) -> Option<Support> {
        self.channel().keyring().support(board)
    }

    /// The boards that have answered a greeting, but cannot encrypt although this client has to.
    pub(super) fn boards_without_seed(&self) -> Vec<String> {
        let boards = (0..).map(BoardId).zip(&self.outline.boards);
        boards
            .filter(|(id, _)| self.encryption_support(*id) == Some(Support::LacksEntropy))
            .filter(|_| self.outline.encrypt)
            .map(|(_, board)| board.name.to_string())
            .collect()
    }

    /// Encodes a stream's frame and sends it to a board. Without a session it is dropped, and the handshake goes on
    /// instead. `is_always_secret` encrypts it even with `encrypt = false`.
    pub(crate) fn send_stream_frame(
        &mut self,
        board: BoardId,
        is_always_secret: bool,
        key: &StreamKey,
        body: &Body<'_>,
    ) -> Result<()> {
        let prepared = self
            .channel()
            .prepare_stream(board, is_always_secret, key, body);
        let mut buffer = [0; stream::MAX_FRAME];
        match prepared.map(|frame| frame.write(&mut buffer)) {
            Some(length) => self.send_bulk(board, &buffer[..length]),
            None => self.begin_session(board),
        }
    }

    /// Authenticates a stream's frame, and decrypts it into `plaintext` if it is encrypted.
    pub(crate) fn read_stream_frame<'a>(
        &self,
        key: &StreamKey,
        frame: &'a [u8],
        plaintext: &'a mut Plaintext,
    ) -> Option<Body<'a>> {
        plaintext.read(Some(self.channel().keyring()), key, frame)
    }

    /// Derives the key of a bulk stream between this client and a board.
    pub fn stream_key(&self, name: stream::StreamId) -> StreamKey {
        stream::StreamSecret::new(&self.key.key, self.key.cluster).stream(Era::BLANK, name)
    }

    /// Sends a frame of a bulk stream to a board.
    pub fn send_bulk(&mut self, board: BoardId, frame: &[u8]) -> Result<()> {
        let Some(Some(at)) = self.config.addresses.get(board.at()) else {
            return Ok(());
        };
        let to = SocketAddrV4::new(*at.ip(), BULK_PORT);
        self.wire.send(to, frame).map_err(|error| broken(&error))
    }

    /// Returns the next frame of a bulk stream, waiting up to `timeout`.
    pub fn receive_bulk(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>> {
        let until = self.deadline(timeout);
        while self.bulk.is_empty() {
            let left = until.remaining();
            self.poll(left)?;
            if left.is_zero() {
                break;
            }
        }
        Ok(self.bulk.pop_front())
    }
}
