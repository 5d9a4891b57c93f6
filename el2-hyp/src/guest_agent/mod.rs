//! The board's conversation with a guest's `qemu-guest-agent` (docs/internals/firmware.md, "Guest agent").
//!
//! A [`Session`] does no I/O and reads no clock. Tools repeat a [`Request`] until its [`Status`] is final. Each command
//! is preceded by `guest-sync-delimited` with a new number, so a late answer is never taken for the current one.
//!
//! `freeze` freezes and thaws the guest's file systems.
//!
//! A ping is a synchronisation without a command. Any byte from the agent answers it, so it holds up no request.
//!
//! A check of the guest's clock (`clock`) runs only while nothing else does, and gives way to any request.
//!
//! The init of a container guest knows three more commands: `health` asks for its verdict, `stream` relays messages,
//! and `clock` tells it the time.

mod clock;
#[cfg(test)]
mod clock_tests;
mod freeze;
mod health;
#[cfg(test)]
mod init_tests;
mod stream;
#[cfg(not(target_os = "none"))]
pub mod testing;
#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::fmt::Write as _;

use crate::record::codec::{Decoder, Encoder, Malformed, require};
use clock::ClockCheck;
pub use clock::{CLOCK_ATTEMPTS, CLOCK_TOLERANCE_MS, ClockOutcome, RealTime};
use freeze::Freeze;
pub use freeze::{FREEZE_LEASE_MS, THAW_ATTEMPTS, THAW_RETRY_MS};
use health::Health;
pub(crate) use stream::BUFFER_BYTES as MAX_ANSWER_BYTES;
use stream::Relay;
pub use stream::{MAX_MESSAGE_BYTES, MESSAGE_PAGE_BYTES};

/// How much is kept of the list of interfaces: about twenty of them.
pub const MAX_INTERFACES_BYTES: usize = 8 << 10;
const _: () = assert!(MAX_INTERFACES_BYTES <= MAX_ANSWER_BYTES);
/// How much is kept of any other answer.
pub const MAX_LINE_BYTES: usize = 256;
/// The longest command.
const MAX_COMMAND_BYTES: usize = 80;

/// An agent that has not answered after this time counts as silent. Only the freeze itself may take longer.
pub const ANSWER_TIMEOUT_MS: u64 = 2_000;
/// The least time between two pings.
pub const PING_INTERVAL_MS: u64 = 4_000;
/// For how long the list of interfaces, or the lack of an answer, is reused.
pub const INTERFACES_LIFETIME_MS: u64 = 10_000;

/// Never part of JSON. It resets the agent's parser, and precedes its answer to the synchronisation.
const DELIMITER: u8 = 0xff;

/// What a tool asks for. A freeze is named by a random token that the tool has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// The guest's network interfaces.
    Interfaces,
    /// Begins a freeze, or extends its lease.
    Freeze(u64),
    /// Ends or abandons a freeze.
    Thaw(u64),
    /// The answer to the message that [`Session::put_page`] has got with this token.
    Stream(u64),
}

/// How far a request is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// No program has the port open.
    Absent,
    /// The agent has not answered in time.
    Silent,
    /// Another tool's freeze has not ended yet, the agent is setting the clock, or it is another message's turn.
    Busy,
    /// The agent has been asked. For a thaw this also means that the freeze lasted until the request.
    Pending,
    /// The agent has answered, frozen or thawed.
    Done,
    /// The agent has answered the freeze or the message with an error.
    Refused,
    /// The freeze has ended before its time, or is unknown here. A message has to be sent again.
    Lost,
}

/// The answer to a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply<'a> {
    /// How far the request is.
    pub status: Status,
    /// Tells one list of interfaces from the next.
    pub serial: u32,
    /// What the agent has said, unchecked and possibly cut short.
    pub text: &'a [u8],
}

impl From<Status> for Reply<'_> {
    fn from(status: Status) -> Self {
        Self {
            status,
            serial: 0,
            text: &[],
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Interfaces,
    Freeze,
    Thaw,
    ReadClock,
    SetClock,
    /// With milliseconds since 1970.
    TellTime(u64),
    Health,
    Stream,
    ShutDown,
}

/// What the session waits for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// The answer to the synchronisation, after which this command is sent.
    Syncing(Command),
    /// The answer to this command.
    Executing(Command),
    /// The time to repeat a thaw that has failed.
    BackingOff,
}

impl Phase {
    fn is_about(self, command: Command) -> bool {
        self == Self::Syncing(command) || self == Self::Executing(command)
    }

