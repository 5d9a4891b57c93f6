//! `hearth guest save`: a guest that runs is written to a file, and runs on.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use cluster_proto::bulk::frame::{Body, MAX_FRAME, StreamId, StreamKey};
use cluster_proto::bulk::{Chunk, MAX_RING, ReceiveWindow, ReceiverStatus, Refusal, SaveSummary};
use cluster_proto::ids::{BoardId, MigrationId};
use cluster_proto::service::{SaveRefusal, ServiceMessage};
use cluster_proto::state::types::Phase;
use el2_hyp::record::MAX_SECTION;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{Size, secret};
use lab_clock::Instant;
use serde::Serialize;

use super::orders::Done;
use super::reach::Target;
use super::saved::{PartialFile, RecordChecker};
use super::session::{ClusterView, Session};
use super::volumes::backup::repair::{Attempt, diagnose, with_repair};
use super::volumes::names_of;
use super::volumes::saved::Aside;
use super::words::{self, listed};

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
/// A board that is to copy volumes is told so often that this tool is still there.
const REMIND_EVERY: Duration = Duration::from_secs(2);
/// The last word may be lost: it is said so often.
const FAREWELLS: usize = 3;

const ABOUT: &str = "\
The guest is copied while it runs, stands still for a moment, of which the length is told, and runs on. The file holds it as it was at that moment: memory, processors, devices, what its disks have beyond
their images, its volumes, and what its console has shown. `hearth guest restore` has it go on from there.

The file is not encrypted, nor is what goes over the network, and it has whatever the guest had in memory. It is there under its name when all of it is; Ctrl-C calls the
save off, and leaves nothing behind.

Its volumes are copied aside on its board's disk first, which needs room for them once more. In the file their zeros are holes.

It is refused if the guest does not run; it ends with a reason if the guest moves, ends or is frozen meanwhile.";

/// Write a guest that runs to a file; it runs on.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The file; otherwise GUEST.hearth in this folder.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    reach: Target,
}

/// What was saved.
#[derive(Debug, Serialize)]
struct Told {
    /// In words.
    done: String,
    guest: String,
    file: PathBuf,
    bytes: u64,
    /// Those that are in the file, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volumes: Vec<String>,
    /// How long the guest was still, milliseconds.
    still_ms: f64,
    /// In how many rounds it was copied while it ran.
    rounds: u32,
    seconds: f64,
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

/// What comes, on its way to the file.
struct Record {
    checker: RecordChecker,
    section: Vec<u8>,
    is_over: bool,
    draft: PartialFile,
    told: Option<SaveSummary>,
}

impl Record {
    /// Takes the next chunk.
    fn take(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        let wrong = |why: String| Failure::Trouble(format!("what the board sends is wrong: {why}"));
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
    client: &'a mut Session,
    guest: &'a str,
    board: BoardId,
    name: StreamId,
    key: StreamKey,
    into: ReceiveWindow<Vec<Chunk>>,
    record: Record,
    begun: Instant,
    heard: Instant,
    asked: Option<Instant>,
    /// When the board was told last what has come.
    said: Instant,
    /// The copy of its volumes, and when the board was told last that it is still wanted.
    aside: Option<(&'a Aside, Instant)>,
}

/// How it ended, if nothing went wrong.
enum End {
    Saved(SaveSummary),
    CalledOff,
}

/// Saves a guest to a file while it runs.
///
/// # Errors
/// It is refused, nobody answers, the file cannot be written, or Ctrl-C.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    with_repair(&arguments.reach, |client| save(client, arguments))
}

fn save(client: &mut Session, arguments: &Arguments) -> Result<Attempt<Answer>, Failure> {
    let (guest, view) = (&arguments.guest, client.view()?);
    let (board, name) = find(&view, guest)?;
    let named = || PathBuf::from(format!("{guest}.hearth"));
    let path = arguments.to.clone().unwrap_or_else(named);
    let interrupt = Interrupt::catch()?;
    let draft = PartialFile::begin(&path, arguments.force)?;
    let aside = Aside::order(client, &view, name.guest, (board, name.id))?;
    let saved = save_to(
        client,
        &view,
        (board, name, aside.as_ref()),
        (draft, path),
        &interrupt,
    );
    if let Some(aside) = aside {
        aside.end(client, &view);
    }
    diagnose(client, (board, &names_of(&view.state, name.guest)), saved)
}

fn save_to(
    client: &mut Session,
    view: &ClusterView,
    (board, name, aside): (BoardId, StreamId, Option<&Aside>),
    (draft, path): (PartialFile, PathBuf),
    interrupt: &Interrupt,
) -> Result<Answer, Failure> {
    let guest = &view.guest_name(name.guest);
    let record = Record {
        checker: RecordChecker::new(),
        section: Vec::new(),
        is_over: false,
        draft,
        told: None,
    };
    let key = client.stream_key(name);
    let now = Instant::now();
    let mut saving = Saving {
        client,
        guest,
        board,
        name,
        key,
        into: ReceiveWindow::new(vec![Chunk::EMPTY; MAX_RING]),
        record,
        begun: now,
        heard: now,
        asked: None,
        said: now,
        aside: aside.map(|it| (it, now)),
    };
    let end = saving.go(interrupt);
    let (last, end) = match end {
        Ok(End::Saved(saved)) => (ReceiverStatus::Whole, Ok(Some(saved))),
        Ok(End::CalledOff) => (ReceiverStatus::Refused(Refusal::CalledOff), Ok(None)),
        Err(failure) => (ReceiverStatus::Refused(Refusal::CalledOff), Err(failure)),
    };
    saving.bid_farewell(last);
    let Some(saved) = end? else {
        let done = format!("called off: {guest} runs on, and no file was written");
        let complete = Some(false);
        let done = Done {
            complete,
            ..Done::new(done)
        };
        return Err(Failure::Found(done.into()));
    };
    let (bytes, mut draft) = (saving.record.checker.bytes(), saving.record.draft);
    if let Some(aside) = aside {
        aside.fetch(client, view, &mut draft, bytes)?;
    }
    draft.finish()?;
    let seconds = now.elapsed().as_secs_f64();
    let volumes = aside.map(Aside::names).unwrap_or_default();
    let with =
        aside.map(|it| format!(", and {} of {},", Size(it.bytes()), listed(&volumes, "and")));
    let still_ms = f64::from(saved.still_us) / 1000.0;
    let shown = path.display();
    Ok(Told {
        done: format!(
            "{guest} is saved to {shown}: {}{} in {seconds:.1} s; it was still for {still_ms:.1} ms, and runs on",
            Size(bytes),
            with.unwrap_or_default()
        ),
        guest: guest.clone(),
        file: path,
        bytes,
        volumes,
        still_ms,
        rounds: saved.rounds,
        seconds: (seconds * 10.0).round() / 10.0,
    }
    .into())
}

/// Where the guest runs, and the name of its stream.
fn find(view: &ClusterView, name: &str) -> Result<(BoardId, StreamId), Failure> {
    let id = view.guest_named(name)?;
    let guest = view.state.guest(id);
    let Some(guest) = guest.filter(|guest| guest.phase == Phase::Running) else {
        let phase = guest.map_or(Phase::Unowned, |guest| guest.phase);
        return Err(Failure::Trouble(format!(
            "{name} is {}, and only a guest that runs is saved: `hearth why {name}` says what it waits for",
            words::phase(phase)
        )));
    };
    let random = secret::random_number().map_err(Failure::Trouble)?;
    let stream = StreamId {
        guest: id,
        epoch: view.state.epoch(id),
        id: MigrationId::of_file(random),
    };
    Ok((guest.owner, stream))
}

impl Saving<'_> {
    fn go(&mut self, interrupt: &Interrupt) -> Result<End, Failure> {
        let bar = Bar::new(self.guest);
        loop {
            if interrupt.wait(Duration::ZERO) {
                return Ok(End::CalledOff);
            }
            self.ask()?;
            if let Some((aside, reminded)) = &mut self.aside
                && reminded.elapsed() > REMIND_EVERY
            {
                *reminded = Instant::now();
                aside.remind(self.client)?;
            }
            let heard = self.hear()?;
            self.hear_service_messages()?;
            if heard || self.said.elapsed() > TELL_EVERY {
                self.say(ReceiverStatus::Going)?;
            }
            if let Some(saved) = self.record.told {
                return Ok(End::Saved(saved));
            }
            if self.heard.elapsed() > TIMEOUT {
                let board = self.client.board_name(self.board);
                return Err(Failure::Trouble(format!(
                    "board {board} does not answer any more; no file was written"
                )));
            }
            let checker = &self.record.checker;
            bar.show(checker.percent(), checker.bytes());
        }
    }

