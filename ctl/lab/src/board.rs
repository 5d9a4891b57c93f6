//! A board: a QEMU process, its sockets, and what its console said; or a witness in its place.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use hearth_common::private;
use lab_clock::{Served, start};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, setsockopt, socketpair, sockopt};
use nix::unistd::Pid;

use super::plan::{BoardKind, BoardPlan, Emulated, NETDEVS, Witness};
use super::protocol::{BoardState, Condition};
use super::scrollback::Scrollback;
use super::sd_card::{ModelSdCard, SdCard};
use super::spawn::spawn;
use super::starved::Starved;
use super::switch::random::Seed;
use super::switch::{Mac, PortId};

/// What may be typed ahead of a board, bytes.
pub const MAX_TYPED: usize = 64 << 10;
/// A console's log grows to this, bytes.
const MAX_LOG: u64 = 256 << 20;
/// What a link's socket holds, bytes of frames with the kernel's own overhead. The system may allow less.
const SOCKET_BUFFER: usize = 1 << 20;
/// What a board's own lines begin with.
const OWN: &str = "hearth: ";
/// The longest line that is kept whole, bytes.
const MAX_LINE: usize = 200;
/// Lines that wait to be taken.
const MAX_LINES: usize = 256;
/// What of QEMU's complaints is shown, bytes.
const MAX_COMPLAINT: u64 = 2000;
/// The name of the QMP event for a board that resets itself, with its quotes.
const RESET_EVENT: &[u8] = b"\"RESET\"";

/// A board.
#[derive(Debug)]
pub struct Board {
    /// What it is made from.
    pub plan: BoardPlan,
    /// True once it has left the cluster for good.
    pub is_removed: bool,
    /// Its link.
    pub port: PortId,
    /// That of its second NIC, if it has one.
    pub second: Option<PortId>,
    /// How it is.
    pub condition: Condition,
    /// What its console said.
    pub said: Scrollback,
    /// QEMU, while it runs.
    pub process: Option<Process>,
    /// Its disk, if that is a model SD card.
    pub sd_card: Option<SdCard>,
    /// Its USB disks stay unplugged when it restarts.
    is_unplugged: bool,
    starts: u32,
    starved: Starved,
    log: File,
    log_path: PathBuf,
    logged: u64,
    complaints: PathBuf,
    /// The line that its console has begun.
    line: Vec<u8>,
    /// Lines of the board's own that were not taken yet.
    lines: Vec<String>,
}

/// The lab's ends of a board's networks: of its card, and of its second one.
pub type Networks = (OwnedFd, Option<OwnedFd>);

/// A QEMU.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The board's end of the console.
    pub console: UnixStream,
    /// QEMU's own control, which greets when the board is made. A witness has none.
    pub control: Option<UnixStream>,
    /// What was typed and not yet taken.
    pub typed: VecDeque<u8>,
}

impl Process {
    fn signal(&self, signal: Signal) -> Result<(), String> {
        // The child is not reaped before `try_wait` says so, and its number is its own until then.
        let pid = Pid::from_raw(self.child.id().cast_signed());
        kill(pid, signal).map_err(|error| format!("cannot send {signal} to process {pid}: {error}"))
    }
}

impl Board {
    /// A board that has not been started. Its logs of earlier labs are emptied.
    ///
    /// # Errors
    /// If the logs cannot be written.
    pub fn new(
        plan: BoardPlan,
        (port, second): (PortId, Option<PortId>),
        folder: &std::path::Path,
        seed: Seed,
    ) -> Result<Self, String> {
        let log_path = folder.join(format!("{}.log", plan.name));
        let complaints = folder.join(format!("{}.qemu.log", plan.name));
        let create = |path: &PathBuf| {
            private::create(path)
                .map_err(|error| format!("cannot write {}: {error}", path.display()))
        };
        create(&complaints)?;
        let kind = match &plan.what {
            BoardKind::Emulated(board) if board.disk.is_some() => board.machine.sd_card,
            _ => None,
        };
        let seed = seed.of(&plan.name).of("sd-card");
        Ok(Self {
            sd_card: kind.map(|kind| SdCard::new(ModelSdCard::new(kind, seed.0))),
            log: create(&log_path)?,
            plan,
            port,
            second,
            condition: Condition::Ended("not started".into()),
            said: Scrollback::default(),
            process: None,
            is_removed: false,
            is_unplugged: false,
            starts: 0,
            starved: Starved::default(),
            log_path,
            logged: 0,
            complaints,
            line: Vec::new(),
            lines: Vec::new(),
        })
    }

