//! `hearth guest console`: what a guest says, and typing at it.

mod input;

use std::io::{Write as _, stdout};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::service::{CONSOLE_BYTES, ServiceMessage};
use cluster_proto::state::types::{Origin, Phase, Protection};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_common::terminal::{Escape, EscapeKey, Raw, type_keys};
use hearth_pack::secret;
use lab_clock::Instant;
use serde::Serialize;

use super::orders::Done;
use super::reach::Target;
use super::session::Session;
use input::Input;

/// Between two questions for what was said since, while nothing is.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The same just after something was typed or said.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an answer is waited for before the cluster is asked where the guest is now.
const LOCATE_AFTER: Duration = Duration::from_millis(400);
/// How long it is waited for by who only prints what is kept; and how long input gets to arrive when the operator
/// leaves.
const TIMEOUT: Duration = Duration::from_secs(2);

const ABOUT: &str = "\
Every key goes to the guest, as fast as it reads, Ctrl-C and Tab, too; Ctrl-\\ x leaves (--escape chooses another key). When the guest moves to another board, or goes on at its backup, the console goes with it, and begins with what was said there.
With --json, or --once, what the board has kept of the guest's output is printed, and nothing is typed.";

/// Show what a guest says, and type at it.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Print what the board has kept of the guest's output, and end.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    escape: Escape,
    #[command(flatten)]
    reach: Target,
}

/// What was said.
#[derive(Debug, Serialize)]
struct ConsoleOutput {
    guest: String,
    board: String,
    /// The position behind the last byte.
    position: u64,
    said: String,
}

impl std::fmt::Display for ConsoleOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.said)
    }
}

/// Where a console is listened to.
struct Console {
    client: Session,
    guest: GuestId,
    board: BoardId,
    epoch: Epoch,
    position: u64,
    input: Input,
}

/// What a board answered.
enum Reply {
    Output(Vec<u8>),
    Elsewhere,
    Nothing,
}

/// Shows and types.
///
/// # Errors
/// The guest does not run, or nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let name = &arguments.guest;
    let client = arguments.reach.connect()?;
    let mut console = Console::begin(client, name)?;
    if json || arguments.once {
        let text = console.all()?;
        let board = console.client.board_name(console.board);
        return Ok(ConsoleOutput {
            guest: name.clone(),
            board,
            position: console.position,
            said: String::from_utf8_lossy(&text).into_owned(),
        }
        .into());
    }
    let interrupt = Interrupt::catch_all().map_err(Failure::Trouble)?;
    let _raw = Raw::console_of(name, arguments.escape.key);
    console.join(&interrupt, name, arguments.escape.key)?;
    let unsent = match console.input.pending() {
        0 => String::new(),
        bytes => format!("; it had not taken the last {bytes} bytes of input"),
    };
    Ok(Done::new(format!("\nleft the console of {name}{unsent}")).into())
}

/// What comes from the keyboard.
enum Typed {
    Keys(Vec<u8>),
    /// The operator leaves.
    Left,
}

/// Has a thread tell what is typed.
fn keyboard(to: SyncSender<Typed>, escape: EscapeKey) {
    std::thread::spawn(move || {
        if type_keys(escape, |keys| to.send(Typed::Keys(keys)).is_ok()) {
            // Whoever listened may be gone.
            let _ = to.send(Typed::Left);
        }
    });
}

impl Console {
    fn begin(mut client: Session, name: &str) -> Result<Self, Failure> {
        let view = client.view()?;
        let guest = view.guest_named(name)?;
        let now = view.state.guest(guest);
        let owner = now.filter(|guest| guest.phase != Phase::Unowned);
        let board = owner.map(|guest| guest.owner).ok_or_else(|| {
            Failure::Trouble(format!(
                "{name} does not run, so it says nothing: `hearth why {name}`"
            ))
        })?;
        Ok(Self {
            client,
            guest,
            board,
            epoch: view.state.epoch(guest),
            position: 0,
            input: Input::new(secret::random_number().map_err(Failure::Trouble)?),
        })
    }

    /// Shows what the guest says, and types, until the operator leaves.
    fn join(
        &mut self,
        interrupt: &Interrupt,
        name: &str,
        escape: EscapeKey,
    ) -> Result<(), Failure> {
        // One sender stays here: without any, waiting for keys would not wait.
        let (to, typed) = sync_channel(1);
        keyboard(to.clone(), escape);
        let (mut pause, mut heard_at) = (Duration::ZERO, Instant::now());
        let mut left_at: Option<Instant> = None;
        while !interrupt.wait(Duration::ZERO) {
            if left_at.is_some_and(|at| self.input.pending() == 0 || at.elapsed() >= TIMEOUT) {
                break;
            }
            if self.input.is_full() {
                interrupt.wait(pause);
            } else {
                match typed.recv_timeout(pause) {
                    Ok(Typed::Keys(keys)) => {
                        self.input.push(&keys);
                        pause = Duration::ZERO;
                    }
                    Ok(Typed::Left) => left_at = Some(Instant::now()),
                    Err(_) => {}
                }
            }
            let pending = self.input.pending();
            match self.exchange()? {
                Reply::Output(bytes) => {
                    heard_at = Instant::now();
                    self.type_at_old_board()?;
                    let has_typed = self.input.pending() < pending || self.input.is_probing();
                    let mut out = stdout();
                    if out.write_all(&bytes).and_then(|()| out.flush()).is_err() {
                        break;
                    }
                    pause = if bytes.is_empty() && !has_typed {
                        (2 * pause).clamp(MIN_POLL_INTERVAL, POLL_INTERVAL)
                    } else {
                        Duration::ZERO
                    };
                }
                Reply::Nothing if heard_at.elapsed() < LOCATE_AFTER => {}
                Reply::Elsewhere | Reply::Nothing => {
                    self.locate(name);
                    (heard_at, pause) = (Instant::now(), POLL_INTERVAL);
                }
            }
        }
        Ok(())
    }

