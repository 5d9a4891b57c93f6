//! `hearth guest console`: what a guest says, and typing at it.

use std::io::{Write as _, stdout};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::ledger::types::{Origin, Phase, Protection};
use cluster_proto::service::{CONSOLE_BYTES, Parcel};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_common::terminal::{Escape, EscapeKey, Raw, type_keys};
use lab_clock::Instant;
use serde::Serialize;

use super::orders::Done;
use super::reach::Reach;
use super::session::Session;

/// Between two questions for what was said since, while nothing is.
const AGAIN: Duration = Duration::from_millis(100);
/// The same just after something was typed or said.
const SOON: Duration = Duration::from_millis(10);
/// How long an answer is waited for before the cluster is asked where the guest is now.
const SILENCE: Duration = Duration::from_millis(400);
/// How long it is waited for by who only prints what is kept.
const PATIENCE: Duration = Duration::from_secs(2);

const ABOUT: &str = "\
Every key goes to the guest, Ctrl-C and Tab, too; Ctrl-\\ x leaves (--escape chooses another key). When the guest moves to another board, or goes on at its backup, the console goes with it, and begins with what was said there.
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
    reach: Reach,
}

/// What was said.
#[derive(Debug, Serialize)]
struct Heard {
    guest: String,
    board: String,
    /// The position behind the last byte.
    position: u64,
    said: String,
}

impl std::fmt::Display for Heard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.said)
    }
}

/// Where a console is listened to.
struct Listening {
    session: Session,
    guest: GuestId,
    board: BoardId,
    epoch: Epoch,
    position: u64,
    /// What was typed, until the board has answered once more: a board that is lost would swallow it.
    keys: Vec<u8>,
}

/// What a board answered.
enum Answered {
    Said(Vec<u8>),
    Elsewhere,
    Nothing,
}

/// Shows and types.
///
/// # Errors
/// The guest does not run, or nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let name = &arguments.guest;
    let session = arguments.reach.open()?;
    let mut listening = Listening::begin(session, name)?;
    if json || arguments.once {
        let said = listening.all()?;
        let board = listening.session.name(listening.board);
        return Ok(Heard {
            guest: name.clone(),
            board,
            position: listening.position,
            said: String::from_utf8_lossy(&said).into_owned(),
        }
        .into());
    }
    let interrupt = Interrupt::catch_all().map_err(Failure::Trouble)?;
    let _raw = Raw::console_of(name, arguments.escape.key);
    listening.join(&interrupt, name, arguments.escape.key)?;
    Ok(Done::new(format!("\nleft the console of {name}")).into())
}

/// What comes from the keyboard.
enum Typed {
    Keys(Vec<u8>),
    /// The operator leaves.
    Left,
}

/// Has a thread tell what is typed.
fn keyboard(to: Sender<Typed>, escape: EscapeKey) {
    std::thread::spawn(move || {
        if type_keys(escape, |keys| to.send(Typed::Keys(keys)).is_ok()) {
            // Whoever listened may be gone.
            let _ = to.send(Typed::Left);
        }
    });
}