    fn is_about_clock(self) -> bool {
        let (Self::Syncing(command) | Self::Executing(command)) = self else {
            return false;
        };
        matches!(
            command,
            Command::ReadClock | Command::SetClock | Command::TellTime(_)
        )
    }
}

type Line = heapless::Vec<u8, MAX_LINE_BYTES>;

/// The outcome of the newest request for the interfaces.
struct Listing {
    status: Status,
    serial: u32,
    expires_ms: u64,
}

/// What is known of the agent's liveness since the port was opened, or the guest came to this board.
#[derive(Default)]
struct Pings {
    next_ms: u64,
    /// When the oldest unanswered ping was due.
    unanswered_since_ms: Option<u64>,
    has_answered: bool,
}

/// The board's end of one guest's agent port.
#[derive(Default)]
pub struct Session {
    is_connected: bool,
    was_asked_to_shut_down: bool,
    /// The number of the newest synchronisation.
    serial: u32,
    /// Not zero while a thaw is owed.
    thaw_attempts: u8,
    /// The time of the newest poll or request.
    now_ms: u64,
    phase: Phase,
    /// When the synchronisation for the newest command was queued.
    began_ms: u64,
    output: heapless::Vec<u8, MAX_COMMAND_BYTES>,
    output_sent: usize,
    line: Line,
    freeze: Option<Freeze>,
    /// The token of the newest freeze that lasted until its tool ended it.
    completed: Option<u64>,
    listing: Option<Listing>,
    pings: Pings,
    clock: Option<ClockCheck>,
    health: Health,
    relay: Relay,
    /// Allocated by the first request, so never on a guest's exit path.
    interfaces: Vec<u8>,
}

