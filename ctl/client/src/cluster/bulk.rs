//! The client's ends of a bulk stream: one sender and one receiver, which connect the protocol's to its socket.

use std::time::Duration;

use cluster_proto::bulk::frame::{Body, StreamId, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING, Receiver, Sender, Sent, Sink, Source};
use cluster_proto::encryption::Plaintext;
use cluster_proto::ids::{BoardId, Span};

use crate::{Client, Result};

/// The longest wait for a frame, and so between two checks for cancellation.
pub const MAX_WAIT: Span = Span::millis(20);

/// The buffer of one end of a stream.
pub type Ring = Vec<Chunk>;

pub fn new_ring() -> Ring {
    vec![Chunk::EMPTY; MAX_RING]
}

/// A stream to a board.
pub struct Outgoing {
    pub board: BoardId,
    pub sender: Sender<Ring>,
    key: StreamKey,
}

impl Outgoing {
    pub fn new(client: &Client, board: BoardId, stream: StreamId) -> Self {
        Self {
            board,
            sender: Sender::new(new_ring(), client.now()),
            key: client.stream_key(stream),
        }
    }

    /// Sends a batch of frames. The inner error is that of `source`.
    pub fn send<S: Source>(
        &mut self,
        client: &mut Client,
        source: &mut S,
    ) -> Result<Result<Sent, S::Error>> {
        let now = client.now();
        let mut writer = FrameWriter::new(client, self.board);
        let sent = self.sender.poll(now, source, &mut |body: &Body<'_>| {
            writer.send(&self.key, body)
        });
        writer.finish().map(|()| sent)
    }

    /// How long it may wait for an ack before it has to send again.
    pub fn idle_time(&self, client: &Client) -> Span {
        self.sender.deadline().since(client.now()).min(MAX_WAIT)
    }

    /// Passes one frame to the stream that it belongs to. Returns false if none has arrived within `wait`.
    pub fn receive<'a>(
        client: &mut Client,
        streams: impl IntoIterator<Item = &'a mut Self>,
        wait: Span,
    ) -> Result<bool> {
        let Some(frame) = client.receive_bulk(Duration::from_micros(wait.0))? else {
            return Ok(false);
        };
        for stream in streams {
            if let Some(body) = stream.key.read(&frame) {
                stream.sender.on_frame(client.now(), &body);
            }
        }
        Ok(true)
    }
}

/// A stream from a board.
pub struct Incoming {
    pub board: BoardId,
    pub receiver: Receiver<Ring>,
    key: StreamKey,
    plaintext: Plaintext,
}

/// What a wait for a frame has brought.
#[derive(Clone, Copy, PartialEq)]
pub enum Arrival {
    Nothing,
    /// A frame of another stream, or one that is not authentic.
    Stray,
    Frame,
}

impl Incoming {
    pub fn new(client: &Client, board: BoardId, stream: StreamId) -> Self {
        Self {
            board,
            receiver: Receiver::new(new_ring(), client.now()),
            key: client.stream_key(stream),
            plaintext: Plaintext::new(),
        }
    }

    /// Waits for one frame, and passes what is in order by then to `sink`. The inner error is that of `sink`.
    pub fn receive<S: Sink>(
        &mut self,
        client: &mut Client,
        sink: &mut S,
        wait: Span,
    ) -> Result<Result<Arrival, S::Error>> {
        let Some(frame) = client.receive_bulk(Duration::from_micros(wait.0))? else {
            return Ok(Ok(Arrival::Nothing));
        };
        let Some(body) = client.read_stream_frame(&self.key, &frame, &mut self.plaintext) else {
            return Ok(Ok(Arrival::Stray));
        };
        Ok(self
            .receiver
            .on_frame(client.now(), &body, sink)
            .map(|()| Arrival::Frame))
    }

    /// Sends an ack if one is due.
    pub fn ack(&mut self, client: &mut Client) -> Result<()> {
        let now = client.now();
        let mut writer = FrameWriter::new(client, self.board);
        self.receiver
            .poll(now, &mut |body: &Body<'_>| writer.send(&self.key, body));
        writer.finish()
    }
}

/// Sends a batch of frames to one board. A stream's transport cannot fail, so the first error is kept for the end.
pub struct FrameWriter<'a> {
    client: &'a mut Client,
    board: BoardId,
    is_always_secret: bool,
    result: Result<()>,
}

impl<'a> FrameWriter<'a> {
    pub fn new(client: &'a mut Client, board: BoardId) -> Self {
        Self {
            client,
            board,
            is_always_secret: false,
            result: Ok(()),
        }
    }

    /// Encrypts the frames even with `encrypt = false`.
    pub fn always_secret(self) -> Self {
        Self {
            is_always_secret: true,
            ..self
        }
    }

    pub fn send(&mut self, key: &StreamKey, body: &Body<'_>) {
        if self.result.is_ok() {
            self.result =
                self.client
                    .send_stream_frame(self.board, self.is_always_secret, key, body);
        }
    }

    pub fn finish(self) -> Result<()> {
        self.result
    }
}