impl Listening {
    fn begin(mut session: Session, name: &str) -> Result<Self, Failure> {
        let look = session.look()?;
        let guest = look.guest_called(name)?;
        let now = look.ledger.guest(guest);
        let owner = now.filter(|guest| guest.phase != Phase::Unowned);
        let board = owner.map(|guest| guest.owner).ok_or_else(|| {
            Failure::Trouble(format!(
                "{name} does not run, so it says nothing: `hearth why {name}`"
            ))
        })?;
        Ok(Self {
            session,
            guest,
            board,
            epoch: look.ledger.epoch(guest),
            position: 0,
            keys: Vec::new(),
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
        let (to, typed) = channel();
        keyboard(to.clone(), escape);
        let (mut pause, mut heard_at) = (Duration::ZERO, Instant::now());
        while !interrupt.wait(Duration::ZERO) {
            match typed.recv_timeout(pause) {
                Ok(Typed::Keys(keys)) => {
                    self.keys.extend(keys);
                    pause = Duration::ZERO;
                }
                Ok(Typed::Left) => return self.type_in(),
                Err(_) => {}
            }
            match self.more()? {
                Answered::Said(bytes) => {
                    heard_at = Instant::now();
                    let has_typed = !self.keys.is_empty();
                    self.type_in()?;
                    let mut out = stdout();
                    if out.write_all(&bytes).and_then(|()| out.flush()).is_err() {
                        break;
                    }
                    pause = if bytes.is_empty() && !has_typed {
                        (2 * pause).clamp(SOON, AGAIN)
                    } else {
                        Duration::ZERO
                    };
                }
                Answered::Nothing if heard_at.elapsed() < SILENCE => {}
                Answered::Elsewhere | Answered::Nothing => {
                    self.find_again(name);
                    (heard_at, pause) = (Instant::now(), AGAIN);
                }
            }
        }
        Ok(())
    }

    /// Looks where the guest is now. A copy that goes on there goes on with what it said, too; another is read from the start.
    fn find_again(&mut self, name: &str) {
        let Ok(look) = self.session.look() else {
            return;
        };
        let now = look.guest_called(name).ok();
        let Some((id, guest)) = now.and_then(|id| Some((id, look.ledger.guest(id)?))) else {
            return;
        };
        let epoch = look.ledger.epoch(id);
        if guest.phase == Phase::Unowned || (guest.owner, epoch) == (self.board, self.epoch) {
            return;
        }
        let goes_on = matches!(guest.origin, Origin::Arrived { .. } | Origin::Kept {});
        // A snapshot has said less than was read here.
        let went_back =
            look.has_survived(id) && look.ledger.shelter(id).wanted == Protection::Snapshot;
        if went_back {
            eprint!("\r\n[{name} goes on from its snapshot; this is what it had said by then]\r\n");
        }
        if went_back || !(goes_on && epoch.0 == self.epoch.0 + 1) {
            self.position = 0;
            self.keys.clear();
        }
        (self.board, self.epoch) = (guest.owner, epoch);
    }

    fn type_in(&mut self) -> Result<(), Failure> {
        for bytes in std::mem::take(&mut self.keys).chunks(CONSOLE_BYTES) {
            let guest = self.guest;
            self.session
                .post(self.board, &Parcel::Type { guest, bytes })?;
        }
        Ok(())
    }

    /// Asks for what was said since, and waits a moment for it.
    fn more(&mut self) -> Result<Answered, Failure> {
        let (guest, from) = (self.guest, self.position);
        self.session
            .post(self.board, &Parcel::Listen { guest, from })?;
        let until = Instant::now() + AGAIN;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(Answered::Nothing);
            }
            let Some((board, bytes)) = self.session.parcel(left)? else {
                continue;
            };
            match Parcel::get(&bytes) {
                Ok(Parcel::Said { guest, from, bytes })
                    if guest == self.guest && board == self.board && from >= self.position =>
                {
                    self.position = from + bytes.len() as u64;
                    return Ok(Answered::Said(bytes.to_vec()));
                }
                Ok(Parcel::Elsewhere { guest }) if guest == self.guest && board == self.board => {
                    return Ok(Answered::Elsewhere);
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
            match self.more()? {
                Answered::Said(bytes) if bytes.is_empty() => return Ok(all),
                Answered::Said(bytes) => {
                    all.extend(bytes);
                    heard_at = Instant::now();
                }
                Answered::Nothing if heard_at.elapsed() < PATIENCE => {}
                Answered::Elsewhere | Answered::Nothing => {
                    let board = self.session.name(self.board);
                    return Err(Failure::Trouble(format!(
                        "{board} does not tell what the guest says: it may just be leaving; try again"
                    )));
                }
            }
        }
    }
}