    /// Asks the board to begin, or how it goes, if nothing was heard for a while.
    fn ask(&mut self) -> Result<(), Failure> {
        let due = |at: Instant| at.elapsed() > POLL_INTERVAL;
        if self.asked.is_some_and(|at| !due(at) || !due(self.heard)) {
            return Ok(());
        }
        let StreamId { guest, epoch, id } = self.name;
        let question = ServiceMessage::Save { guest, epoch, id };
        // Not before the board knows this tool: then it is asked again.
        if self.client.send(self.board, &question)? {
            self.asked = Some(Instant::now());
        }
        Ok(())
    }

    /// Takes what comes; whether something did.
    fn hear(&mut self) -> Result<bool, Failure> {
        let mut timeout = STEP;
        for count in 0..BATCH {
            let Some(frame) = self.client.receive_bulk(timeout)? else {
                return Ok(count > 0);
            };
            timeout = Duration::ZERO;
            if let Some(body) = self.key.read(&frame) {
                self.heard = Instant::now();
                let record = &mut self.record;
                self.into.receive(&body, |chunk| record.take(chunk))?;
            }
        }
        Ok(true)
    }

    /// Hears whether the board will not.
    fn hear_service_messages(&mut self) -> Result<(), Failure> {
        while let Some((from, bytes)) = self.client.try_receive() {
            let Ok(ServiceMessage::NotSaved { guest, id, why }) = ServiceMessage::get(&bytes)
            else {
                continue;
            };
            if from != self.board || (guest, id) != (self.name.guest, self.name.id) {
                continue;
            }
            if why == SaveRefusal::Busy && self.begun.elapsed() < BUSY_TIMEOUT {
                self.heard = Instant::now();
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
            return Err(Failure::Trouble(format!("{guest} is not saved: {why}")));
        }
        Ok(())
    }

    fn say(&mut self, verdict: ReceiverStatus) -> Result<(), Failure> {
        self.said = Instant::now();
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
            std::thread::sleep(STEP);
        }
    }
}