    /// Looks where the guest is now. A copy that goes on there goes on with what it said, too; another is read from the
    /// start.
    fn locate(&mut self, name: &str) {
        let Ok(view) = self.client.view() else {
            return;
        };
        let now = view.guest_named(name).ok();
        let Some((id, guest)) = now.and_then(|id| Some((id, view.state.guest(id)?))) else {
            return;
        };
        let epoch = view.state.epoch(id);
        if guest.phase == Phase::Unowned || (guest.owner, epoch) == (self.board, self.epoch) {
            return;
        }
        self.settle_input();
        let has_resumed = matches!(guest.origin, Origin::Arrived { .. } | Origin::Kept {});
        // A snapshot has said less than was read here.
        let went_back = view.has_failed_over(id)
            && view.state.protection_state(id).wanted == Protection::Snapshot;
        if went_back {
            eprint!("\r\n[{name} goes on from its snapshot; this is what it had said by then]\r\n");
        }
        if went_back || !(has_resumed && epoch.0 == self.epoch.0 + 1) {
            self.position = 0;
            let dropped = self.input.discard();
            if dropped > 0 {
                eprint!("\r\n[{name} has restarted; {dropped} bytes of input were dropped]\r\n");
            }
        }
        (self.board, self.epoch) = (guest.owner, epoch);
    }

    /// Asks the board that the guest has left what it took last, so that the next board is not sent that again.
    fn settle_input(&mut self) {
        // Acknowledgements that have come already may be out of date.
        while self.client.try_receive().is_some() {}
        if self.input.may_be_in_flight() {
            let probe = self.input.probe(self.guest);
            let ack = self.client.query(self.board, &probe, |it| match it {
                ServiceMessage::InputAck { stream, next } => Some((stream, next)),
                _ => None,
            });
            // A board that is lost cannot say, and its guest goes on without its last moments.
            if let Ok(Some((stream, next))) = ack {
                self.input.acknowledge(stream, next);
            }
        }
        self.input.change_board();
    }

    /// A board of an older release takes input unacknowledged, and only gets it just after it has answered.
    fn type_at_old_board(&mut self) -> Result<(), Failure> {
        for bytes in self.input.take_for_old_board().chunks(CONSOLE_BYTES) {
            let guest = self.guest;
            self.client
                .send(self.board, &ServiceMessage::Type { guest, bytes })?;
        }
        Ok(())
    }

    /// Offers pending input, asks for what was said since, and waits a moment for that.
    fn exchange(&mut self) -> Result<Reply, Failure> {
        let (guest, from) = (self.guest, self.position);
        if let Some(request) = self.input.request(guest) {
            self.client.send(self.board, &request)?;
        }
        self.client
            .send(self.board, &ServiceMessage::Listen { guest, from })?;
        let until = Instant::now() + POLL_INTERVAL;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(Reply::Nothing);
            }
            let Some((board, bytes)) = self.client.receive(left)? else {
                continue;
            };
            match ServiceMessage::get(&bytes) {
                Ok(ServiceMessage::Said { guest, from, bytes })
                    if guest == self.guest && board == self.board && from >= self.position =>
                {
                    self.position = from + bytes.len() as u64;
                    return Ok(Reply::Output(bytes.to_vec()));
                }
                Ok(ServiceMessage::InputAck { stream, next }) if board == self.board => {
                    self.input.acknowledge(stream, next);
                }
                Ok(ServiceMessage::Elsewhere { guest })
                    if guest == self.guest && board == self.board =>
                {
                    return Ok(Reply::Elsewhere);
                }
                _ => {}
            }
        }
    }

    /// All that is kept.
    fn all(&mut self) -> Result<Vec<u8>, Failure> {
        let mut all = Vec::new();
        let mut heard_at = Instant::now();
        loop {
            match self.exchange()? {
                Reply::Output(bytes) if bytes.is_empty() => return Ok(all),
                Reply::Output(bytes) => {
                    all.extend(bytes);
                    heard_at = Instant::now();
                }
                Reply::Nothing if heard_at.elapsed() < TIMEOUT => {}
                Reply::Elsewhere | Reply::Nothing => {
                    let board = self.client.board_name(self.board);
                    return Err(Failure::Trouble(format!(
                        "{board} does not tell what the guest says: it may just be leaving; try again"
                    )));
                }
            }
        }
    }
}
