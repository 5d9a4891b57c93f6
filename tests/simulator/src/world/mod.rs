//! A whole cluster in one process: boards, network, disks and time, moved from event to event by one seed.

use std::rc::Rc;

use cluster_proto::ids::{BoardSet, Epoch, GuestId, Micros, MigrationId};
use cluster_proto::node::Local;
use cluster_proto::replication::fault::Fault;
use cluster_proto::state::types::{Class, Outcome, Reason};
use cluster_proto::timing::Timing;

use crate::dice::Dice;
use crate::machine::{BOARDS, Clock, EffectQueue, GUESTS, Machine, Running, Work};
use crate::oracle::Oracle;
use crate::stats::Stats;
use crate::violation::Violation;

mod agenda;
mod boards;
mod checkpoints;
mod disks;
mod migrations;
mod network;
mod operator;
mod restores;
mod services;

use agenda::{Agenda, ScheduledEvent};
pub use checkpoints::InjectedBug;
pub use services::Workload;

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// How many boards, the witness included.
    pub boards: u8,
    /// Whether the last one is a witness.
    pub witness: bool,
    /// Whether the last board has no voter slot.
    pub seatless: bool,
    /// Which boards keep a journal.
    pub disks: u64,
    /// Whether nearly all that they write takes long.
    pub slow_disks: bool,
    /// The stated bound on drift, in parts per million; clocks use all of it.
    pub drift_ppm: u32,
    /// How patient it is.
    pub pace: Timing,
    /// How many guests.
    pub guests: u8,
    /// Whether every second board is of another class.
    pub mixed: bool,
    /// The deliberate fault to make.
    pub mutation: Option<cluster_proto::node::Mutation>,
}

/// From which description a board was packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packed {
    /// Its edition.
    pub edition: u32,
    /// How many boards it names.
    pub boards: u8,
    /// How many guests.
    pub guests: u8,
    /// How patient the cluster is to be.
    pub pace: Timing,
    /// Which of the cluster's keys it has; if it is not the first, the one before counts, too.
    pub key: u8,
}

impl Packed {
    /// The first edition.
    #[must_use]
    pub fn first(cast: &ClusterSpec) -> Self {
        Self {
            edition: 1,
            boards: cast.boards,
            guests: cast.guests,
            pace: cast.pace,
            key: 0,
        }
    }
}

impl ClusterSpec {
    /// The class of that board.
    #[must_use]
    pub fn class(&self, board: usize) -> Class {
        Class {
            processor: u32::from(self.mixed && board % 2 == 1),
            ..Class::NONE
        }
    }
}

/// How the network treats frames.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    /// Lost frames per million.
    pub loss: u32,
    /// Frames per million that arrive twice.
    pub twice: u32,
    /// Frames per million with a flipped bit.
    pub flipped: u32,
    /// The shortest delay in microseconds.
    pub delay_min: u64,
    /// The longest delay in microseconds.
    pub delay_max: u64,
}

/// Links of one millisecond, and no losses.
pub const FAIR: NetworkConditions = NetworkConditions {
    loss: 0,
    twice: 0,
    flipped: 0,
    delay_min: 900,
    delay_max: 1_100,
};

/// What a copy takes to start, in microseconds.
const START_MIN: u64 = 2_000;
const START_MAX: u64 = 60_000;
/// Frames that reach a paused board are kept for it for so long, in microseconds.
const PAUSE_BACKLOG: u64 = 400_000;

