//! Weeks in the life of guests that use cores now more, now less, with and without a cluster that balances itself.
//!
//! What each guest wants is drawn beforehand, so that both lives of a week are the same but for where guests are, and
//! so that it can be said of each move whether somebody who knew the next hour would have made it. `run` runs them,
//! `faults` sees to it that not all goes well, and `judge` knows the rules.

mod faults;
mod judge;
mod live;
mod run;

use cluster_proto::contention::{CORE, Demand, contention};
use cluster_proto::ids::{BoardId, GuestId, Incarnation, Tenure};
use cluster_proto::placement::{Choice, choose};
use cluster_proto::service::load::{BoardLoad, GuestLoad, PERIOD};
use cluster_proto::shares::share_of;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Board, Capacity, NewGuest, Phase};

use crate::dice::Dice;
pub use judge::Violation;
pub use live::{Outcome, RunOptions};

/// Between two times that boards tell of their load, seconds.
pub const STEP: usize = (PERIOD.0 / 1_000_000) as usize;
const HOUR: usize = 3_600 / STEP;
const DAY: usize = 24 * HOUR;
const WEEK: usize = 7 * DAY;
/// Work that nobody waits for any longer, seconds of a core for each vCPU.
const GIVEN_UP: f64 = 30.0;
/// What copying a MiB takes, seconds of a core.
const COPY: f64 = 0.02;

const BOARDS: usize = 8;
const GUESTS: usize = 32;
type Places = ClusterState<BOARDS, GUESTS, 1>;

/// How a guest's need of cores changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Hardly.
    Steady,
    /// With the hour.
    Daily,
    /// From nothing to all that it can get, and back: for a time of which most are short and a few very long.
    Bursts,
}

/// A guest, and what it wants.
struct GuestDemand {
    vcpus: u16,
    memory_mib: u32,
    /// Of each of its vCPUs, for each step the share of the time that it wants a core.
    wants: Vec<f32>,
}

/// A week that guests have before them.
pub struct Week {
    boards: usize,
    cores: u16,
    guests: Vec<GuestDemand>,
    seed: u64,
}

/// From 0 to 1.
fn share(dice: &mut Dice) -> f64 {
    dice.below(1 << 32) as f64 / (1u64 << 32) as f64
}

/// About normal, with a deviation of one.
fn noise(dice: &mut Dice) -> f64 {
    (0..12).map(|_| share(dice)).sum::<f64>() - 6.0
}

/// Seconds that a burst or a pause lasts: Pareto's distribution, from `least` on.
fn lasting(dice: &mut Dice, least: f64) -> f64 {
    const ALPHA: f64 = 1.5;
    least * (1.0 - share(dice)).max(1e-6).powf(-1.0 / ALPHA)
}

impl Kind {
    fn wants(self, dice: &mut Dice, mean: f64) -> Vec<f32> {
        let mut drift = 0.0;
        let phase = share(dice);
        let (mut is_on, mut left) = (false, 0.0);
        (0..WEEK)
            .map(|step| {
                drift = drift * 0.95 + noise(dice) * 0.02;
                let hour = step as f64 / DAY as f64 + phase;
                let want = match self {
                    Self::Steady => mean + drift,
                    Self::Daily => {
                        mean * (1.0 + 0.8 * (hour * std::f64::consts::TAU).sin()) + drift
                    }
                    Self::Bursts => {
                        while left <= 0.0 {
                            is_on = !is_on;
                            // On for so much of the time that the mean is right.
                            let least = if is_on {
                                200.0
                            } else {
                                200.0 * (1.0 - mean) / mean
                            };
                            left += lasting(dice, least);
                        }
                        left -= STEP as f64;
                        if is_on { 1.0 + drift } else { 0.02 }
                    }
                };
                want.clamp(0.0, 1.0) as f32
            })
            .collect()
    }
}

impl Week {
    /// So many boards of four cores, and guests that want so much of them on the average.
    pub fn new(seed: u64, boards: usize, load: f64, kinds: &[Kind]) -> Self {
        let mut dice = Dice::new(seed);
        let cores = 4;
        let mut guests = Vec::new();
        let mut free = boards as f64 * f64::from(cores) * load;
        while free > 0.0 && guests.len() < GUESTS {
            let kind = kinds[dice.pick(kinds.len())];
            let vcpus = 1 << dice.below(3);
            let mean = 0.1 + 0.4 * share(&mut dice);
            free -= mean * f64::from(vcpus);
            guests.push(GuestDemand {
                vcpus,
                memory_mib: 256 << dice.below(3),
                wants: kind.wants(&mut dice, mean),
            });
        }
        Self {
            boards,
            cores,
            guests,
            seed,
        }
    }

