//! The lab's one process: it has the switch, the boards as children, and the control socket.
//!
//! Everything happens in one thread, which waits for sockets, signals and the next moment that something is due. That
//! thread is also the boards' parent: when it ends, however it ends, the kernel kills them (see [`super::spawn`]).
//! [`boards`] are watched, [`network`] carries their frames, [`clients`] talks with the operator's tool, [`commands`]
//! does what it asks for ([`trials`] starts boards from files that they may not keep, [`roster`] adds and removes
//! them), [`hardware`] times their links and SD cards, [`journal`] remembers what happened.

mod boards;
mod clients;
mod commands;
mod hardware;
mod journal;
mod network;
mod roster;
mod token;
mod trials;

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::rc::Rc;
use std::time::Duration;

use lab_clock::{Clock, Pace};
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signal::Signal;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::time::TimeSpec;
use nix::sys::timer::{Expiration, TimerSetTimeFlags};
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use smoltcp::wire::Ipv4Cidr;

use super::board::Board;
use super::dhcp::{DhcpServer, Leases};
use super::forward::Forwarder;
use super::gateway::Gateway;
use super::plan::{BoardKind, LAB_LINK, Plan, SECOND};
use super::ports::{Batch, Ports};
use super::protocol::{LabState, address_prefix, name_taken};
use super::starved::LOOK_EVERY;
use super::station::time::TimeServer;
use super::switch::pipe::Time;
use super::switch::random::Seed;
use super::switch::{PortId, Segment, Switch};
use clients::Client;
use journal::Entries;
use network::{AccessPoint, GATEWAY_LOG, STATION_MAC};
use token::Token;
use trials::Trial;

/// All boards must run within this.
const START: Duration = Duration::from_secs(120);
/// Boards that are told to end and have not by then are killed.
const END: Duration = Duration::from_secs(3);
/// Events taken at once.
const EVENTS: usize = 64;

/// Tells whoever began the lab how that went; false if nobody is there to hear it.
type Report<'r> = Box<dyn FnOnce(Result<LabState, String>) -> bool + 'r>;

/// A running lab.
struct Supervisor<'r> {
    plan: Plan,
    clock: Clock,
    journal: Entries,
    epoll: Rc<Epoll>,
    signals: SignalFd,
    timer: TimerFd,
    /// What the timer waits for, and since which look at the clock.
    armed: Option<(Time, u64)>,
    /// None once the lab has ended, so that its name is free for whoever is told so.
    listener: Option<UnixListener>,
    /// The process with which the lab ends.
    owner: Option<OwnedFd>,
    switch: Switch,
    ports: Ports,
    batch: Batch,
    boards: Vec<Board>,
    /// Boards that are started again when they have ended.
    revive: Vec<bool>,
    /// Boards that are on trial.
    trials: Vec<Option<Trial>>,
    forwarder: Forwarder,
    forwarder_port: PortId,
    /// The forwarder is to have a turn.
    forward: bool,
    forward_due: Option<Time>,
    /// The stations by which clients exchange datagrams with boards: the first shares the forwarder's link, each
    /// witness has one.
    access_points: Vec<AccessPoint>,
    /// It shares the forwarder's link, too.
    time_server: TimeServer,
    dhcp: Option<DhcpServer>,
    gateway: Option<Gateway>,
    clients: HashMap<u64, Client>,
    next_client: u64,
    /// Something has happened that clients may wait for.
    news: bool,
    report: Option<Report<'r>>,
    /// The lab ends; by then.
    ending: Option<Time>,
    /// When boards are looked at that this machine may keep from a core.
    look_due: Time,
    /// Why, if not because it was told to.
    trouble: Option<String>,
}

/// Runs a lab until it is told to end. `report` hears once whether its boards have begun to run.
///
/// # Errors
/// Why it could not begin or go on; then `report` has heard the same, unless it had been called before.
pub fn run<'r>(
    plan: Plan,
    report: impl FnOnce(Result<LabState, String>) -> bool + 'r,
) -> Result<(), String> {
    let mut report: Option<Report<'r>> = Some(Box::new(report));
    let result = Supervisor::new(plan).and_then(|mut supervisor| {
        supervisor.report = report.take();
        let result = supervisor.run();
        report = supervisor.report.take();
        result
    });
    // By now its sockets are closed.
    if let (Err(trouble), Some(report)) = (&result, report.take()) {
        report(Err(trouble.clone()));
    }
    result
}

impl<'r> Supervisor<'r> {
    fn new(plan: Plan) -> Result<Self, String> {
        let name = &plan.name;
        let address = format!("{}{name}", address_prefix());
        let listener = SocketAddr::from_abstract_name(address)
            .and_then(|address| UnixListener::bind_addr(&address))
            .map_err(|error| match error.kind() {
                io::ErrorKind::AddrInUse => name_taken(name),
                _ => format!("cannot listen for commands: {error}"),
            })?;
        Self::with(plan, listener).map_err(|error: Errors| error.0)
    }