/// The simulated world.
pub struct World {
    /// Its cast.
    pub cast: ClusterSpec,
    /// True time in microseconds.
    pub now: u64,
    /// Its boards.
    pub machines: Vec<Machine>,
    /// The package of each board.
    pub packed: Vec<Packed>,
    /// The longest pace of any package that there was.
    pub longest_pace: Timing,
    /// Further boards that their packages give no vote.
    pub non_voters: BoardSet,
    /// Whether a package with an even number of boards gives the last one no vote, as real ones do.
    pub has_odd_voters: bool,
    /// Whether owners wait for their standbys as real boards do, and not during outages. Otherwise they give up at any
    /// moment.
    pub pauses_standby_timers: bool,
    /// A board without random numbers.
    pub nameless: Option<usize>,
    /// Frames from the first to the second do not arrive.
    pub cut: [[bool; BOARDS]; BOARDS],
    /// Frames for everybody do not arrive from the first at the second.
    pub no_multicast: [[bool; BOARDS]; BOARDS],
    /// The weather.
    pub weather: NetworkConditions,
    /// How likely a write breaks its disk, per million.
    pub disk_fails: u32,
    /// Whether some journal writes take far longer than the others.
    pub has_slow_writes: bool,
    /// The end and the duration of each slow journal write so far.
    slow_writes: Vec<(u64, u64)>,
    /// How likely a power cut damages the last record of a journal, per million.
    pub disk_damages: u32,
    /// How likely a start fails, per million.
    pub start_fails: u32,
    /// How likely a move or a new standby is given up, per million.
    pub move_fails: u32,
    /// How likely a tool does not bring all of a guest, per million.
    pub restore_fails: u32,
    /// The deliberate fault that boards make with checkpoints.
    pub slip: Option<InjectedBug>,
    /// That of their cluster states, from their next boot on.
    pub cluster_state_fault: Fault,
    /// Whether a property that does not hold ends the run. It is off for runs that break an assumption on purpose.
    pub is_judged: bool,
    /// Who looks.
    pub oracle: Oracle,
    /// What was counted.
    pub stats: Stats,
    dice: Dice,
    agenda: Agenda,
    kept: Vec<network::Kept>,
    tray: EffectQueue,
    request: u64,
    operator: operator::Operator,
    data_planes: services::DataPlanes,
    /// Outcomes of orders, with the time at which they came.
    pub answers: u64,
    /// When each guest was last told to start, and where.
    pub started: [(u64, usize, Epoch); GUESTS],
}

impl World {
    /// Boards without power.
    #[must_use]
    pub fn new(cast: ClusterSpec, seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let drift = i64::from(cast.drift_ppm);
        let machines = (0..usize::from(cast.boards))
            .map(|at| {
                // The bound is used to its ends: every second clock is as fast or as slow as it may be.
                let ppm = match dice.below(4) {
                    0 => drift,
                    1 => -drift,
                    _ => dice.between(0, 2 * cast.drift_ppm as u64) as i64 - drift,
                };
                let clock = Clock {
                    base: dice.between(1, Clock::MAX_BASE),
                    ppm,
                };
                let witness = cast.witness && at + 1 == usize::from(cast.boards);
                Machine::new(clock, cast.disks & (1 << at) != 0, witness)
            })
            .collect();
        let operator = operator::Operator::new(cast.boards, dice.roll());
        Self {
            non_voters: BoardSet(0),
            has_odd_voters: false,
            pauses_standby_timers: false,
            nameless: None,
            packed: vec![Packed::first(&cast); cast.boards.into()],
            longest_pace: cast.pace,
            cast,
            now: 0,
            machines,
            cut: [[false; BOARDS]; BOARDS],
            no_multicast: [[false; BOARDS]; BOARDS],
            weather: FAIR,
            disk_fails: disks::BREAKS,
            has_slow_writes: true,
            slow_writes: Vec::new(),
            disk_damages: disks::DAMAGED,
            start_fails: 0,
            move_fails: 0,
            restore_fails: 0,
            slip: None,
            cluster_state_fault: Fault::NONE,
            is_judged: true,
            oracle: Oracle::default(),
            stats: Stats::default(),
            dice,
            agenda: Agenda::default(),
            kept: Vec::new(),
            tray: EffectQueue::default(),
            request: 0,
            operator,
            data_planes: services::DataPlanes::default(),
            answers: 0,
            started: [(0, 0, Epoch(0)); GUESTS],
        }
    }

    fn schedule(&mut self, at: u64, what: ScheduledEvent) {
        self.agenda.plan(at.max(self.now), what);
    }

    /// Goes on to true time `until`.
    ///
    /// # Errors
    /// The first property that does not hold.
    pub fn run_to(&mut self, until: u64) -> Result<(), Violation> {
        while self.next_at().is_some_and(|at| at <= until) {
            self.next_event()?;
        }
        self.now = until;
        Ok(())
    }

    /// When something happens next.
    #[must_use]
    pub fn next_at(&self) -> Option<u64> {
        self.agenda.next_at()
    }

    /// Lets what is next happen.
    ///
    /// # Errors
    /// The first property that does not hold.
    pub fn next_event(&mut self) -> Result<(), Violation> {
        let Some((at, what)) = self.agenda.next() else {
            return Ok(());
        };
        self.now = at;
        self.step(what)
    }

