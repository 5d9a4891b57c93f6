//! Receives a running guest's record over a bulk stream, checks it, and writes it to a file.

use std::time::Duration;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::bulk::{BATCH, ReceiverStatus, Refusal, SaveSummary, Sink};
use cluster_proto::ids::{BoardId, Micros, Span};
use cluster_proto::service::{SaveRefusal, ServiceMessage};
use el2_hyp::record::MAX_SECTION;
use hearth_common::private::PartialFile;

use crate::cluster::bulk::{Arrival, Incoming, MAX_WAIT};
use crate::workflows::saved_guests::file::RecordChecker;
use crate::{Client, Code, Error, Result};

/// The request is repeated after this much silence. A board that has dropped a guest's standby for the save needs a
/// request at least every 500 ms.
const REQUEST_INTERVAL: Span = Span::millis(250);
/// How long the board may be silent.
const TIMEOUT: Span = Span(crate::cluster::wait::DISK_WAIT.as_micros() as u64);
/// How long to wait for a board that is busy.
const BUSY_TIMEOUT: Span = Span::millis(60_000);
/// How often the final ack is sent, since nothing confirms it.
const FINAL_ACKS: usize = 3;

/// A record that has arrived in full.
pub struct Received {
    pub bytes: u64,
    pub summary: SaveSummary,
}

/// Asks `board` for the guest's record, and returns `None` if that is cancelled. `keep_alive` is called regularly.
pub fn receive(
    client: &mut Client,
    board: BoardId,
    stream: StreamId,
    guest: &str,
    file: &mut PartialFile,
    keep_alive: &mut dyn FnMut(&mut Client) -> Result<()>,
) -> Result<Option<Received>> {
    let now = client.now();
    let mut transfer = Transfer {
        incoming: Incoming::new(client, board, stream),
        client,
        guest,
        stream,
        sink: RecordSink {
            checker: RecordChecker::new(),
            section: Vec::new(),
            is_complete: false,
            file,
            summary: None,
        },
        started_at: now,
        heard_at: now,
        requested_at: None,
    };
    let summary = transfer.run(keep_alive);
    transfer.close(match summary {
        Ok(Some(_)) => ReceiverStatus::Whole,
        _ => ReceiverStatus::Refused(Refusal::CalledOff),
    });
    Ok(summary?.map(|summary| Received {
        bytes: transfer.sink.checker.bytes(),
        summary,
    }))
}

/// Reassembles the record's sections, and writes each to the file once it has been checked.
struct RecordSink<'a> {
    checker: RecordChecker,
    section: Vec<u8>,
    /// True after the last section. Only the summary follows it.
    is_complete: bool,
    file: &'a mut PartialFile,
    summary: Option<SaveSummary>,
}

impl Sink for RecordSink<'_> {
    type Error = Error;

    fn write(&mut self, chunk: &[u8]) -> Result<()> {
        let invalid =
            |why: String| Code::Damaged.error(format!("the board sent an invalid record: {why}"));
        if self.is_complete {
            let summary = SaveSummary::from_bytes(chunk).filter(|_| self.summary.is_none());
            self.summary = Some(summary.ok_or_else(|| invalid("data follows its end".into()))?);
            return Ok(());
        }
        self.section.extend(chunk);
        if self.section.len() > MAX_SECTION {
            return Err(invalid("a section is too long".into()));
        }
        // A chunk never spans two sections.
        if let Some(is_last) = self.checker.take(&self.section).map_err(invalid)? {
            self.file.write(&self.section)?;
            self.section.clear();
            self.is_complete = is_last;
        }
        Ok(())
    }
}

struct Transfer<'a> {
    client: &'a mut Client,
    guest: &'a str,
    stream: StreamId,
    incoming: Incoming,
    sink: RecordSink<'a>,
    started_at: Micros,
    /// When the board last sent a frame, or answered that it is busy.
    heard_at: Micros,
    requested_at: Option<Micros>,
}

