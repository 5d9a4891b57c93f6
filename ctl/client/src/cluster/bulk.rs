//! Connects the sender or receiver of a bulk stream to the client's socket.

use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING};
use cluster_proto::ids::BoardId;

use crate::{Client, Result};

/// The buffer of one end of a stream.
pub type Ring = Vec<Chunk>;

pub fn new_ring() -> Ring {
    vec![Chunk::EMPTY; MAX_RING]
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

    /// Encrypts the frames even without `encrypt = true`.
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