    fn lives(&self, board: usize, life: u64) -> bool {
        self.machines[board].on && self.machines[board].life == life
    }

    fn step(&mut self, what: ScheduledEvent) -> Result<(), Violation> {
        match what {
            ScheduledEvent::Arrive {
                to,
                from,
                life,
                touched,
                frame,
            } => self.arrive(to, from, life, touched, frame),
            ScheduledEvent::Wake { board, life } => {
                if !self.lives(board, life) || (self.machines[board].wake_at > self.now) {
                    return Ok(());
                }
                if self.machines[board].node.halt().is_some() {
                    self.stats.see("board_halted");
                    self.crash(board);
                    return Ok(());
                }
                if let Some(at) = self.paused(board) {
                    self.machines[board].wake_at = at;
                    self.schedule(at, ScheduledEvent::Wake { board, life });
                    return Ok(());
                }
                self.enter(board, |node, now, tray| node.tick(now, tray))
            }
            ScheduledEvent::Local { board, life, event } => {
                if !self.lives(board, life) {
                    return Ok(());
                }
                if let Some(at) = self.paused(board) {
                    self.schedule(at, ScheduledEvent::Local { board, life, event });
                    return Ok(());
                }
                self.enter(board, |node, now, tray| node.local(now, event, tray))
            }
            ScheduledEvent::Transfer(transfer) => self.transfer(transfer),
            ScheduledEvent::Checkpoint(stream) => self.checkpoint(stream),
            ScheduledEvent::Brought {
                board,
                life,
                guest,
                epoch,
            } => self.brought(board, life, (guest, epoch)),
            ScheduledEvent::DataPlanes => self.poll_data_planes(),
            ScheduledEvent::Tool => {
                self.wake_tool();
                Ok(())
            }
            ScheduledEvent::Disk { board, life } => {
                if self.lives(board, life) {
                    self.tend_disk(board)?;
                }
                Ok(())
            }
        }
    }

    fn paused(&self, board: usize) -> Option<u64> {
        let until = self.machines[board].paused_until;
        (until > self.now).then_some(until)
    }

    fn arrive(
        &mut self,
        to: usize,
        from: usize,
        life: u64,
        touched: bool,
        frame: Rc<[u8]>,
    ) -> Result<(), Violation> {
        if to == operator::OPERATOR {
            self.arrive_at_tool(&frame);
            return Ok(());
        }
        if !self.machines[to].on {
            return Ok(());
        }
        if let Some(at) = self.paused(to) {
            if at - self.now < PAUSE_BACKLOG {
                self.schedule(
                    at,
                    ScheduledEvent::Arrive {
                        to,
                        from,
                        life,
                        touched,
                        frame,
                    },
                );
            }
            return Ok(());
        }
        let mut accepted = false;
        self.enter(to, |node, now, tray| {
            accepted = node.receive(now, &frame, tray)
        })?;
        if accepted && from != operator::OPERATOR {
            self.oracle
                .accepted(to, from, life, touched, &self.machines)?;
        }
        Ok(())
    }

    /// Calls a node, checks every property, and carries out what it wants.
    fn enter(
        &mut self,
        board: usize,
        call: impl FnOnce(&mut crate::machine::SimNode, Micros, &mut EffectQueue),
    ) -> Result<(), Violation> {
        self.stats.steps += 1;
        let mut tray = std::mem::take(&mut self.tray);
        let machine = &mut self.machines[board];
        self.oracle.moves.live(machine, self.now);
        let local = machine.clock.local(self.now);
        let memory = machine.node.storage_id();
        call(&mut machine.node, local, &mut tray);
        if machine.node.storage_id() != memory {
            self.oracle.forgot(memory);
        }
        for work in tray.0.drain(..) {
            self.carry_out(board, work)?;
        }
        self.tray = tray;
        self.drop_arrived(board);
        self.drop_standbys(board);
        let (oracle, stats) = (&mut self.oracle, &mut self.stats);
        let verdict = oracle.check(board, self.now, &self.machines, stats);
        self.judge(verdict)?;
        self.plan_wake(board);
        Ok(())
    }

    fn judge(&self, verdict: Result<(), Violation>) -> Result<(), Violation> {
        if self.is_judged { verdict } else { Ok(()) }
    }

