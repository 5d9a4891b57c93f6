//! Sends a saved guest's record to the board that waits for it.

use std::path::Path;
use std::time::Duration;

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING, ReceiverStatus, Refusal, SendWindow};
use cluster_proto::ids::{BoardId, Span};

use crate::saved::Sections;
use crate::saved::devices::{SavedDisk, adapt};
use crate::{Client, Code, Error, Result};

/// A board that says nothing for so long is given up.
const TIMEOUT: Span = Span::millis(8_000);
/// How often it is asked how it stands when all has come and it has not said.
const ASK_EVERY: Span = Span::millis(20);
/// Chunks that are sent before what the board says is looked at.
const BATCH: usize = 16;

/// The record of a saved guest, at the start of its file.
pub struct Record<'a> {
    pub guest: &'a str,
    pub path: &'a Path,
    pub bytes: u64,
    pub disks: &'a [SavedDisk],
}

/// Why a board does not have the whole record.
pub enum SendError {
    Cancelled,
    Refused(Refusal),
    Unresponsive,
    Other(Error),
}

impl From<Error> for SendError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// Sends a record, and returns once `board` has all of it.
pub fn send(
    client: &mut Client,
    board: BoardId,
    stream: StreamId,
    record: &Record<'_>,
) -> Result<(), SendError> {
    Bringing::open(
        client,
        board,
        stream,
        record.path,
        record.bytes,
        record.disks,
    )?
    .go(record.guest)
}

/// A guest on its way from a file to a board.
struct Bringing<'a> {
    client: &'a mut Client,
    board: BoardId,
    key: StreamKey,
    out: SendWindow<Vec<Chunk>>,
    sections: Sections,
    /// The guest's disks, as the board is to see them in the record.
    disks: &'a [SavedDisk],
    /// The section that is being sent, and how much of it has been.
    section: Vec<u8>,
    at: usize,
    /// There are no more.
    is_read: bool,
    sent: u64,
    total: u64,
}

impl<'a> Bringing<'a> {
    /// Opens a record of so many bytes, for the stream of that name.
    pub fn open(
        client: &'a mut Client,
        board: BoardId,
        stream: StreamId,
        path: &Path,
        bytes: u64,
        disks: &'a [SavedDisk],
    ) -> Result<Self> {
        Ok(Self {
            key: client.stream_key(stream),
            out: SendWindow::new(vec![Chunk::EMPTY; MAX_RING], client.now()),
            client,
            board,
            sections: Sections::open(path, bytes)?,
            disks,
            section: Vec::new(),
            at: 0,
            is_read: false,
            sent: 0,
            total: bytes,
        })
    }

    /// Until the board has all of it.
    pub fn go(&mut self, guest: &str) -> Result<(), SendError> {
        let meter = self.client.meter(guest);
        let mut asked = self.client.now();
        loop {
            if self.client.is_cancelled() {
                return Err(SendError::Cancelled);
            }
            let sent = self.send_again()? + self.send()?;
            let now = self.client.now();
            if self.is_read && self.out.is_all_acked() && now.since(asked) >= ASK_EVERY {
                asked = now;
                if let Some(last) = self.out.last() {
                    self.send_chunk(last)?;
                }
            }
            let due = self.out.deadline().min(now.after(ASK_EVERY)).since(now);
            self.hear(if sent > 0 { Span(0) } else { due })?;
            match self.out.status() {
                ReceiverStatus::Whole => return Ok(()),
                ReceiverStatus::Refused(why) => return Err(SendError::Refused(why)),
                ReceiverStatus::Going => {}
            }
            if self.client.now().since(self.out.last_heard()) > TIMEOUT {
                return Err(SendError::Unresponsive);
            }
            meter.show_part(self.sent, self.total);
        }
    }

    /// Sends what is taken for lost; how much.
    fn send_again(&mut self) -> Result<usize> {
        for count in 0..BATCH {
            let now = self.client.now();
            let Some(number) = self.out.next_lost(now) else {
                return Ok(count);
            };
            self.send_chunk(number)?;
        }
        Ok(BATCH)
    }

    /// Sends what there is room for; how much.
    fn send(&mut self) -> Result<usize> {
        let mut count = 0;
        while count < BATCH && self.out.can_send() && self.has_more()? {
            let end = self.section.len().min(self.at + self.out.chunk_length());
            let now = self.client.now();
            let number = self.out.push(now, &self.section[self.at..end]);
            self.sent += (end - self.at) as u64;
            self.at = end;
            self.send_chunk(number)?;
            count += 1;
        }
        Ok(count)
    }

    /// Whether there is something to be sent; reads the next section if there is one.
    fn has_more(&mut self) -> Result<bool> {
        if self.at == self.section.len() && !self.is_read {
            let read = self.sections.next(&mut self.section);
            let changed =
                |why| Code::Damaged.error(format!("the file has changed while it was sent: {why}"));
            self.is_read = !read.map_err(changed)?;
            adapt(&mut self.section, self.disks);
            self.at = if self.is_read { self.section.len() } else { 0 };
        }
        Ok(self.at < self.section.len())
    }

    fn send_chunk(&mut self, number: u32) -> Result<()> {
        let mut frame = [0; MAX_FRAME];
        for body in self.out.frames(number) {
            let length = self.key.write(&body, &mut frame);
            self.client.send_bulk(self.board, &frame[..length])?;
        }
        Ok(())
    }

    /// Hears what the board says; waits for it up to `patience`.
    fn hear(&mut self, timeout: Span) -> Result<()> {
        let mut timeout = Duration::from_micros(timeout.0);
        while let Some(frame) = self.client.receive_bulk(timeout)? {
            timeout = Duration::ZERO;
            if let Some(Body::Seen(seen)) = self.key.read(&frame) {
                let now = self.client.now();
                self.out.on_ack(now, &seen);
            }
        }
        Ok(())
    }
}
