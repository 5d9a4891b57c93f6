//! Replicated volumes: a guest that relies on what it was told, while two boards with a copy of its volumes, their disks, the network and the ledger go through everything
//! that may happen to them (`docs/replication.md`).
//!
//! [`world`] has time, the network, the ledger and the guest's course; [`leader`] decides where the guest runs; [`board`] is a board around the engine; [`disk`] its disk; [`guest`] what the guest was told. Here is a run: first
//! [strikes](Strike), then a healed world, in which both replicas have to become the same.

pub mod board;
pub mod disk;
pub mod guest;
pub mod leader;
pub mod world;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::ledger::types::{Operation, ReplicaRules};
use cluster_proto::replication::fault::{Fault, Mutation};

use crate::dice::Dice;
use crate::oracle::{Violation, violation};
use crate::stats::Stats;
use world::{FAIR, GUEST, WITHOUT, World};

/// What goes wrong, and how many microseconds after what went wrong before.
pub type Plan = Vec<(u64, Strike)>;

/// How long an owner waits for a board that is not heard.
const PATIENCE: Span = ReplicaRules::USUAL.patience();
/// Strikes of a run.
const STRIKES: u64 = 16;
/// A healed world has so many microseconds until the replicas are in step: streams that were refused are tried again after ten seconds.
const HEAL: u64 = 120_000_000;

/// Something that goes wrong, or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strike {
    /// A board loses its power.
    Kill(usize),
    /// It does as soon as something is durable for the guest that the other, lost board has not, while its disk writes a mark.
    Trap(usize),
    /// Both do.
    Outage,
    /// A board has power again.
    Boot(usize),
    /// What a board sends does not arrive, or does again.
    Cut(usize, bool),
    /// So much in a hundred is lost on the way.
    Loss(u64),
    /// What is agreed takes so many microseconds.
    Late(u64),
    /// A request to a board's disk takes so many microseconds.
    Slow(usize, u64),
    /// So much in a hundred of what a board's disk is to do fails.
    Fail(usize, u64),
    /// An operator has the guest stopped and started.
    Restart,
    /// An operator has the guest moved while it runs.
    Move,
    /// A board loses its lease.
    Fence(usize),
    /// The cluster is founded anew around a board without a replica, and forgets who was in step.
    Reform,
    /// A board is switched off and gets a new disk, if the other replica has everything.
    Replace(usize),
    /// An operator has another board take a board's place.
    Relocate(usize),
    /// Somebody sends again what he has recorded of an earlier stream.
    Replay,
    /// An operator says with how few copies the guest may go on.
    MinCopies(u8),
}

/// What a long campaign must have met.
pub const RARE: &[&str] = &[
    "boot",
    "cut",
    "disk_failed",
    "disk_replaced",
    "fence",
    "kill",
    "late",
    "loss",
    "mended",
    "min_copies",
    "moved",
    "outage",
    "reform",
    "relocated",
    "replay",
    "restart",
    "slow",
    "started",
    "started_after_outage",
];

/// A run that failed, shrunk.
#[derive(Debug)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// What does not hold.
    pub violation: Violation,
    /// The strikes that are needed for it.
    pub plan: Plan,
    /// What happened.
    pub told: Vec<String>,
}

fn any_strike(dice: &mut Dice) -> Strike {
    let at = dice.pick(2);
    match dice.below(24) {
        23 => Strike::Relocate(at),
        20.. => Strike::Move,
        0..4 => Strike::Kill(at),
        4 => Strike::Outage,
        5..9 => Strike::Boot(at),
        9 | 10 => Strike::Cut(at, dice.below(2) == 0),
        11 => Strike::Loss(dice.below(30)),
        12 => Strike::Late([20_000, 300_000, 3_000_000][dice.pick(3)]),
        13 => Strike::Slow(at, [500, 500, 20_000, 200_000][dice.pick(4)]),
        14 | 15 => Strike::Restart,
        16 => Strike::Fence(at),
        17 => Strike::Reform,
        18 => Strike::Replace(at),
        _ => Strike::Replay,
    }
}

/// What goes wrong beside a disk that fails. No board is lost then: one trouble at a time is what two replicas are for.
fn any_strike_with_all_boards(dice: &mut Dice, broken: usize) -> Strike {
    let failures = [0, 1, 30][dice.pick(3)];
    match dice.below(9) {
        8 => Strike::Move,
        0..3 => Strike::Fail(broken, failures),
        3..6 => Strike::Restart,
        6 => Strike::Late([20_000, 300_000][dice.pick(2)]),
        _ => Strike::Loss(dice.below(30)),
    }
}

