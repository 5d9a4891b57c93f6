//! The main loop of a simulated week: faults, load reports and decisions at every step.

use super::faults::{Faults, Liar};
use super::judge::Judge;
use super::live::{Outcome, RunOptions, WeekRun};
use super::{BOARDS, GUESTS, STEP, WEEK, Week};
use crate::dice::Dice;
use cluster_proto::balance::Controller;
use cluster_proto::contention::CORE;
use cluster_proto::ids::{BoardId, Micros, MigrationId};

impl Week {
    /// Lives it.
    pub fn live(&self, way: RunOptions) -> Outcome {
        let mut living = WeekRun {
            week: self,
            way,
            places: self.places(),
            steering: Box::new(Controller::NEW),
            judge: Judge::default(),
            told: [const { None }; BOARDS],
            in_flight: [(MigrationId(0), 0); GUESTS],
            made: [const { Vec::new() }; GUESTS],
            outcome: Outcome::default(),
            now: Micros(0),
        };
        living.places.settings.balances = way.balances;
        let mut troubles = way.troubles.then(|| Faults::new(self.seed, &mut living));
        let mut liar = way.lies.then(|| Liar::new(self.seed));
        living.lead(Micros(0));
        let mut dice = Dice::new(self.seed);
        let mut backlog = vec![0.0; self.guests.len()];
        for step in 0..WEEK {
            let now = Micros((step * STEP) as u64 * 1_000_000);
            living.now = now;
            if let Some(troubles) = &mut troubles {
                troubles.poll(&mut living, now, step);
            }
            let fail = troubles.as_ref().is_some_and(Faults::migrations_fail);
            living.carry_on(step, fail);
            for at in 0..self.boards {
                let board = BoardId(at as u8);
                let mut load = self.run(&mut dice, &living.places, board, step, &mut backlog);
                let waited = load.guests.iter().map(|it| f64::from(it.waited));
                living.outcome.waited += waited.sum::<f64>() / f64::from(CORE) * STEP as f64;
                if let Some(liar) = liar.as_mut().filter(|_| at == 0) {
                    liar.twist(step, &mut load);
                }
                let is_silent = troubles.as_ref().is_some_and(|it| it.silences(board));
                if !is_silent && living.places.tenure(board).0 != 0 {
                    living.judge.record_load(now, &living.places, board, &load);
                    living.told[at] = Some((now, load));
                }
            }
            if way.balances {
                let all_vote = !troubles.as_ref().is_some_and(Faults::is_voter_missing);
                living.steer(now, step, all_vote);
            }
            if living.outcome.violation.is_some() {
                break;
            }
        }
        living.outcome
    }
}