    fn places(&self) -> Places {
        let mut places = Places::new();
        places.boards[..self.boards].fill_with(|| Some(board(self.cores)));
        for (at, life) in self.guests.iter().enumerate() {
            let id = GuestId(places.create_guest(&new_guest(at, life)).expect("a place"));
            let Choice::Board(to) = choose(&places, id) else {
                panic!("no room for guest {at}");
            };
            put(&mut places, id, to);
        }
        places
    }

    /// What the guests of a board do for a step: each second each vCPU wants a core or none, and those share them, each
    /// guest as far as its cap goes.
    fn run(
        &self,
        dice: &mut Dice,
        places: &Places,
        board: BoardId,
        step: usize,
        backlog: &mut [f64],
    ) -> BoardLoad {
        let there: Vec<usize> = places.owned_by(board).map(|it| it.0.at()).collect();
        let mut spent = vec![(0.0, 0.0); there.len()];
        for _ in 0..STEP {
            let wanting: Vec<f64> = there
                .iter()
                .map(|&at| {
                    let life = &self.guests[at];
                    let vcpus = f64::from(life.vcpus);
                    let late = backlog[at] / vcpus;
                    let chance = (f64::from(life.wants[step]) + late).min(1.0);
                    let wants = (0..life.vcpus).filter(|_| share(dice) < chance).count() as f64;
                    backlog[at] += f64::from(life.wants[step]) * vcpus;
                    let cap = share_of(places, GuestId(at as u16)).cap;
                    // Beyond its cap it waits for nobody.
                    if cap == 0 {
                        wants
                    } else {
                        wants.min(f64::from(cap) / 100.0)
                    }
                })
                .collect();
            let all: f64 = wanting.iter().sum();
            let served = (f64::from(self.cores) / all).min(1.0);
            for ((wants, spent), &at) in wanting.iter().zip(&mut spent).zip(&there) {
                spent.0 += wants * served;
                spent.1 += wants * (1.0 - served);
                let most = GIVEN_UP * f64::from(self.guests[at].vcpus);
                backlog[at] = (backlog[at] - wants * served).clamp(0.0, most);
            }
        }
        let part = |time: f64| (time / STEP as f64 * f64::from(CORE)) as u16;
        let guests = spent.iter().zip(&there).map(|(spent, &at)| GuestLoad {
            guest: GuestId(at as u16),
            used: part(spent.0),
            waited: part(spent.1),
        });
        BoardLoad {
            cores: self.cores,
            used: part(spent.iter().map(|it| it.0).sum()),
            memory_free_mib: 0,
            guests: guests.collect(),
        }
    }

    /// Whether somebody who knew the next hour would have moved that guest: it saves more than it costs by the end of
    /// the hour, or more than twice as much by an earlier moment, at which it could be made good again.
    fn pays(&self, places: &Places, step: usize, guest: GuestId, boards: [BoardId; 2]) -> bool {
        let waits = |step: usize, at: BoardId, with: bool| {
            let others = places.owned_by(at).map(|it| it.0).filter(|it| *it != guest);
            let there = others.chain(with.then_some(guest)).map(|it| {
                let life = &self.guests[it.at()];
                let cores = f64::from(life.wants[step]) * f64::from(life.vcpus);
                Demand {
                    vcpus: life.vcpus,
                    cores: (cores * f64::from(CORE)) as u32,
                }
            });
            f64::from(contention(self.cores, there)) / f64::from(CORE) * STEP as f64
        };
        let [from, to] = boards;
        let saves = |step: usize| {
            waits(step, from, true) + waits(step, to, false)
                - waits(step, from, false)
                - waits(step, to, true)
        };
        let costs = f64::from(self.guests[guest.at()].memory_mib) * COPY;
        let mut saved = 0.0;
        for step in step..(step + HOUR).min(WEEK) {
            saved += saves(step);
            if saved > 2.0 * costs {
                return true;
            }
        }
        saved > costs
    }
}

/// Has a guest run there from the beginning.
fn put(places: &mut Places, guest: GuestId, to: BoardId) {
    let tenure = places.tenure(to);
    let guest = places.guest_mut(guest).expect("a guest");
    (guest.phase, guest.owner, guest.tenure) = (Phase::Running, to, tenure);
}

fn board(cores: u16) -> Board {
    Board {
        incarnation: Incarnation(1),
        tenure: Tenure(1),
        capacity: Capacity::new(16_384, cores),
        ..Board::new(Default::default(), true, false)
    }
}

fn new_guest(at: usize, life: &GuestDemand) -> NewGuest {
    let name = format!("guest{at}").as_str().try_into();
    let mut guest = NewGuest::new(name.expect("a short name"), life.memory_mib);
    guest.definition.vcpus = life.vcpus;
    guest
}
