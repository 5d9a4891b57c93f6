//! Receives a running guest's record from its board, checks it, and writes it to a file.

use std::time::Duration;

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING, ReceiveWindow, ReceiverStatus, Refusal, SaveSummary};
use cluster_proto::ids::BoardId;
use cluster_proto::service::{SaveRefusal, ServiceMessage};
use el2_hyp::record::MAX_SECTION;

use crate::clock::Stopwatch;
use crate::partial_file::PartialFile;
use crate::saved::RecordChecker;
use crate::{Client, Code, Result};

/// A board is asked again after this silence. One that has given up a guest's backup for the save has to be asked every
/// 500 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// It is told what has come at least so often.
const TELL_EVERY: Duration = Duration::from_millis(200);
/// A board that says nothing for so long is given up.
const TIMEOUT: Duration = Duration::from_secs(10);
/// One that is busy is waited for.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
/// Frames that are taken before the board is told what has come.
const BATCH: usize = 16;
/// The longest wait for a frame.
const STEP: Duration = Duration::from_millis(20);
/// The last word may be lost: it is said so often.
const FAREWELLS: usize = 3;

/// A record that has arrived in full.
pub struct Received {
    pub bytes: u64,
    pub summary: SaveSummary,
}

/// Asks `board` for the guest's record, and returns `None` if that is cancelled. `keep_alive` is called on every turn.
pub fn receive(
    client: &mut Client,
    board: BoardId,
    stream: StreamId,
    guest: &str,
    file: &mut PartialFile,
    keep_alive: &mut dyn FnMut(&mut Client) -> Result<()>,
) -> Result<Option<Received>> {
    let record = Record {
        checker: RecordChecker::new(),
        section: Vec::new(),
        is_over: false,
        draft: file,
        told: None,
    };
    let mut saving = Saving {
        key: client.stream_key(stream),
        begun: client.stopwatch(),
        heard: client.stopwatch(),
        said: client.stopwatch(),
        asked: None,
        client,
        guest,
        board,
        name: stream,
        into: ReceiveWindow::new(vec![Chunk::EMPTY; MAX_RING]),
        record,
    };
    let summary = saving.go(keep_alive);
    saving.bid_farewell(match summary {
        Ok(Some(_)) => ReceiverStatus::Whole,
        _ => ReceiverStatus::Refused(Refusal::CalledOff),
    });
    Ok(summary?.map(|summary| Received {
        bytes: saving.record.checker.bytes(),
        summary,
    }))
}

/// What comes, on its way to the file.
struct Record<'a> {
    checker: RecordChecker,
    section: Vec<u8>,
    is_over: bool,
    draft: &'a mut PartialFile,
    told: Option<SaveSummary>,
}

impl Record<'_> {
    /// Takes the next chunk.
    fn take(&mut self, chunk: &[u8]) -> Result<()> {
        let wrong =
            |why: String| Code::Damaged.error(format!("what the board sends is wrong: {why}"));
        if self.is_over {
            let reported = SaveSummary::from_bytes(chunk).filter(|_| self.told.is_none());
            self.told = Some(reported.ok_or_else(|| wrong("something follows its end".into()))?);
            return Ok(());
        }
        self.section.extend(chunk);
        if self.section.len() > MAX_SECTION {
            return Err(wrong("a section is too long".into()));
        }
        // Chunks do not reach from one section into the next.
        if let Some(is_last) = self.checker.take(&self.section).map_err(wrong)? {
            self.draft.write(&self.section)?;
            self.section.clear();
            self.is_over = is_last;
        }
        Ok(())
    }
}

/// A guest on its way to a file.
struct Saving<'a> {
    client: &'a mut Client,
    guest: &'a str,
    board: BoardId,
    name: StreamId,
    key: StreamKey,
    into: ReceiveWindow<Vec<Chunk>>,
    record: Record<'a>,
    begun: Stopwatch,
    heard: Stopwatch,
    asked: Option<Stopwatch>,
    /// When the board was told last what has come.
    said: Stopwatch,
}