/// A board is lost and let in again by a ledger that is slow, and goes in the middle of that; so does the other one.
#[must_use]
pub fn late_questions(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    let late = [400_000, 2_000_000][dice.pick(2)];
    let second = [Strike::Fence(at), Strike::Cut(at, true)][dice.pick(2)];
    vec![
        (1, Strike::Late(late)),
        (dice.below(20_000), Strike::Kill(at)),
        (dice.below(20_000), Strike::Boot(at)),
        (dice.below(3 * late), second),
        (dice.below(late), Strike::Kill(1 - at)),
        (dice.below(late), Strike::Cut(at, false)),
    ]
}

/// A board is not heard for so long that the other one asks to go on without it, and is lost before that is agreed.
#[must_use]
pub fn silence(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (1, Strike::Late(400_000)),
        (dice.below(20_000), Strike::Cut(at, true)),
        (PATIENCE.0 + dice.below(400_000), Strike::Kill(1 - at)),
        (dice.below(100_000), Strike::Cut(at, false)),
    ]
}

/// A guest is to move to a board that is not heard, and has left the set by the time at which it could.
#[must_use]
pub fn silent_destination(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (dice.below(20_000), Strike::Cut(at, true)),
        (dice.below(PATIENCE.0), Strike::Move),
        (PATIENCE.0 + dice.below(400_000), Strike::Cut(at, false)),
    ]
}

/// A board is lost while its slow disk flushes what it got before it was in step, or soon after.
#[must_use]
pub fn slow_flush(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(at, 200_000)),
        (dice.below(20_000), Strike::Restart),
        (dice.below(400_000), Strike::Kill(at)),
        (dice.below(100_000), Strike::Boot(at)),
    ]
}

/// All power is lost, and one board is back long before the other.
#[must_use]
pub fn outage(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(at, 5_000)),
        (dice.below(100_000), Strike::Outage),
        (dice.below(100_000), Strike::Boot(at)),
        (2_000_000, Strike::Boot(1 - at)),
    ]
}

/// A guest's board is not heard any more, and lost soon after.
#[must_use]
pub fn unheard(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (dice.below(100_000), Strike::Cut(at, true)),
        (dice.below(20_000), Strike::Kill(at)),
        (dice.below(200_000), Strike::Boot(at)),
        (1, Strike::Cut(at, false)),
    ]
}

/// A board goes on alone, and is lost while its disk has yet to say so; then the ledger is lost, too.
#[must_use]
pub fn unmarked(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(1 - at, 100_000)),
        (1, Strike::Trap(1 - at)),
        (dice.below(20_000), Strike::Kill(at)),
        (1_000_000 + dice.below(1_000_000), Strike::Kill(1 - at)),
        (dice.below(5_000), Strike::Boot(at)),
        (dice.below(5_000), Strike::Reform),
        (dice.below(5_000), Strike::Boot(1 - at)),
    ]
}

/// A board is lost, and the other one given up that has gone on alone.
#[must_use]
pub fn given_up(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (dice.below(100_000), Strike::Kill(at)),
        (1_000_000, Strike::Outage),
        (1, Strike::Boot(at)),
        (dice.below(20_000), Strike::Relocate(1 - at)),
    ]
}

/// A board is lost of a guest that may not go on with one copy.
#[must_use]
pub fn too_few(dice: &mut Dice) -> Plan {
    let at = dice.pick(2);
    vec![
        (1, Strike::MinCopies(2)),
        (100_000, Strike::Kill(at)),
        (1_000_000, Strike::Boot(at)),
    ]
}

/// What goes wrong in the run of a seed: sometimes at once, sometimes after a second.
#[must_use]
pub fn design(seed: u64) -> Plan {
    let mut dice = Dice::new(seed ^ 0x0d15c);
    let count = 1 + dice.below(STRIKES);
    let broken = dice.pick(2);
    let mut plan = match seed % 4 {
        1 => late_questions(&mut dice),
        2 if seed % 16 == 2 => silence(&mut dice),
        2 if seed % 16 == 10 => silent_destination(&mut dice),
        2 if seed % 32 == 6 => slow_flush(&mut dice),
        2 if seed % 32 == 22 => unheard(&mut dice),
        2 if seed % 64 == 30 => outage(&mut dice),
        2 if seed % 64 == 62 => given_up(&mut dice),
        2 => unmarked(&mut dice),
        _ => Plan::new(),
    };
    if seed % 5 == 3 {
        plan.insert(0, (1, Strike::MinCopies(2)));
    }
    for _ in 0..count {
        let pause = 1 + dice.roll() % (2 << dice.between(6, 19));
        let strike = match seed % 4 {
            0 => any_strike_with_all_boards(&mut dice, broken),
            _ => any_strike(&mut dice),
        };
        plan.push((pause, strike));
    }
    plan
}

impl World {
    /// The disk of a board works again. A board on which it has failed is started anew.
    fn mend(&mut self, at: usize) {
        self.boards[at].disk.failures = 0;
        if self.boards[at].has_failed() {
            self.kill(at);
            self.boot(at);
        }
    }