    /// Starts QEMU, and gives the lab's ends of its networks; or a witness, whose network is in the lab.
    ///
    /// # Errors
    /// Why it cannot be started.
    pub fn start(
        &mut self,
        qemu: &std::path::Path,
        clock: BorrowedFd<'_>,
    ) -> Result<Option<Networks>, String> {
        let complaints = OpenOptions::new().append(true).open(&self.complaints);
        let complaints = complaints.map_err(|error| cannot_start(&self.plan.name, error))?;
        let (process, network) = match &self.plan.what {
            BoardKind::Emulated(board) => {
                let power_on = |(card, disk): (&mut SdCard, &PathBuf)| {
                    card.power_on(disk, board.machine.cache != "unsafe")
                        .map_err(|error| format!("cannot use {}: {error}", disk.display()))
                };
                let card = self.sd_card.as_mut().zip(board.disk.as_ref());
                let card = card.map(power_on).transpose()?;
                let (process, network) =
                    start_qemu(qemu, &self.plan, board, card, complaints, clock)
                        .inspect_err(|_| self.sd_card.iter_mut().for_each(SdCard::power_off))
                        .map_err(|error| cannot_start(&qemu.display().to_string(), error))?;
                self.condition = Condition::Starting;
                (process, Some(network))
            }
            BoardKind::Witness(witness) => {
                let process =
                    start_witness(witness).map_err(|error| cannot_start(&self.plan.name, error))?;
                // It does not greet.
                self.condition = Condition::Running;
                (process, None)
            }
        };
        self.process = Some(process);
        self.starved = Starved::default();
        self.starts += 1;
        if self.is_unplugged {
            self.plug(false)?;
        }
        Ok(network)
    }

    /// Takes QEMU's greeting, if it is there: the board is made, and runs. Returns true if it has reset itself since.
    pub fn read_control(&mut self) -> bool {
        let Some(control) = self.process.as_mut().and_then(|it| it.control.as_mut()) else {
            return false;
        };
        let mut messages = Vec::new();
        // It ends with `WouldBlock`, or because QEMU has exited, which the supervisor learns by a signal.
        let _ = control.read_to_end(&mut messages);
        if !messages.is_empty() && self.condition == Condition::Starting {
            self.condition = Condition::Running;
        }
        messages
            .windows(RESET_EVENT.len())
            .any(|it| it == RESET_EVENT)
    }

    /// Makes the NIC at `port` report its link as up or down, if it is one of this board's.
    pub fn set_carrier(&mut self, port: PortId, is_up: bool) {
        let nic = [Some(self.port), self.second]
            .iter()
            .position(|it| *it == Some(port));
        let control = self.process.as_mut().and_then(|it| it.control.as_mut());
        if let Some((nic, control)) = nic.zip(control) {
            let arguments = serde_json::json!({ "name": NETDEVS[nic], "up": is_up });
            let command = serde_json::json!({ "execute": "set_link", "arguments": arguments });
            // It fails only if QEMU has exited, or has been paused during hundreds of changes.
            let _ = control.write_all(command.to_string().as_bytes());
        }
    }

    /// Plugs its USB disks in, or unplugs them.
    ///
    /// # Errors
    /// It has none.
    pub fn plug(&mut self, is_plugged: bool) -> Result<(), String> {
        let commands = match &self.plan.what {
            BoardKind::Emulated(board) => board.plug_commands(is_plugged),
            BoardKind::Witness(_) => String::new(),
        };
        if commands.is_empty() {
            return Err(format!(
                "{} has no USB disk. Set `ssd_size` or `disk_bus = \"usb\"` under [lab], and start the lab again",
                self.plan.name
            ));
        }
        self.is_unplugged = !is_plugged;
        if let Some(control) = self.process.as_mut().and_then(|it| it.control.as_mut()) {
            // It fails only if QEMU has exited.
            let _ = control.write_all(commands.as_bytes());
        }
        Ok(())
    }