    /// The rest of the making, with the name taken.
    fn with(plan: Plan, listener: UnixListener) -> Result<Self, Errors> {
        listener.set_nonblocking(true)?;
        let mask = Signal::SIGTERM | Signal::SIGINT | Signal::SIGHUP | Signal::SIGCHLD;
        mask.thread_block()?;
        let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        let timer = TimerFd::new(
            ClockId::CLOCK_MONOTONIC,
            TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC,
        )?;
        let epoll = Rc::new(Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?);
        let clock = Clock::new(plan.pace)?;

        let mut switch = Switch::new(Seed(plan.seed), plan.line);
        let mut boards = Vec::new();
        for board in &plan.boards {
            let port = switch.add(&board.name, Segment::Network);
            let second = board.link.map(|_| {
                let name = format!("{}{SECOND}", board.name);
                switch.add(&name, Segment::Link)
            });
            boards.push(Board::new(
                board.clone(),
                (port, second),
                &plan.folder,
                Seed(plan.seed),
            )?);
        }
        let forwarder_port = switch.add(LAB_LINK, Segment::Network);
        switch.set_all_faults(plan.faults);
        let mut ports = Ports::new(switch.ports().count(), Rc::clone(&epoll), clock.epoch());
        ports.plug_inside(forwarder_port);
        let mut access_points = vec![AccessPoint::new(forwarder_port, STATION_MAC, None)];
        for board in &boards {
            if let BoardKind::Witness(witness) = &board.plan.what {
                let address = Some(witness.address);
                access_points.push(AccessPoint::new(board.port, board.plan.mac, address));
            }
        }
        let address = plan.address.map(|it| Ipv4Cidr::new(it.address, it.prefix));
        let mut forwarder = Forwarder::new(address, plan.seed, Time(0))?;
        for wish in &plan.forwards {
            let listen = |port| (Ipv4Addr::LOCALHOST, port).into();
            let own = forwarder.add(listen(wish.port), wish.to);
            own.or_else(|_| forwarder.add(listen(0), wish.to))?;
        }

        let input = |token: Token| EpollEvent::new(EpollFlags::EPOLLIN, token.number());
        epoll.add(&signals, input(Token::Signals))?;
        epoll.add(&timer, input(Token::Timer))?;
        epoll.add(&listener, input(Token::Listener))?;
        epoll.add(forwarder.events(), input(Token::Forwarder))?;
        let owner = plan.owner.map(process).transpose()?;
        if let Some(owner) = &owner {
            epoll.add(owner, input(Token::Owner))?;
        }
        let start_gateway =
            || Gateway::start(&plan.qemu, plan.subnet, &plan.folder.join(GATEWAY_LOG));
        let gateway = plan.has_gateway.then(start_gateway).transpose()?;
        if let Some(gateway) = &gateway {
            epoll.add(gateway, input(Token::Gateway))?;
        }
        let leases = Leases::load(
            plan.subnet,
            plan.folder.join("leases.json"),
            plan.configurations.clone(),
        );
        Ok(Self {
            dhcp: plan
                .has_dhcp
                .then(|| DhcpServer::new(plan.subnet, plan.has_gateway, leases)),
            gateway,
            revive: vec![false; boards.len()],
            trials: boards.iter().map(|_| None).collect(),
            time_server: TimeServer::new(&plan.time, clock.epoch()),
            plan,
            clock,
            journal: Entries::default(),
            epoll,
            signals,
            timer,
            armed: None,
            listener: Some(listener),
            owner,
            switch,
            ports,
            batch: Batch::new(),
            boards,
            forwarder,
            forwarder_port,
            forward: false,
            forward_due: None,
            access_points,
            clients: HashMap::new(),
            next_client: 0,
            news: true,
            report: None,
            ending: None,
            look_due: Time(0),
            trouble: None,
        })
    }

    fn now(&self) -> Time {
        // 584 years fit.
        Time(self.clock.now().as_nanos() as u64)
    }

    fn after(&self, duration: Duration) -> Time {
        self.now().plus(duration.as_nanos() as u64)
    }

    fn run(&mut self) -> Result<(), String> {
        if self.clock.pace() != self.plan.pace {
            self.note(
                "this machine does not report how long boards wait for a core, so the lab runs in real time",
            );
        }
        for board in 0..self.boards.len() {
            if let Err(trouble) = self.start(board) {
                self.fail(trouble);
                break;
            }
        }
        let mut events = [EpollEvent::empty(); EVENTS];
        loop {
            self.turn();
            if self.ending.is_some() && self.boards.iter().all(|board| board.process.is_none()) {
                break;
            }
            self.arm();
            self.ports.flush();
            let count = match self.epoll.wait(&mut events, EpollTimeout::NONE) {
                Ok(count) => count,
                Err(Errno::EINTR) => 0,
                Err(error) => return Err(format!("cannot wait for events: {error}")),
            };
            for event in &events[..count] {
                self.event(Token::of(event.data()), event.events());
            }
        }
        self.ports.end_captures(None);
        self.listener = None;
        self.notify_shutdown();
        self.trouble.take().map_or(Ok(()), Err)
    }