    fn plan_wake(&mut self, board: usize) {
        let machine = &mut self.machines[board];
        let due = machine
            .clock
            .when(machine.node.deadline())
            .max(self.now + 1);
        if machine.wake_at <= self.now || due < machine.wake_at {
            machine.wake_at = due;
            let life = machine.life;
            self.schedule(due, ScheduledEvent::Wake { board, life });
        }
    }

    fn carry_out(&mut self, board: usize, work: Work) -> Result<(), Violation> {
        let life = self.machines[board].life;
        match work {
            Work::Send(to, frame) => {
                let verdict = self.oracle.votes.sent(to, &frame);
                self.judge(verdict)?;
                self.send(board, to, frame);
            }
            Work::Persist(place, record) => self.write(board, place, record),
            Work::Start(guest, epoch, arrived) => self.start(board, guest, epoch, arrived)?,
            Work::Move(guest, epoch, id, to) => self.begin_move(board, guest, epoch, (id, to)),
            Work::Abandon(guest, id) => self.abandon(board, guest, id),
            Work::Protect(guest, id, to, wanted) => self.protect(board, guest, (id, to), wanted)?,
            Work::Unprotect(guest, id) => self.unprotect(board, guest, id),
            Work::Renew(guest, from, to) => self.renew(board, guest, from, to),
            Work::Freeze(guest, _) => {
                if let Some(copy) = &mut self.machines[board].copies[guest.at()] {
                    copy.frozen = true;
                }
                self.stats.see("frozen");
            }
            Work::Resume(guest, epoch) => {
                self.stats.see("resumed");
                if let Some(copy) = &mut self.machines[board].copies[guest.at()]
                    && copy.epoch == epoch
                {
                    copy.frozen = false;
                    let verdict = self.oracle.moves.taken_over(board, guest, copy.count);
                    self.judge(verdict)?;
                }
            }
            Work::Destroy(guest, epoch) => {
                self.machines[board].copies[guest.at()] = None;
                self.machines[board].awaited[guest.at()] = None;
                let event = Local::Gone {
                    guest,
                    epoch,
                    reason: Reason::Operator,
                };
                let delay = self.dice.between(100, 5_000);
                self.schedule(
                    self.now + delay,
                    ScheduledEvent::Local { board, life, event },
                );
            }
            Work::PressButton(guest, epoch) => self.press_button(board, guest, epoch),
            Work::Withdraw(address) => {
                self.stats.see("address_withdrawn");
                self.oracle.announcers.withdraw(board, address);
            }
            Work::Answer(id, outcome) => {
                self.answers += 1;
                if id.operator == boards::REFORMER {
                    let done = matches!(outcome, Outcome::Done { .. });
                    self.stats
                        .see(if done { "reformed" } else { "reform_refused" });
                }
            }
        }
        Ok(())
    }

    fn start(
        &mut self,
        board: usize,
        guest: GuestId,
        epoch: Epoch,
        arrived: Option<MigrationId>,
    ) -> Result<(), Violation> {
        let verdict = self.oracle.start(board, guest, epoch, &self.machines);
        self.judge(verdict)?;
        self.started[guest.at()] = (self.now, board, epoch);
        let count = match arrived {
            Some(id) if id.is_of_file() => {
                self.await_tool(board, guest, epoch);
                return Ok(());
            }
            Some(id) => match self.wake_standby(board, guest, id)? {
                Some(count) => count,
                None => self.take_over(board, guest, (epoch, id))?,
            },
            None => {
                self.stats.see("guest_booted");
                self.data_planes.started_at[guest.at()] = self.now;
                self.oracle.moves.begin()
            }
        };
        self.start_copy(board, guest, epoch, count);
        Ok(())
    }

    /// A board has all that a copy is made of, and starts it.
    fn start_copy(&mut self, board: usize, guest: GuestId, epoch: Epoch, count: u64) {
        let delay = self.dice.between(START_MIN, START_MAX);
        let event = if self.dice.chance(self.start_fails) {
            self.stats.see("start_failed");
            Local::Gone {
                guest,
                epoch,
                reason: Reason::StartFailed,
            }
        } else {
            self.machines[board].copies[guest.at()] = Some(Running::new(epoch, count));
            Local::Started { guest, epoch }
        };
        let life = self.machines[board].life;
        self.schedule(
            self.now + delay,
            ScheduledEvent::Local { board, life, event },
        );
    }
}
