//! How boards keep a standby up to date: a stop, the checkpoint in two halves, and the standby's word that it has both.
//! Each step may meet a board that is off, asleep or cut off.

use cluster_proto::ids::{BoardId, GuestId, MigrationId};
use cluster_proto::node::{Arrival, Local};
use cluster_proto::state::types::{Protection, Reason, Replica, SetChange};

use super::{ScheduledEvent, World};
use crate::machine::{Gate, StandbyCopy};
use crate::violation::{Violation, violation};

/// Before each stop, in microseconds.
const GAP_MIN: u64 = 5_000;
const GAP_MAX: u64 = 100_000;
/// What each other step takes, or another try at it.
const STEP_MIN: u64 = 500;
const STEP_MAX: u64 = 30_000;
/// Tries after which an owner gives up: some long before a fence can be agreed, some long after.
const TRIES_MIN: u64 = 6;
const TRIES_MAX: u64 = 40;

/// Deliberate faults of boards, each of which breaks one rule of `docs/concepts/protection.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Output leaves when its checkpoint is taken, and not when that is acknowledged.
    OutputEarly,
    /// What comes of a checkpoint goes into the copy at once.
    NotStaged,
    /// The copy starts before the last whole checkpoint is applied.
    StartsUnapplied,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The owner takes a checkpoint.
    Stop,
    /// That half of it reaches the standby.
    Deliver(usize),
    /// The standby's word reaches the owner.
    Acknowledge,
}

/// The checkpoints of one guest for one standby.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stream {
    from: usize,
    life: u64,
    to: usize,
    guest: GuestId,
    /// The copy with which the standby begins. It names the stream.
    blank: StandbyCopy,
    /// The guest's state at the last stop.
    state: u64,
    step: Step,
    /// How often this step was tried, and how often one may be.
    tries: u64,
    timeout: u64,
}

impl World {
    pub(super) fn protect(
        &mut self,
        board: usize,
        guest: GuestId,
        (id, to): (MigrationId, BoardId),
        wanted: Protection,
    ) -> Result<(), Violation> {
        let machine = &mut self.machines[board];
        let Some(copy) = &mut machine.copies[guest.at()] else {
            // It ended by itself, and the node is about to hear of it.
            return Ok(());
        };
        if copy.gate.is_some() || copy.moved.is_some() {
            return violation(
                "one purpose",
                format!("guest {guest} is to get a backup as {copy:?}"),
            );
        }
        copy.gate = Some(Gate {
            id,
            cleared: None,
            safe: 0,
            is_given_up: false,
        });
        let blank = StandbyCopy {
            era: machine.node.era(),
            epoch: copy.epoch,
            id,
            wanted,
            staged: [None; 2],
            memory: [None; 2],
        };
        let timeout = match self.pauses_standby_timers {
            true => TRIES_MAX,
            false => self.dice.between(TRIES_MIN, TRIES_MAX),
        };
        let stream = Stream {
            from: board,
            life: machine.life,
            to: to.at(),
            guest,
            blank,
            state: 0,
            step: Step::Stop,
            tries: 0,
            timeout,
        };
        match self.dice.chance(self.move_fails) {
            true => self.give_standby_up(board, guest, Reason::DestinationRefused),
            false => self.plan_step(stream, Step::Stop, 0),
        }
        Ok(())
    }

    pub(super) fn unprotect(&mut self, board: usize, guest: GuestId, id: MigrationId) {
        if let Some(copy) = &mut self.machines[board].copies[guest.at()] {
            copy.gate.take_if(|it| it.id == id);
        }
    }

    /// The driver on `board` gives a guest's standby up. Output goes on waiting.
    pub fn give_standby_up(&mut self, board: usize, guest: GuestId, reason: Reason) {
        let life = self.machines[board].life;
        if let Some(copy) = &mut self.machines[board].copies[guest.at()]
            && let Some(gate) = &mut copy.gate
        {
            gate.is_given_up = true;
            let event = Local::Unbacked {
                guest,
                epoch: copy.epoch,
                id: gate.id,
                reason,
            };
            self.stats.see("backup_given_up");
            self.schedule(self.now, ScheduledEvent::Local { board, life, event });
        }
    }

    /// A guest's copy on `board` asks for an in-sync set of these boards.
    ///
    /// # Errors
    /// The first property that does not hold.
    pub fn ask_for_set(
        &mut self,
        board: usize,
        guest: GuestId,
        boards: &[usize],
    ) -> Result<(), Violation> {
        let machine = &self.machines[board];
        let Some((copy, known)) =
            machine.copies[guest.at()].zip(machine.node.cluster_state().replicas(guest))
        else {
            return Ok(());
        };
        let nodes = boards.iter().map(|at| &self.machines[*at].node);
        let in_sync = nodes.map(|it| Replica {
            board: it.board(),
            incarnation: it.incarnation(),
            name: 1,
        });
        let change = SetChange {
            sizes: [1].into_iter().collect(),
            from: known.generation,
            to: known.generation + 1,
            in_sync: in_sync.collect(),
        };
        self.enter(board, |node, now, tray| {
            node.request_in_sync_set(now, (guest, copy.epoch), change, tray)
        })
    }