impl Saving<'_> {
    fn go(
        &mut self,
        keep_alive: &mut dyn FnMut(&mut Client) -> Result<()>,
    ) -> Result<Option<SaveSummary>> {
        let meter = self.client.meter(self.guest);
        loop {
            if self.client.is_cancelled() {
                return Ok(None);
            }
            self.ask()?;
            keep_alive(self.client)?;
            let heard = self.hear()?;
            self.hear_service_messages()?;
            if heard || self.said.elapsed() > TELL_EVERY {
                self.say(ReceiverStatus::Going)?;
            }
            if let Some(saved) = self.record.told {
                return Ok(Some(saved));
            }
            if self.heard.elapsed() > TIMEOUT {
                let board = self.client.board_name(self.board);
                return Err(Code::Unreachable.error(format!(
                    "board {board} does not answer any more; no file was written"
                )));
            }
            let checker = &self.record.checker;
            meter.show(checker.percent(), checker.bytes());
        }
    }

    /// Asks the board to begin, or how it goes, if nothing was heard for a while.
    fn ask(&mut self) -> Result<()> {
        let due = |at: &Stopwatch| at.elapsed() > POLL_INTERVAL;
        if self
            .asked
            .as_ref()
            .is_some_and(|at| !due(at) || !due(&self.heard))
        {
            return Ok(());
        }
        let StreamId { guest, epoch, id } = self.name;
        let question = ServiceMessage::Save { guest, epoch, id };
        // Not before the board knows this tool: then it is asked again.
        if self.client.send(self.board, &question)? {
            self.asked = Some(self.client.stopwatch());
        }
        Ok(())
    }

    /// Takes what comes; whether something did.
    fn hear(&mut self) -> Result<bool> {
        let mut timeout = STEP;
        for count in 0..BATCH {
            let Some(frame) = self.client.receive_bulk(timeout)? else {
                return Ok(count > 0);
            };
            timeout = Duration::ZERO;
            if let Some(body) = self.key.read(&frame) {
                self.heard = self.client.stopwatch();
                let record = &mut self.record;
                self.into.receive(&body, |chunk| record.take(chunk))?;
            }
        }
        Ok(true)
    }

    /// Hears whether the board will not.
    fn hear_service_messages(&mut self) -> Result<()> {
        while let Some((from, bytes)) = self.client.try_receive() {
            let Ok(ServiceMessage::NotSaved { guest, id, why }) = ServiceMessage::get(&bytes)
            else {
                continue;
            };
            if from != self.board || (guest, id) != (self.name.guest, self.name.id) {
                continue;
            }
            if why == SaveRefusal::Busy && self.begun.elapsed() < BUSY_TIMEOUT {
                self.heard = self.client.stopwatch();
                continue;
            }
            let (guest, board) = (self.guest, self.client.board_name(self.board));
            let why = match why {
                SaveRefusal::NotHere => {
                    format!(
                        "it does not run on {board} any more: `hearth why {guest}` says where it is; try again"
                    )
                }
                SaveRefusal::Busy => {
                    format!("{board} moves or saves others, or it: try again later")
                }
                SaveRefusal::NoRoom => {
                    format!("{board} has no memory left for the log of what it writes")
                }
                SaveRefusal::TooFast => {
                    "it writes to its memory faster than that can be sent".into()
                }
                SaveRefusal::Silent => format!("{board} did not hear this tool any more"),
                SaveRefusal::Pinned => format!("{board} does not copy its volumes: try again"),
                SaveRefusal::Frozen => format!("it is frozen: {board} has no lease just now"),
            };
            return Err(Code::Refused.error(format!("{guest} is not saved: {why}")));
        }
        Ok(())
    }

    fn say(&mut self, verdict: ReceiverStatus) -> Result<()> {
        self.said = self.client.stopwatch();
        let mut frame = [0; MAX_FRAME];
        let seen = self.into.ack(verdict);
        let length = self.key.write(&Body::Seen(seen), &mut frame);
        self.client.send_bulk(self.board, &frame[..length])
    }

    /// Tells the board the end, as surely as can be without waiting for an answer: one that does not hear it finds out
    /// by itself.
    fn bid_farewell(&mut self, last: ReceiverStatus) {
        for _ in 0..FAREWELLS {
            if self.say(last).is_err() {
                return;
            }
            self.client.sleep(STEP);
        }
    }
}