    /// Something goes wrong.
    fn strike(&mut self, strike: Strike) {
        self.tell(format!("{strike:?}"));
        let what = match strike {
            Strike::Kill(at) => {
                self.kill(at);
                "kill"
            }
            Strike::Trap(at) => {
                self.is_trapped = Some(at);
                "trap"
            }
            Strike::Outage => {
                (0..2).for_each(|at| self.kill(at));
                "outage"
            }
            Strike::Boot(at) => {
                self.boot(at);
                "boot"
            }
            Strike::Cut(at, is_cut) => {
                self.weather.cut[at] = is_cut;
                "cut"
            }
            Strike::Loss(loss) => {
                self.weather.loss = loss;
                "loss"
            }
            Strike::Late(late) => {
                self.weather.late = late;
                "late"
            }
            Strike::Slow(at, slowness) => {
                self.boards[at].disk.slowness = slowness;
                "slow"
            }
            Strike::Fail(at, failures) => {
                self.mend(at);
                self.boards[at].disk.failures = failures;
                "disk_failed"
            }
            Strike::Restart => {
                self.order(Operation::Restart { guest: GUEST });
                "restart"
            }
            Strike::Move => {
                self.order(Operation::Migrate {
                    guest: GUEST,
                    to: None,
                    downtime: None,
                });
                "move"
            }
            Strike::Fence(at) => {
                self.fence(at);
                "fence"
            }
            Strike::Reform if self.may_reform() => {
                (0..2).for_each(|at| self.fence(at));
                let mut next = self.newest().clone();
                next.reform(WITHOUT);
                self.agree(next);
                "reform"
            }
            Strike::Replace(at) if self.may_replace(at) => {
                self.replace(at);
                "disk_replaced"
            }
            Strike::Relocate(at) if self.relocate(at) => "relocated",
            Strike::Replay => {
                self.replay();
                "replay"
            }
            Strike::MinCopies(min_copies) => {
                self.demand_copies(min_copies);
                "min_copies"
            }
            Strike::Reform | Strike::Replace(_) | Strike::Relocate(_) => "not_now",
        };
        self.stats.see(what);
    }
}

/// Runs a plan. The statistics are those up to its end or its failure.
pub fn run(seed: u64, plan: &Plan, fault: Option<Mutation>) -> (Stats, Result<(), Violation>) {
    let mut world = World::new(seed, Fault(fault));
    let result = both_phases(&mut world, plan);
    world.stats.seeds = 1;
    world.stats.simulated_us = world.now.0;
    world
        .stats
        .see_many("acknowledged", world.guest.acknowledged);
    (world.stats, result)
}

fn both_phases(world: &mut World, plan: &Plan) -> Result<(), Violation> {
    settle(world)?;
    for (pause, strike) in plan {
        let until = Micros(world.now.0 + pause);
        while world.now < until {
            world.step()?;
        }
        world.strike(*strike);
    }
    world.tell("healed".into());
    (world.weather, world.is_trapped) = (FAIR, None);
    for at in 0..2 {
        world.boards[at].disk.slowness = 500;
        world.mend(at);
        world.boot(at);
    }
    settle(world)
}

/// Goes on until both replicas are in step and the same.
fn settle(world: &mut World) -> Result<(), Violation> {
    let end = Micros(world.now.0 + HEAL);
    while world.now < end {
        world.step()?;
        if world.are_in_step() && world.is_quiet() {
            let (one, other) = (&world.boards[0].disk, &world.boards[1].disk);
            return match one.difference(other) {
                Some(detail) => violation("sameness", detail),
                None => world.guest.look(one),
            };
        }
    }
    let detail = format!("{:?}", world.newest().replicas(GUEST));
    violation("wholeness", detail)
}

/// Runs a seed; a failure is shrunk.
#[must_use]
pub fn run_seed(seed: u64) -> (Stats, Option<Failure>) {
    let plan = design(seed);
    let (stats, result) = run(seed, &plan, None);
    let failure = result.err().map(|violation| shrink(seed, plan, violation));
    (stats, failure)
}

/// Leaves strikes out as long as the same property fails.
fn shrink(seed: u64, mut plan: Plan, mut violation: Violation) -> Failure {
    let mut at = 0;
    while at < plan.len() {
        let mut shorter = plan.clone();
        shorter.remove(at);
        match run(seed, &shorter, None).1 {
            Err(again) if again.property == violation.property => {
                (violation, plan) = (again, shorter);
            }
            _ => at += 1,
        }
    }
    let mut world = World::new(seed, Fault::NONE);
    world.told = Some(Vec::new());
    let _ = both_phases(&mut world, &plan);
    Failure {
        seed,
        violation,
        plan,
        told: world.told.unwrap_or_default(),
    }
}
