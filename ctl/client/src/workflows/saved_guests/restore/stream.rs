//! Sends a saved guest's record over a bulk stream to the board that restores it.

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::{ReceiverStatus, Refusal, Source};
use cluster_proto::ids::{BoardId, Span};

use super::start::Start;
use crate::cluster::bulk::Outgoing;
use crate::workflows::saved_guests::file::Sections;
use crate::workflows::saved_guests::file::devices::{SavedDisk, adapt};
use crate::{Client, Code, Error, Result};

/// How long the board may be silent.
const TIMEOUT: Span = Span::millis(8_000);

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

/// Sends the record at the start of a file with these `disks`, and returns once `board` has all of it.
pub fn send(
    client: &mut Client,
    board: BoardId,
    stream: StreamId,
    start: &Start<'_>,
    disks: &[SavedDisk],
) -> Result<(), SendError> {
    let mut source = RecordSource {
        sections: Sections::open(start.path, start.contents.bytes)?,
        disks,
        section: Vec::new(),
        consumed: 0,
        is_finished: false,
    };
    let mut stream = Outgoing::new(client, board, stream);
    let meter = client.meter(start.guest);
    let mut total = 0;
    while !client.is_cancelled() {
        let sent = stream.send(client, &mut source)??;
        total += sent.bytes as u64;
        if source.is_finished {
            stream.sender.finish();
        }
        let mut wait = match sent.chunks {
            0 => stream.idle_time(client),
            _ => Span(0),
        };
        while Outgoing::receive(client, [&mut stream], wait)? {
            wait = Span(0);
        }
        match stream.sender.status() {
            ReceiverStatus::Whole => return Ok(()),
            ReceiverStatus::Refused(why) => return Err(SendError::Refused(why)),
            ReceiverStatus::Going if stream.sender.is_silent(client.now(), TIMEOUT) => {
                return Err(SendError::Unresponsive);
            }
            ReceiverStatus::Going => meter.show_part(total, start.contents.bytes),
        }
    }
    Err(SendError::Cancelled)
}

/// Reads a record one section at a time, since the board expects every section to start a new chunk.
struct RecordSource<'a> {
    sections: Sections,
    /// The guest's disks, as the board has to find them in the record.
    disks: &'a [SavedDisk],
    section: Vec<u8>,
    /// The bytes of `section` that have been sent.
    consumed: usize,
    is_finished: bool,
}

impl Source for RecordSource<'_> {
    type Error = Error;

    fn peek(&mut self, _max: usize) -> Result<&[u8]> {
        if self.consumed == self.section.len() && !self.is_finished {
            let changed = |why: String| {
                Code::Damaged.error(format!("the file has changed while it was sent: {why}"))
            };
            self.consumed = 0;
            if self.sections.next(&mut self.section).map_err(changed)? {
                adapt(&mut self.section, self.disks);
            } else {
                self.section.clear();
                self.is_finished = true;
            }
        }
        Ok(&self.section[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.consumed += count;
    }
}