    fn event(&mut self, token: Token, flags: EpollFlags) {
        match token {
            Token::Network(board) => self.on_network(Some(self.boards[board].port), flags),
            Token::Second(board) => self.on_network(self.boards[board].second, flags),
            Token::Forwarder => self.forward = true,
            Token::Timer => {
                // It is armed again for whatever is due next.
                let _ = self.timer.wait();
                self.armed = None;
                self.news = true;
            }
            Token::Console(board) => self.on_console(board),
            Token::Control(board) => self.on_control(board, flags),
            Token::SdCard(board) => self.on_sd_card(board),
            Token::Gateway => self.gateway.iter_mut().for_each(Gateway::read),
            Token::Signals => {
                self.take_signals();
                self.check_gateway();
            }
            Token::Owner => self.lose_owner(),
            Token::Listener => self.accept(),
            Token::Client(number) => self.on_client(number, flags),
        }
    }

    /// What is to be done after events, and when something is due.
    fn turn(&mut self) {
        let boards = self.boards.iter().filter_map(Board::served);
        let clients = self.clients.values().filter_map(Client::served);
        self.clock.turn(boards.chain(clients));
        let now = self.now();
        self.switch.poll(now, &mut self.ports);
        self.poll_hardware(now);
        self.turn_forwarder(now);
        self.send_frames(now);
        self.note_guests();
        self.end_trials(now);
        if self.news {
            self.news = false;
            self.announce(now);
            self.settle(now);
            self.serve_clients();
        }
        // By a time that waits for them no board misses anything.
        if now >= self.look_due && self.clock.pace() == Pace::Real {
            self.note_starved();
            self.look_due = self.after(LOOK_EVERY);
        }
        if self.ending.is_some_and(|limit| now >= limit) {
            for board in &mut self.boards {
                // A board that has ended needs no signal.
                let _ = board.signal(Signal::SIGKILL);
            }
            self.ending = Some(self.after(END));
        }
    }

    fn arm(&mut self) {
        let waiting = self.clients.values().filter_map(Client::deadline);
        let starting = self.report.as_ref().map(|_| Time(START.as_nanos() as u64));
        let answers = self.forward || self.ports.has_inside();
        let due = [
            self.switch.next_due(),
            self.switch.next_link_up(),
            self.next_sd_card_due(),
            self.forward_due,
            self.dhcp.as_ref().and_then(DhcpServer::next_due),
            self.ending,
            starting,
            self.next_trial(),
            (self.clock.pace() == Pace::Real).then_some(self.look_due),
            (answers || self.news).then_some(Time(0)),
        ];
        let due = due.into_iter().flatten().chain(waiting).min();
        let due = due.unwrap_or(Time(u64::MAX));
        let wanted = Some((due, self.clock.looks()));
        if wanted == self.armed {
            return;
        }
        // A timer of nothing would never end.
        let left = self
            .clock
            .wait(Duration::from_nanos(due.0))
            .max(Duration::from_nanos(1));
        let set = self.timer.set(
            Expiration::OneShot(TimeSpec::from_duration(left)),
            TimerSetTimeFlags::empty(),
        );
        if let Err(error) = set {
            eprintln!("timer: {error}");
        }
        self.armed = wanted;
    }

    /// How the lab is.
    fn state(&self) -> LabState {
        LabState {
            lab: self.plan.name.clone(),
            pid: std::process::id(),
            folder: self.plan.folder.clone(),
            cluster: self.plan.cluster.clone(),
            seed: self.plan.seed,
            pace: self.clock.pace(),
            speed: self.clock.speed(),
            clock: self.clock.path(),
            boards: self
                .boards
                .iter()
                .filter(|it| !it.is_removed)
                .map(Board::state)
                .collect(),
            forwards: self.forwarder.list(),
            captures: self.ports.captures(),
        }
    }
}

/// A process as a file that can be read when it has ended (pidfd_open(2)).
fn process(number: u32) -> Result<OwnedFd, Errors> {
    let trouble = || {
        Errors(format!(
            "there is no process {number} with which the lab could end"
        ))
    };
    let process = i32::try_from(number).ok().and_then(Pid::from_raw);
    pidfd_open(process.ok_or_else(trouble)?, PidfdFlags::empty()).map_err(|_| trouble())
}

/// Any of the errors of making a lab, as what is said of it.
struct Errors(String);

impl From<String> for Errors {
    fn from(error: String) -> Self {
        Self(error)
    }
}

impl From<io::Error> for Errors {
    fn from(error: io::Error) -> Self {
        Self(format!("cannot set the lab up: {error}"))
    }
}

impl From<Errno> for Errors {
    fn from(error: Errno) -> Self {
        Self::from(io::Error::from(error))
    }
}