    /// Makes a standby's copy the guest, if that order brought one. Returns the state with which it runs.
    pub(super) fn wake_standby(
        &mut self,
        board: usize,
        guest: GuestId,
        id: MigrationId,
    ) -> Result<Option<u64>, Violation> {
        let machine = &mut self.machines[board];
        let Some(mut standby) = machine.standbys[guest.at()].take_if(|it| it.id == id) else {
            return Ok(None);
        };
        if self.slip != Some(InjectedBug::StartsUnapplied) {
            standby.apply();
        }
        self.oracle.outputs.may_resume(guest.at(), &standby)?;
        let replicas = machine.node.cluster_state().replicas(guest);
        if replicas.is_some_and(|it| it.on(machine.node.board()).is_none()) {
            return violation(
                "one moment",
                format!("guest {guest} goes on at board {board}, which is out of step"),
            );
        }
        if standby.staged[0].is_some() {
            self.stats.see("half_checkpoint_dropped");
        }
        self.stats.see("guest_continued");
        // From here on it goes another way than its lost life did.
        Ok(Some(self.oracle.moves.begin()))
    }

    /// A board drops the copies that it is no standby for any more.
    pub(super) fn drop_standbys(&mut self, board: usize) {
        let machine = &mut self.machines[board];
        let node = &machine.node;
        for (guest, slot) in (0..).map(GuestId).zip(&mut machine.standbys) {
            slot.take_if(|it| {
                it.era != node.era() || node.arrival(guest, it.epoch, it.id) == Arrival::Over
            });
        }
    }

    fn plan_step(&mut self, stream: Stream, step: Step, tries: u64) {
        let delay = match step {
            Step::Stop => self.dice.between(GAP_MIN, GAP_MAX),
            Step::Deliver(_) | Step::Acknowledge => self.dice.between(STEP_MIN, STEP_MAX),
        };
        self.schedule(
            self.now + delay,
            ScheduledEvent::Checkpoint(Stream {
                step,
                tries,
                ..stream
            }),
        );
    }

    /// The next step of a checkpoint.
    pub(super) fn checkpoint(&mut self, mut stream: Stream) -> Result<(), Violation> {
        let Stream {
            from, to, guest, ..
        } = stream;
        let StandbyCopy {
            epoch, id, wanted, ..
        } = stream.blank;
        if let Some(at) = self.paused(from) {
            self.schedule(at, ScheduledEvent::Checkpoint(stream));
            return Ok(());
        }
        // What is on its way arrives, whatever has become of its sender.
        let is_done = match stream.step {
            Step::Stop => true,
            Step::Deliver(half) => self.carries(from, to) && self.stage(&stream, half),
            Step::Acknowledge => self.carries(to, from),
        };
        let is_paused = self.pauses_standby_timers && self.machines[from].node.is_in_outage();
        let lives = self.lives(from, stream.life);
        let copy = self.machines[from].copies[guest.at()].as_mut();
        let Some(copy) = copy.filter(|it| lives && it.epoch == epoch) else {
            return Ok(());
        };
        let Some(gate) = copy
            .gate
            .as_mut()
            .filter(|it| it.id == id && !it.is_given_up)
        else {
            return Ok(());
        };
        match stream.step {
            step if !is_done && stream.tries < stream.timeout => {
                self.plan_step(stream, step, stream.tries + u64::from(!is_paused))
            }
            _ if !is_done => self.give_standby_up(from, guest, Reason::DestinationLost),
            Step::Stop => {
                stream.state = copy.count;
                if wanted == Protection::Memory
                    && (gate.cleared.is_none() || self.slip == Some(InjectedBug::OutputEarly))
                {
                    gate.cleared = Some(copy.count);
                }
                self.plan_step(stream, Step::Deliver(0), 0);
            }
            Step::Deliver(0) => self.plan_step(stream, Step::Deliver(1), 0),
            Step::Deliver(_) => self.plan_step(stream, Step::Acknowledge, 0),
            Step::Acknowledge => {
                gate.cleared = gate.cleared.and(Some(stream.state));
                gate.safe += 1;
                if gate.safe == 1 {
                    self.stats.see("backup_ready");
                    let event = Local::Backed { guest, epoch, id };
                    self.enter(from, |node, now, tray| node.local(now, event, tray))?;
                }
                self.plan_step(stream, Step::Stop, 0);
            }
        }
        let era = self.oracle.era();
        self.oracle
            .outputs
            .check(from, self.now, &self.machines, era, &mut self.stats)
    }

    fn carries(&mut self, from: usize, to: usize) -> bool {
        let listens = self.machines[to].on && self.paused(to).is_none();
        listens && !self.cut[from][to] && !self.dice.chance(self.weather.loss)
    }

    /// Whether the standby takes half a checkpoint. It applies the one before as late as it may.
    fn stage(&mut self, stream: &Stream, half: usize) -> bool {
        let (guest, blank) = (stream.guest, stream.blank);
        let machine = &mut self.machines[stream.to];
        let (node, slot) = (&machine.node, &mut machine.standbys[guest.at()]);
        let is_awaited = node.era() == blank.era
            && node.arrival(guest, blank.epoch, blank.id) == Arrival::Awaited;
        let is_started = slot.is_none() && node.cluster_state().epoch(guest) != blank.epoch;
        if !is_awaited || is_started {
            return false;
        }
        let standby = slot.get_or_insert(blank);
        standby.apply();
        standby.staged[half] = Some(stream.state);
        if self.slip == Some(InjectedBug::NotStaged) {
            standby.memory[half] = Some(stream.state);
        }
        true
    }
}