    /// Takes what the console says; whether the console has ended.
    pub fn listen(&mut self) -> bool {
        /// What is read before others have their turn, bytes.
        const TURN: usize = 64 << 10;
        let mut chunk = [0; 16 << 10];
        let mut taken = 0;
        while taken < TURN {
            let Some(process) = &mut self.process else {
                return true;
            };
            match process.console.read(&mut chunk) {
                Ok(0) => return true,
                Ok(length) => {
                    taken += length;
                    self.say(&chunk[..length]);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return error.kind() != io::ErrorKind::WouldBlock,
            }
        }
        false
    }

    fn say(&mut self, bytes: &[u8]) {
        self.said.push(bytes);
        self.logged += bytes.len() as u64;
        if self.logged <= MAX_LOG {
            // A full disk costs the log, not the lab.
            let _ = self.log.write_all(bytes);
        }
        self.collect_lines(bytes);
    }

    /// Keeps the lines that are the board's own.
    fn collect_lines(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' => {
                    let line = std::mem::take(&mut self.line);
                    let own = line.strip_prefix(OWN.as_bytes());
                    if let Some(own) = own.filter(|_| self.lines.len() < MAX_LINES) {
                        let text = String::from_utf8_lossy(own).trim_end().to_string();
                        self.lines.push(text);
                    }
                }
                _ if self.line.len() < MAX_LINE => self.line.push(*byte),
                _ => {}
            }
        }
    }

    /// Lines of the board's own that came since somebody asked.
    pub fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// Types what is waiting, as far as the board takes it.
    pub fn type_on(&mut self) {
        let Some(process) = &mut self.process else {
            return;
        };
        while !process.typed.is_empty() {
            match process.console.write(process.typed.as_slices().0) {
                Ok(length) => drop(process.typed.drain(..length)),
                Err(_) => return,
            }
        }
    }

    /// Adds to what is typed, as far as there is room; gives how much was.
    pub fn type_in(&mut self, bytes: &[u8]) -> usize {
        let Some(process) = &mut self.process else {
            return bytes.len();
        };
        let taken = bytes.len().min(MAX_TYPED - process.typed.len());
        process.typed.extend(&bytes[..taken]);
        self.type_on();
        taken
    }

    /// Whether what was typed waits for the board to take it.
    pub fn is_typing(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| !process.typed.is_empty())
    }

    /// Sends a signal to QEMU.
    ///
    /// # Errors
    /// If it does not run.
    pub fn signal(&mut self, signal: Signal) -> Result<(), String> {
        let process = self.process.as_ref();
        let process = process.ok_or_else(|| self.not_running())?;
        process.signal(signal)?;
        match (signal, &self.condition) {
            (Signal::SIGSTOP, _) => self.condition = Condition::Paused,
            (Signal::SIGCONT, Condition::Paused) => self.condition = Condition::Running,
            _ => {}
        }
        Ok(())
    }

    /// Its process, to be served by this machine.
    pub fn served(&self) -> Option<Served> {
        let process = self.process.as_ref()?;
        Some(Served {
            process: process.child.id(),
            may_stop: self.condition == Condition::Paused,
        })
    }

    /// How long this machine has kept it from a core since somebody asked, if that is worth telling.
    pub fn take_starved(&mut self) -> Option<Duration> {
        let process = self.process.as_ref()?;
        self.starved.sample(process.child.id())
    }

    /// Says that the board does not run, and what helps.
    pub fn not_running(&self) -> String {
        let name = &self.plan.name;
        let how = match &self.condition {
            Condition::Ended(how) => how.as_str(),
            _ => "not started",
        };
        format!("board {name} does not run ({how}): `hearth lab restart {name}` starts it")
    }

    /// Whether QEMU has ended; if so its last words are taken, and it is forgotten.
    pub fn reap(&mut self) -> bool {
        let Some(process) = &mut self.process else {
            return false;
        };
        let Ok(Some(status)) = process.child.try_wait() else {
            return false;
        };
        // Nobody writes any more, so this comes to an end.
        while !self.listen() {}
        self.process = None;
        self.sd_card.iter_mut().for_each(SdCard::power_off);
        self.condition = Condition::Ended(describe(status));
        true
    }

    /// If it has ended: how, and the end of what QEMU complained of.
    pub fn failed_start(&self) -> Option<String> {
        let Condition::Ended(how) = &self.condition else {
            return None;
        };
        let text = std::fs::read(&self.complaints).unwrap_or_default();
        let from = text.len().saturating_sub(MAX_COMPLAINT as usize);
        let name = &self.plan.name;
        let complaint = String::from_utf8_lossy(&text[from..]);
        let what = format!("board {name} exited right after its start: {how}");
        Some(format!("{what}\n{}", complaint.trim()))
    }

    /// For the operator.
    pub fn state(&self) -> BoardState {
        BoardState {
            name: self.plan.name.clone(),
            condition: self.condition.clone(),
            pid: self.process.as_ref().map(|process| process.child.id()),
            mac: Mac(self.plan.mac).to_string(),
            starts: self.starts,
            log: self.log_path.clone(),
            said: self.said.end(),
        }
    }
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(0), _) => "turned itself off".into(),
        (Some(code), _) => format!("QEMU ended with exit code {code}"),
        (None, Some(signal)) => match Signal::try_from(signal) {
            Ok(Signal::SIGKILL) => "killed".into(),
            Ok(signal) => format!("ended by {signal}"),
            Err(_) => format!("ended by signal {signal}"),
        },
        (None, None) => "ended".into(),
    }
}