impl Transfer<'_> {
    fn run(
        &mut self,
        keep_alive: &mut dyn FnMut(&mut Client) -> Result<()>,
    ) -> Result<Option<SaveSummary>> {
        let meter = self.client.meter(self.guest);
        while !self.client.is_cancelled() {
            self.request()?;
            keep_alive(self.client)?;
            self.receive_batch()?;
            self.check_for_refusal()?;
            self.incoming.ack(self.client)?;
            if self.sink.summary.is_some() {
                return Ok(self.sink.summary);
            }
            if self.client.now().since(self.heard_at) > TIMEOUT {
                let board = self.client.board_name(self.incoming.board);
                return Err(Code::Unreachable.error(format!(
                    "board {board} does not answer any more; no file was written"
                )));
            }
            meter.show(self.sink.checker.percent(), self.sink.checker.bytes());
        }
        Ok(None)
    }

    /// Asks the board to start. A repeated request makes a board that has given up report why.
    fn request(&mut self) -> Result<()> {
        let now = self.client.now();
        let is_due = self
            .requested_at
            .is_none_or(|at| now.since(at.max(self.heard_at)) > REQUEST_INTERVAL);
        let StreamId { guest, epoch, id } = self.stream;
        let request = ServiceMessage::Save { guest, epoch, id };
        // Nothing is sent until the client has a session with the board.
        if is_due && self.client.send(self.incoming.board, &request)? {
            self.requested_at = Some(now);
        }
        Ok(())
    }

    fn receive_batch(&mut self) -> Result<()> {
        let mut wait = MAX_WAIT;
        for _ in 0..BATCH {
            match self.incoming.receive(self.client, &mut self.sink, wait)?? {
                Arrival::Nothing => break,
                Arrival::Stray => {}
                Arrival::Frame => self.heard_at = self.client.now(),
            }
            wait = Span(0);
        }
        Ok(())
    }

    fn check_for_refusal(&mut self) -> Result<()> {
        let stream = self.stream;
        while let Some((from, bytes)) = self.client.try_receive() {
            if let Ok(ServiceMessage::NotSaved { guest, id, why }) = ServiceMessage::get(&bytes)
                && (from, guest, id) == (self.incoming.board, stream.guest, stream.id)
            {
                self.heard_at = self.client.now();
                if why != SaveRefusal::Busy || self.heard_at.since(self.started_at) >= BUSY_TIMEOUT
                {
                    let board = self.client.board_name(from);
                    return Err(refusal_error(why, self.guest, &board));
                }
            }
        }
        Ok(())
    }

    /// Reports the final status. A board that misses it times out.
    fn close(&mut self, status: ReceiverStatus) {
        for _ in 0..FINAL_ACKS {
            self.incoming.receiver.set_status(status);
            if self.incoming.ack(self.client).is_err() {
                return;
            }
            self.client.sleep(Duration::from_micros(MAX_WAIT.0));
        }
    }
}

fn refusal_error(refusal: SaveRefusal, guest: &str, board: &str) -> Error {
    let (code, reason) = match refusal {
        SaveRefusal::NotHere => (
            Code::Conflict,
            text!(
                "it does not run on {board} any more: `hearth why {guest}` says where it is; try again"
            ),
        ),
        SaveRefusal::Busy => (
            Code::Busy,
            text!("{board} is busy with other migrations or saves: try again later"),
        ),
        SaveRefusal::NoRoom => (
            Code::NoSpace,
            text!(
                "{board} has no memory left for its dirty log, or its disk is too slow to pause it: \
                 see `hearth board log {board}`"
            ),
        ),
        SaveRefusal::TooFast => (
            Code::Refused,
            "it writes to its memory faster than that can be sent".into(),
        ),
        SaveRefusal::Silent => (
            Code::Unreachable,
            text!("{board} lost contact with this client"),
        ),
        SaveRefusal::Pinned => (
            Code::Refused,
            text!("{board} does not copy its volumes: try again"),
        ),
        SaveRefusal::Frozen => (
            Code::Conflict,
            text!("it is frozen: {board} has no lease just now"),
        ),
    };
    code.error(text!("{guest} is not saved: {reason}"))
}
