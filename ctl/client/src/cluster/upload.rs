//! Uploads an image to a board.
//!
//! The client offers the image, and the board drives the transfer. It asks for a bulk stream, and for pieces while no
//! stream flows.

use std::path::Path;
use std::time::Duration;

use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::ids::{BoardId, Micros, Span};
use cluster_proto::service::image_stream::{ImageIo, ImageSender};
use cluster_proto::service::{ImageRefusal, PIECE, ServiceMessage, WINDOW, piece_range};
use cluster_proto::state::types::Digest;
use hearth_pack::content::Content;
use hearth_pack::{FoundImage, Size};

use crate::cluster::bulk::{FrameWriter, Ring, new_ring};
use crate::{Client, Code, Error, Result};

/// How often the offer is repeated, unless the board is asking for pieces. Its answer reports progress.
const OFFER_INTERVAL: Span = Span::millis(250);
/// How long the board may be silent.
const TIMEOUT: Span = Span::millis(10_000);
/// How long to wait for a board that is busy with another upload.
const BUSY_TIMEOUT: Span = Span::millis(120_000);

/// Uploads an image, and returns once `board` has verified its digest. The result is false if it had the image already.
pub fn upload(client: &mut Client, board: BoardId, found: &FoundImage) -> Result<bool> {
    let (path, now) = (found.path.as_path(), client.now());
    let content = found.open().map_err(|why| why.into_failure(path))?;
    let mut upload = Upload {
        client,
        board,
        digest: found.image.digest.0,
        length: found.image.length,
        file: ImageFile { content, path },
        stream: None,
        sent: 0,
        is_complete: false,
        started_at: now,
        heard_at: now,
        offer_at: now,
    };
    upload.run().map(|()| upload.sent > 0)
}

struct ImageFile<'a> {
    content: Content,
    path: &'a Path,
}

impl ImageFile<'_> {
    fn read(&mut self, offset: u32, buffer: &mut [u8]) -> Result<()> {
        self.content
            .read_at(buffer, offset.into())
            .map_err(|error| Error::file("read", self.path, error))
    }
}

struct StreamIo<'a, 'path> {
    file: &'a mut ImageFile<'path>,
    writer: FrameWriter<'a>,
}

impl ImageIo for StreamIo<'_, '_> {
    type Error = Error;

    fn read(&mut self, offset: u32, buffer: &mut [u8]) -> Result<()> {
        self.file.read(offset, buffer)
    }

    fn send(&mut self, key: &StreamKey, body: &Body<'_>) {
        self.writer.send(key, body);
    }
}

struct Upload<'a> {
    client: &'a mut Client,
    board: BoardId,
    digest: Digest,
    length: u32,
    file: ImageFile<'a>,
    stream: Option<ImageSender<Ring>>,
    /// The highest offset that has been sent, for the progress display.
    sent: u32,
    is_complete: bool,
    started_at: Micros,
    heard_at: Micros,
    /// When to send the next offer.
    offer_at: Micros,
}