fn cannot_start(what: &str, error: io::Error) -> String {
    format!("cannot start {what}: {error}")
}

/// The ends of a network, the lab's and a board's.
fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (ours, its) = socketpair(
        AddressFamily::Unix,
        SockType::Datagram,
        None,
        SockFlag::SOCK_CLOEXEC,
    )?;
    for end in [&ours, &its] {
        // The system's default works too, with shorter queues.
        let _ = setsockopt(end, sockopt::SndBuf, &SOCKET_BUFFER);
    }
    Ok((ours, its))
}

/// Starts QEMU; gives the lab's ends of its networks.
fn start_qemu(
    qemu: &std::path::Path,
    plan: &BoardPlan,
    board: &Emulated,
    sd_card: Option<UnixStream>,
    complaints: File,
    clock: BorrowedFd<'_>,
) -> io::Result<(Process, Networks)> {
    let (ours, network) = pair()?;
    let (our_second, second) = plan.link.map(|_| pair()).transpose()?.unzip();
    let (console, board_console) = UnixStream::pair()?;
    let (mut control, board_control) = UnixStream::pair()?;
    // QEMU takes no command and reports no event before this one.
    control.write_all(br#"{"execute":"qmp_capabilities"}"#)?;
    for end in [&console, &control] {
        end.set_nonblocking(true)?;
    }
    let ends: [OwnedFd; 2] = [board_console.into(), board_control.into()];
    let numbers = ends.each_ref().map(|end| end.as_raw_fd());
    let card = (plan.mac, network.as_raw_fd());
    let second_card = plan.link.zip(second.as_ref().map(|it| it.as_raw_fd()));
    let disk = sd_card.as_ref().map(|it| it.as_raw_fd());
    let mut command = Command::new(qemu);
    command
        .args(board.arguments(&plan.name, numbers, card, second_card, disk))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(complaints);
    let mut inherited = Vec::from(ends);
    inherited.push(network);
    inherited.extend(second);
    inherited.extend(sd_card.map(OwnedFd::from));
    inherited.extend(start::follow(&mut command, clock)?);
    if let Some(rate) = board.machine.clock_rate_ppm() {
        start::set_rate(&mut command, rate);
    }
    let process = Process {
        child: spawn(command, inherited)?,
        console,
        control: Some(control),
        typed: VecDeque::new(),
    };
    Ok((process, (ours, our_second)))
}

/// Starts a witness; all that it says is its console's.
fn start_witness(witness: &Witness) -> io::Result<Process> {
    let (console, own) = UnixStream::pair()?;
    console.set_nonblocking(true)?;
    let own = OwnedFd::from(own);
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(&witness.arguments)
        .stdin(Stdio::null())
        .stdout(own.try_clone()?)
        .stderr(own);
    Ok(Process {
        child: spawn(command, Vec::new())?,
        console,
        control: None,
        typed: VecDeque::new(),
    })
}
