//! Connects the sender or receiver of a bulk stream to the client's socket.

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamKey};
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
    result: Result<()>,
}

impl<'a> FrameWriter<'a> {
    pub fn new(client: &'a mut Client, board: BoardId) -> Self {
        Self {
            client,
            board,
            result: Ok(()),
        }
    }

    pub fn send(&mut self, key: &StreamKey, body: &Body<'_>) {
        if self.result.is_ok() {
            let mut frame = [0; MAX_FRAME];
            let length = key.write(body, &mut frame);
            self.result = self.client.send_bulk(self.board, &frame[..length]);
        }
    }

    pub fn finish(self) -> Result<()> {
        self.result
    }
}
