//! A week, lived step by step: boards tell how busy they are, the cluster decides, and its cluster state follows.

use std::ops::AddAssign;

use cluster_proto::balance::{Controller, Rule};
use cluster_proto::ids::{BoardId, GuestId, Micros, MigrationId, Term};
use cluster_proto::service::load::BoardLoad;
use cluster_proto::service::time::FIRST_MS;
use cluster_proto::state::types::{Command, Entry, Observation, Reason};

use super::judge::{Judge, Violation};
use super::{BOARDS, DAY, GUESTS, HOUR, Places, STEP, Week};

/// Of a guest's memory a step copies so many MiB.
const COPIED: usize = 100 * STEP;

/// How a week is lived.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// Whether guests leave busy boards by themselves.
    pub balances: bool,
    /// Whether boards are lost, drained and silent now and then, moves fail, leaders change, and operators give orders.
    pub troubles: bool,
    /// Whether one board lies about how busy it is, each hour in another way.
    pub lies: bool,
    /// The rule that the cluster breaks: a deliberate fault.
    pub broken: Option<Rule>,
}

/// What became of a week.
#[derive(Debug, Default)]
pub struct Outcome {
    /// For so long guests waited for cores, seconds of a core.
    pub waited: f64,
    /// So many times the cluster moved guests by itself.
    pub moves: usize,
    /// The most that it moved one guest within a day.
    pub most_moves: usize,
    /// So many of the moves did not pay within an hour.
    pub regretted: usize,
    /// So many times the cluster gave a guest another cap.
    pub scaled: usize,
    /// So many brought a guest back to a board that it had left within two hours before.
    pub returned: usize,
    /// The first rule that was not kept. The week ends with it.
    pub violation: Option<Violation>,
}

impl AddAssign for Outcome {
    fn add_assign(&mut self, other: Self) {
        self.waited += other.waited;
        self.moves += other.moves;
        self.most_moves = self.most_moves.max(other.most_moves);
        self.regretted += other.regretted;
        self.returned += other.returned;
        self.scaled += other.scaled;
        self.violation = self.violation.take().or(other.violation);
    }
}

/// A move that the cluster made by itself.
pub(super) struct AutomaticMigration {
    step: usize,
    from: BoardId,
}

/// A week that is being lived.
pub(super) struct WeekRun<'w> {
    pub week: &'w Week,
    pub way: RunOptions,
    pub places: Places,
    pub steering: Box<Controller<BOARDS, GUESTS>>,
    pub judge: Judge,
    /// What boards have said last, and when.
    pub told: [Option<(Micros, BoardLoad)>; BOARDS],
    /// The move that is under way for each guest, and since which step.
    pub in_flight: [(MigrationId, usize); GUESTS],
    pub made: [Vec<AutomaticMigration>; GUESTS],
    pub outcome: Outcome,
    pub now: Micros,
}

/// The time of day at a moment of the week.
fn unix_ms(now: Micros) -> u64 {
    FIRST_MS + now.0 / 1_000
}

impl WeekRun<'_> {
    /// A leader begins, who knows the cluster state alone.
    pub fn lead(&mut self, now: Micros) {
        self.steering.begin(now, Some(unix_ms(now)), &self.places);
        self.steering.balancer.broken = self.way.broken;
    }

    /// Carries a log entry out, and has a moment agreed after what happened by it.
    pub fn apply(&mut self, command: Command) {
        let term = Term(1);
        let index = self.places.index.next();
        self.places.apply(index, &Entry { term, command });
        let newest = self.places.events.iter().last();
        if newest.is_some_and(|event| event.index == index) {
            let at = unix_ms(self.now);
            self.apply(Command::Clock { at });
        }
    }

    /// The leader does what follows from how busy boards are.
    pub fn steer(&mut self, now: Micros, step: usize, all_vote: bool) {
        let told = (0..).map(BoardId).zip(&self.told);
        let told =
            told.filter_map(|(board, told)| Some((board, told.as_ref()?.0, &told.as_ref()?.1)));
        self.steering.observe(now, &self.places, told);
        let Some(command) = self.steering.next(now, &self.places, all_vote) else {
            return;
        };
        if let Command::Cap { guest, cap, .. } = command {
            self.outcome.scaled += 1;
            let judged = self.judge.check_cap(now, &self.places, (guest, cap));
            self.outcome.violation = judged.err();
        }
        let Command::Relieve {
            guest, to, reason, ..
        } = command
        else {
            return self.apply(command);
        };
        self.judge.all_vote = all_vote;
        let from = self.places.guest(guest).expect("a guest").owner;
        let judged = self
            .judge
            .check(now, &self.places, (guest, [from, to], reason));
        self.outcome.violation = judged.err();
        if reason == Reason::Balanced {
            self.count(step, guest, [from, to]);
        }
        self.apply(command);
        let goes = self
            .places
            .guest(guest)
            .is_some_and(|it| it.moving.is_some());
        assert!(goes || self.way.broken.is_some(), "the ledger refuses it");
        self.judge.moved(now, guest, reason);
    }

    fn count(&mut self, step: usize, guest: GuestId, boards: [BoardId; 2]) {
        let made = &mut self.made[guest.at()];
        let returns = |it: &AutomaticMigration| it.from == boards[1] && it.step + 2 * HOUR > step;
        self.outcome.returned += usize::from(made.iter().any(returns));
        made.push(AutomaticMigration {
            step,
            from: boards[0],
        });
        let today = made.iter().filter(|it| it.step + DAY > step).count();
        self.outcome.most_moves = self.outcome.most_moves.max(today);
        self.outcome.moves += 1;
        let pays = self.week.pays(&self.places, step, guest, boards);
        self.outcome.regretted += usize::from(!pays);
    }

    /// Copies guests that are moved, and hands over or gives up those whose time has come.
    pub fn carry_on(&mut self, step: usize, fail: bool) {
        for at in 0..self.week.guests.len() {
            let id = GuestId(at as u16);
            let moving = self.places.guest(id).and_then(|it| it.moving.clone());
            let Some(order) = moving else {
                continue;
            };
            if self.in_flight[at].0 != order.id {
                self.in_flight[at] = (order.id, step);
            }
            let takes = (self.week.guests[at].memory_mib as usize).div_ceil(COPIED);
            if step < self.in_flight[at].1 + takes {
                continue;
            }
            let (guest, epoch) = (id, self.places.epoch(id));
            if fail {
                let (id, reason) = (order.id, Reason::NotConverged);
                let seen = Observation::Stays { id, reason };
                self.apply(Command::Observe { guest, epoch, seen });
                continue;
            }
            self.apply(Command::Hand {
                guest,
                epoch,
                complete: Some(order.id),
                reason: Reason::None,
            });
            self.runs(guest);
        }
    }

    /// A guest's owner says that it runs.
    pub fn runs(&mut self, guest: GuestId) {
        let (epoch, seen) = (self.places.epoch(guest), Observation::Running {});
        self.apply(Command::Observe { guest, epoch, seen });
    }
}