impl Session {
    /// Starts a request, or reports how far it is. `now_ms` is by any monotonic clock.
    pub fn request(&mut self, request: Request, now_ms: u64) -> Reply<'_> {
        self.poll(now_ms);
        match request {
            Request::Interfaces => self.list_interfaces(),
            Request::Freeze(token) => self.hold_freeze(token),
            Request::Thaw(token) => self.release_freeze(token).into(),
            Request::Stream(token) => self.relay_message(token),
        }
    }

    /// Handles timeouts. Returns whether it must be called again soon, which only a request can make necessary again.
    pub fn poll(&mut self, now_ms: u64) -> bool {
        self.now_ms = now_ms;
        self.listing.take_if(|it| it.expires_ms <= now_ms);
        self.expire_freeze();
        match self.phase {
            _ if !self.has_waited(ANSWER_TIMEOUT_MS) => {}
            Phase::Idle | Phase::Executing(Command::Freeze) => {}
            Phase::Syncing(Command::Freeze) => self.end_freeze(Status::Silent),
            Phase::Syncing(Command::Interfaces) | Phase::Executing(Command::Interfaces) => {
                self.finish_listing(Status::Silent);
            }
            Phase::Syncing(Command::Health) | Phase::Executing(Command::Health) => {
                self.finish_health(Status::Silent)
            }
            Phase::Syncing(Command::Thaw) | Phase::Executing(Command::Thaw)
                if !self.has_waited(THAW_RETRY_MS) => {}
            Phase::Syncing(_) | Phase::Executing(_) | Phase::BackingOff => self.become_idle(),
        }
        self.expire_messages();
        self.thaw_if_due();
        self.query_health_if_wanted();
        self.phase != Phase::Idle || self.owes_thaw() || self.relay.is_in_use()
    }

    /// Whether an agent has ever had the port open. Only an open port is synchronised, and that count migrates.
    pub fn has_had_agent(&self) -> bool {
        self.is_connected || self.serial != 0
    }

    /// Asks the agent to power its guest off, unless it is absent or busy. Nothing answers that, so callers repeat it.
    /// A guest that `has_button` gets its first request by the button alone.
    pub fn shut_down(&mut self, has_button: bool, now_ms: u64) {
        self.poll(now_ms);
        let is_repeated = core::mem::replace(&mut self.was_asked_to_shut_down, true);
        if (is_repeated || !has_button) && self.phase == Phase::Idle && self.obstacle().is_none() {
            self.begin(Command::ShutDown);
        }
    }

    /// Pings the agent if that is due, and returns its [`liveness`](Self::liveness).
    pub fn ping(&mut self, now_ms: u64) -> Status {
        self.now_ms = now_ms;
        if self.pings.next_ms <= now_ms && !matches!(self.liveness(), Status::Absent | Status::Busy)
        {
            self.pings.next_ms = now_ms + PING_INTERVAL_MS;
            self.pings.unanswered_since_ms.get_or_insert(now_ms);
            // A command in flight serves as the ping.
            if self.phase == Phase::Idle && self.output().is_empty() {
                self.synchronise(Phase::Idle);
            }
        }
        self.liveness()
    }

    /// Whether the agent answers pings (`Done`), does not (`Silent`), or does not have the port open (`Absent`). There
    /// is no verdict before the first answer is due (`Pending`), or while it freezes, thaws or sets the clock (`Busy`).
    pub fn liveness(&self) -> Status {
        let is_overdue = |since_ms| self.now_ms >= since_ms + ANSWER_TIMEOUT_MS;
        match self.phase {
            _ if !self.is_connected => Status::Absent,
            Phase::Executing(Command::Freeze | Command::Thaw | Command::SetClock)
            | Phase::BackingOff => Status::Busy,
            _ if self.pings.unanswered_since_ms.is_some_and(is_overdue) => Status::Silent,
            _ if self.pings.has_answered => Status::Done,
            _ => Status::Pending,
        }
    }

    /// Reports that a program in the guest has opened or closed the port. Either way, bytes in flight are lost.
    pub fn set_connected(&mut self, is_connected: bool) {
        self.is_connected = is_connected;
        self.pings = Pings::default();
        self.health = Health::default();
        self.listing = None;
        self.end_freeze(Status::Lost);
        self.become_idle();
        self.thaw_if_due();
    }

    /// The bytes that wait to be sent to the agent.
    pub fn output(&self) -> &[u8] {
        match self.phase {
            Phase::Executing(Command::Stream) => self.relay.unsent(self.output_sent),
            _ => &self.output[self.output_sent..],
        }
    }

    /// Reports that the first `length` bytes of the [`output`](Self::output) have been sent.
    pub fn consume_output(&mut self, length: usize) {
        self.output_sent += length;
    }

    /// Takes bytes from the agent.
    pub fn receive(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.pings.unanswered_since_ms = None;
            self.pings.has_answered = true;
        }
        if self.phase == Phase::Executing(Command::Stream) {
            return self.receive_answer(bytes);
        }
        for &byte in bytes {
            match self.phase {
                Phase::Idle | Phase::BackingOff | Phase::Executing(Command::Stream) => return,
                Phase::Executing(Command::Interfaces) => {
                    self.interfaces.push(byte);
                    if byte == b'\n' || self.interfaces.len() == MAX_INTERFACES_BYTES {
                        self.finish_listing(Status::Done);
                    }
                }
                _ if byte == b'\n' => self.finish_line(),
                _ => {
                    if byte == DELIMITER {
                        self.line.clear();
                    }
                    // The rest of a long line is dropped.
                    let _ = self.line.push(byte);
                }
            }
        }
    }

    /// Writes what goes with the guest. A tool's hold on a freeze does not, so the next board thaws at once.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.bool(self.is_connected);
        to.u32(self.serial);
        to.u8(self.thaw_attempts);
    }

    /// Reads what [`to_record`](Self::to_record) wrote. The session is then to be polled.
    ///
    /// # Errors
    /// If no session can be in that state.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let session = Self {
            is_connected: from.bool("whether a port is open")?,
            serial: from.u32()?,
            thaw_attempts: from.u8()?,
            ..Self::default()
        };
        require(
            session.thaw_attempts <= THAW_ATTEMPTS,
            "the attempts to thaw",
        )?;
        Ok(session)
    }

    fn list_interfaces(&mut self) -> Reply<'_> {
        if let Some(Listing { status, serial, .. }) = self.listing {
            return Reply {
                status,
                serial,
                text: &self.interfaces,
            };
        }
        if let Some(status) = self.obstacle() {
            return status.into();
        }
        if self.phase == Phase::Idle
            || self.phase.is_about_clock()
            || self.phase.is_about(Command::Stream)
        {
            self.interfaces.clear();
            if self
                .interfaces
                .try_reserve_exact(MAX_INTERFACES_BYTES)
                .is_err()
            {
                return Status::Busy.into();
            }
            self.begin(Command::Interfaces);
        }
        Status::Pending.into()
    }

    fn finish_listing(&mut self, status: Status) {
        self.listing = Some(Listing {
            status,
            serial: self.serial,
            expires_ms: self.now_ms + INTERFACES_LIFETIME_MS,
        });
        self.become_idle();
    }

    fn has_waited(&self, duration_ms: u64) -> bool {
        self.now_ms >= self.began_ms + duration_ms
    }

    /// Why no new command can be sent for a tool.
    fn obstacle(&self) -> Option<Status> {
        if !self.is_connected {
            Some(Status::Absent)
        } else if self.is_freeze_held() {
            Some(Status::Busy)
        } else if self.owes_thaw() && self.has_waited(ANSWER_TIMEOUT_MS) {
            Some(Status::Silent)
        } else {
            self.owes_thaw().then_some(Status::Busy)
        }
    }

    /// Abandons the command in flight, if any, and synchronises for another.
    fn begin(&mut self, command: Command) {
        self.began_ms = self.now_ms;
        self.synchronise(Phase::Syncing(command));
    }

    fn synchronise(&mut self, phase: Phase) {
        self.serial = self.serial.wrapping_add(1);
        let mut sync = heapless::String::<MAX_COMMAND_BYTES>::new();
        writeln!(
            sync,
            r#"{{"execute":"guest-sync-delimited","arguments":{{"id":{}}}}}"#,
            self.serial
        )
        .expect("every command fits");
        self.enter(phase, &[&[DELIMITER], sync.as_bytes()]);
    }

    /// Sends a command for which the agent has been synchronised.
    fn execute(&mut self, command: Command) {
        let mut text = heapless::String::<MAX_COMMAND_BYTES>::new();
        let name = match command {
            Command::Interfaces => "guest-network-get-interfaces",
            Command::Freeze => "guest-fsfreeze-freeze",
            Command::Thaw => "guest-fsfreeze-thaw",
            Command::ReadClock => "guest-get-time",
            Command::SetClock => "guest-set-time",
            Command::TellTime(_) => "hearth-time",
            Command::Health => "hearth-health",
            Command::ShutDown => {
                return self.enter(Phase::Idle, &[b"{\"execute\":\"guest-shutdown\"}\n"]);
            }
            // The relay has the whole line.
            Command::Stream => return self.enter(Phase::Executing(command), &[]),
        };
        write!(text, r#"{{"execute":"{name}""#).expect("every command fits");
        match (command, &mut self.clock) {
            (Command::Freeze, _) => self.thaw_attempts = THAW_ATTEMPTS,
            (Command::SetClock, Some(check)) => {
                write!(text, r#","arguments":{{"time":{}}}"#, check.begin_attempt())
                    .expect("every command fits");
            }
            (Command::TellTime(unix_ms), _) => {
                write!(text, r#","arguments":{{"unix_ms":{unix_ms}}}"#)
                    .expect("every command fits");
            }
            _ => {}
        }
        self.enter(Phase::Executing(command), &[text.as_bytes(), b"}\n"]);
    }

    fn become_idle(&mut self) {
        self.enter(Phase::Idle, &[]);
    }

    fn enter(&mut self, phase: Phase, output: &[&[u8]]) {
        self.phase = phase;
        self.line.clear();
        self.output.clear();
        self.output_sent = 0;
        for part in output {
            self.output
                .extend_from_slice(part)
                .expect("every command fits");
        }
    }

    fn finish_line(&mut self) {
        let synced = self
            .line
            .strip_prefix(&[DELIMITER])
            .and_then(returned_number);
        let returned = returned_number(&self.line);
        let is_success = returned.is_some();
        match self.phase {
            Phase::Syncing(command) if synced == Some(self.serial.into()) => {
                self.execute(command);
            }
            Phase::Executing(Command::ReadClock) => {
                if let Some(check) = &mut self.clock {
                    check.record_reading(returned);
                }
                self.become_idle();
            }
            Phase::Executing(Command::Health) => self.finish_health(health::verdict(&self.line)),
            Phase::Executing(Command::SetClock | Command::TellTime(_)) => self.become_idle(),
            Phase::Executing(Command::Freeze) => self.finish_freeze(is_success),
            Phase::Executing(Command::Thaw) => self.finish_thaw(is_success),
            _ => {}
        }
        self.line.clear();
    }
}

/// The VALUE of `{"return": VALUE}`, which is all the JSON that the board understands.
fn returned_value(line: &[u8]) -> Option<&[u8]> {
    let mut rest = line.trim_ascii_end().strip_suffix(b"}")?;
    for token in ["{", "\"return\"", ":"] {
        rest = rest.trim_ascii_start().strip_prefix(token.as_bytes())?;
    }
    Some(rest.trim_ascii())
}

fn returned_number(line: &[u8]) -> Option<u64> {
    str::from_utf8(returned_value(line)?).ok()?.parse().ok()
}

fn returned_string(line: &[u8]) -> Option<&[u8]> {
    returned_value(line)?
        .strip_prefix(b"\"")?
        .strip_suffix(b"\"")
}