impl Upload<'_> {
    fn run(&mut self) -> Result<()> {
        let path = self.file.path.display();
        let meter = self.client.meter(path.to_string());
        while !self.is_complete {
            let now = self.client.now();
            if self.client.is_cancelled() {
                return Err(Code::Cancelled.error(format!("cancelled while uploading {path}")));
            }
            if now.since(self.heard_at) > TIMEOUT {
                let board = self.client.board_name(self.board);
                return Err(Code::Unreachable.error(format!(
                    "board {board} stopped answering during the upload of {path}: try again"
                )));
            }
            if now >= self.offer_at {
                self.offer_at = now.after(OFFER_INTERVAL);
                self.client.send(
                    self.board,
                    &ServiceMessage::Offer {
                        digest: self.digest,
                        length: self.length,
                    },
                )?;
            }
            let due = self
                .poll_stream()?
                .map_or(self.offer_at, |due| due.min(self.offer_at));
            // This also returns early when one of the stream's frames arrives.
            if let Some((from, bytes)) = self
                .client
                .receive(Duration::from_micros(due.since(self.client.now()).0))?
                && from == self.board
                && let Ok(message) = ServiceMessage::get(&bytes)
            {
                self.on_message(message)?;
            }
            if self.sent > 0 {
                meter.show_part(self.sent.into(), self.length.into());
            }
        }
        Ok(())
    }

    /// Handles the stream's acks and sends a batch. Returns when to poll again, if there is a stream.
    fn poll_stream(&mut self) -> Result<Option<Micros>> {
        self.stream
            .take_if(|stream| stream.is_over(self.client.now()));
        let Some(stream) = &mut self.stream else {
            return Ok(None);
        };
        while let Some(frame) = self.client.receive_bulk(Duration::ZERO)? {
            stream.on_frame(self.client.now(), &frame);
        }
        let now = self.client.now();
        let mut io = StreamIo {
            file: &mut self.file,
            // The image may be a boot package, with the cluster's next key in it.
            writer: FrameWriter::new(self.client, self.board).always_secret(),
        };
        let sent = stream.poll(now, &mut io)?;
        io.writer.finish()?;
        self.sent = self.sent.max(stream.offset());
        Ok(Some(if sent.chunks > 0 {
            now
        } else {
            stream.deadline()
        }))
    }

    fn on_message(&mut self, message: ServiceMessage<'_>) -> Result<()> {
        let (now, key) = (self.client.now(), *self.client.key());
        match message {
            ServiceMessage::AskStream { request }
                if request.digest == self.digest && request.cluster == key.cluster =>
            {
                self.stream = Some(ImageSender::new(
                    &request,
                    self.length,
                    &key,
                    new_ring(),
                    now,
                ));
            }
            ServiceMessage::Ask {
                digest,
                first,
                wanted,
            } if digest == self.digest => {
                self.offer_at = now.after(OFFER_INTERVAL);
                self.send_pieces(first, wanted)?;
            }
            ServiceMessage::Have { digest, bytes } if digest == self.digest => {
                self.is_complete = bytes == self.length
            }
            ServiceMessage::Refuse { digest, why } if digest == self.digest => {
                self.on_refusal(why)?
            }
            _ => return Ok(()),
        }
        self.heard_at = now;
        Ok(())
    }

    /// Answers a request for pieces. Bit `n` of `wanted` asks for piece `first + n`.
    fn send_pieces(&mut self, first: u32, wanted: u16) -> Result<()> {
        for bit in (0..WINDOW).filter(|bit| wanted >> bit & 1 != 0) {
            let number = first.saturating_add(bit);
            let Some((offset, size)) = piece_range(number, self.length) else {
                break;
            };
            let bytes = &mut [0; PIECE][..size];
            self.file.read(offset, bytes)?;
            self.client.send(
                self.board,
                &ServiceMessage::Piece {
                    digest: self.digest,
                    number,
                    bytes,
                },
            )?;
            self.sent = self.sent.max(offset + size as u32);
        }
        Ok(())
    }

    /// Fails, unless the refusal is temporary and a later offer may succeed.
    fn on_refusal(&self, refusal: ImageRefusal) -> Result<()> {
        let may_retry = self.client.now().since(self.started_at) < BUSY_TIMEOUT;
        let (code, reason) = match refusal {
            ImageRefusal::Busy | ImageRefusal::Silent if may_retry => return Ok(()),
            ImageRefusal::Busy => (Code::Busy, "it is busy with another image".into()),
            ImageRefusal::Silent => (Code::Unreachable, "it lost contact with this client".into()),
            ImageRefusal::NoRoom => (
                Code::NoSpace,
                format!(
                    "it has no memory left for {}: stop or delete a guest there, or make images smaller",
                    Size(self.length.into())
                ),
            ),
            ImageRefusal::Length => (Code::Refused, "the image is empty or too large".into()),
            ImageRefusal::Digest => (Code::Damaged, "the file changed during the upload".into()),
        };
        let (board, path) = (self.client.board_name(self.board), self.file.path.display());
        Err(code.error(format!("board {board} rejected {path}: {reason}")))
    }
}
