//! Replicated volumes: a guest that relies on what it was told, while two or three boards with a copy of its volumes,
//! their disks, the network and the cluster state go through everything that may happen to them
//! (`docs/concepts/replication.md`).
//!
//! [`world`] has time, the network, the cluster state and the guest's course; [`leader`] decides where the guest runs,
//! and [`operator`] where its copies are; [`board`] is a board around the engine; [`disk`] its disk, with its
//! [`checksums`] and its [`damage`]; [`guest`] what the guest was told; [`scenes`] what goes wrong. Here is a run:
//! first [strikes](Strike), then a healed world, in which all replicas have to become the same.

pub mod board;
pub mod checksums;
pub mod damage;
pub mod disk;
mod fixture;
pub mod guest;
pub mod leader;
pub mod operator;
pub mod scenes;
pub mod world;

use cluster_proto::ids::Micros;
use cluster_proto::replication::fault::{Fault, Mutation};
use cluster_proto::state::types::Operation;

use crate::stats::Stats;
use crate::violation::{Violation, violation};
use damage::Decay;
use world::{GUEST, HEALTHY, WITHOUT, World};

/// What goes wrong, and how many microseconds after what went wrong before.
pub type Strikes = Vec<(u64, Strike)>;

/// A run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How many boards have the volumes.
    pub copies: u8,
    /// The guest turns to its volumes in one of so many steps. One that always does keeps the order full.
    pub idle_ratio: u64,
    /// What goes wrong.
    pub strikes: Strikes,
}

/// A healed world has so many microseconds until the replicas are in step: streams that were refused are tried again
/// after ten seconds.
const HEAL: u64 = 120_000_000;

/// Something that goes wrong, or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strike {
    /// A board loses its power.
    Kill(usize),
    /// It does as soon as something is durable for the guest that the other, lost board has not, while its disk writes
    /// a mark.
    Trap(usize),
    /// All do.
    Outage,
    /// A board has power again.
    Boot(usize),
    /// What a board sends does not arrive, or does again.
    Cut(usize, bool),
    /// What is sent to a board does not arrive, or does again.
    Deaf(usize, bool),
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
    /// A board is switched off and gets a new disk, if another replica has everything.
    Replace(usize),
    /// An operator has another board take a board's place.
    Relocate(usize),
    /// An operator takes a board's replica away, or gives it back.
    Resize(usize),
    /// Somebody sends again what he has recorded of an earlier stream.
    Replay,
    /// An operator says with how few copies the guest may go on.
    MinCopies(u8),
    /// And after how many seconds without an answer it goes on without one.
    Timeout(u16),
    /// The leader neither changes the set nor places the guest, or does again.
    Stall(bool),
    /// The guest leaves its volumes alone, or uses them again.
    Idle(bool),
    /// One in so many blocks of a board's disk is damaged, of those whose checksums are durable.
    Damage(usize, Decay, u64),
    /// Every damaged block has a good copy that stays, so none may be left in the end.
    ExpectRepair,
    /// Somebody copies a board's disk.
    TakeImage(usize),
    /// The board is switched off, and gets that copy back.
    PutBack(usize),
    /// A board's disk acknowledges writes, and has none of them after its next loss of power.
    KeepNothing(usize),
    /// Two boards are switched off, and their disks change places.
    Swap(usize, usize),
}

/// What a long campaign must have met.
pub const RARE: &[&str] = &[
    "boot",
    "cut",
    "deaf",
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
    "patience",
    "reform",
    "relocated",
    "replay",
    "resized",
    "restart",
    "slow",
    "started",
    "started_after_outage",
    "swept",
    "swept_in_part",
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
    pub trace: Vec<String>,
}

impl World {
    /// The disk of a board works again. A board on which it has failed is started anew.
    fn repair(&mut self, at: usize) {
        self.boards[at].disk.failures = 0;
        if self.boards[at].has_failed() {
            self.kill(at);
            self.boot(at);
        }
    }

    /// Something goes wrong.
    fn strike(&mut self, strike: Strike) {
        self.log(format!("{strike:?}"));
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
                (0..self.boards.len()).for_each(|at| self.kill(at));
                "outage"
            }
            Strike::Boot(at) => {
                self.boot(at);
                "boot"
            }
            Strike::Cut(at, is_cut) => {
                self.conditions.cut[at] = is_cut;
                "cut"
            }
            Strike::Deaf(at, is_deaf) => {
                self.conditions.deaf[at] = is_deaf;
                "deaf"
            }
            Strike::Loss(loss) => {
                self.conditions.loss = loss;
                "loss"
            }
            Strike::Late(late) => {
                self.conditions.late = late;
                "late"
            }
            Strike::Slow(at, slowness) => {
                self.boards[at].disk.slowness = slowness;
                "slow"
            }
            Strike::Fail(at, failures) => {
                self.repair(at);
                self.boards[at].disk.failures = failures;
                "disk_failed"
            }
            Strike::Restart => {
                self.submit(Operation::Restart { guest: GUEST });
                "restart"
            }
            Strike::Move => {
                self.submit(Operation::Migrate {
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
                (0..self.boards.len()).for_each(|at| self.fence(at));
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
            Strike::Resize(at) if self.resize(at) => "resized",
            Strike::Replay => {
                self.replay();
                "replay"
            }
            Strike::MinCopies(min_copies) => {
                self.rule(|rules| rules.min_copies = min_copies);
                "min_copies"
            }
            Strike::Timeout(seconds) => {
                self.rule(|rules| rules.patience_s = seconds);
                "patience"
            }
            Strike::Stall(is_stalled) => {
                self.conditions.is_stalled = is_stalled;
                "stall"
            }
            Strike::Idle(is_idle) => {
                self.is_idle = is_idle;
                "idle"
            }
            Strike::Damage(at, how, of) => {
                // Nothing is promised for the last seconds' writes, whichever disk has yet to get their checksums.
                let spared: Vec<_> = self
                    .boards
                    .iter()
                    .flat_map(|it| it.disk.recent_blocks())
                    .collect();
                self.boards[at].disk.decay(how, of, &spared);
                // Bytes on which all copies agree count as verified.
                for other in (0..self.boards.len()).filter(|other| *other != at) {
                    let alike = self.boards[at].disk.damaged_like(&self.boards[other].disk);
                    self.guest.unguarded.extend(alike);
                }
                self.is_damaged = true;
                "damage"
            }
            Strike::ExpectRepair => {
                self.expects_repair = true;
                "expect_repair"
            }
            Strike::TakeImage(at) => {
                self.images[at] = Some(self.boards[at].disk.image());
                "image"
            }
            Strike::PutBack(at) => {
                self.boards[at].disk.keeps_only = self.images[at].take();
                self.kill(at);
                "put_back"
            }
            Strike::KeepNothing(at) => {
                self.boards[at].disk.keeps_only = Some(self.boards[at].disk.image());
                "keeps_nothing"
            }
            Strike::Swap(one, other) => {
                self.swap_disks(one, other);
                "swap"
            }
            Strike::Reform | Strike::Replace(_) | Strike::Relocate(_) | Strike::Resize(_) => {
                "not_now"
            }
        };
        self.stats.see(what);
    }
}

/// Runs a plan. The statistics are those up to its end or its failure.
pub fn run(seed: u64, plan: &Plan, fault: Option<Mutation>) -> (Stats, Result<(), Violation>) {
    let mut world = World::new(seed, plan, Fault(fault));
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
    for (pause, strike) in &plan.strikes {
        let until = Micros(world.now.0 + pause);
        while world.now < until {
            world.step()?;
        }
        world.strike(*strike);
    }
    world.log("healed".into());
    (world.conditions, world.is_trapped) = (HEALTHY, None);
    for at in 0..world.boards.len() {
        world.boards[at].disk.slowness = 500;
        world.repair(at);
        world.boot(at);
    }
    world.is_idle = false;
    settle(world)?;
    if world.has_seen_damage() {
        world.check_volumes()?;
        settle(world)?;
    }
    // Without damage, a resync has to leave no stale checksum behind.
    if world.expects_repair || !world.has_seen_damage() {
        let is_guarded = |id| !world.guest.unguarded.contains(&id);
        if let Some(block) = world
            .keeping()
            .find_map(|it| it.disk.first_suspect(is_guarded))
        {
            return violation(
                "the good copy wins",
                format!("block {block:?} stays damaged"),
            );
        }
    }
    Ok(())
}

/// Goes on until all replicas are in step and the same.
fn settle(world: &mut World) -> Result<(), Violation> {
    let end = Micros(world.now.0 + HEAL);
    while world.now < end {
        world.step()?;
        if world.are_in_sync() && world.is_quiet() {
            let one = world.replica_index(world.keeping().next().expect("there are some").id);
            let one = &world.boards[one].disk;
            let is_guarded = |id| !world.guest.unguarded.contains(&id);
            let difference = world
                .keeping()
                .find_map(|it| one.difference(&it.disk, is_guarded));
            return match difference {
                Some(detail) => violation("sameness", detail),
                None => world.guest.verify_all(one),
            };
        }
    }
    let detail = format!("{:?}", world.newest().replicas(GUEST));
    violation("wholeness", detail)
}

/// Runs a seed; a failure is shrunk.
#[must_use]
pub fn run_seed(seed: u64) -> (Stats, Option<Failure>) {
    run_plan(seed, scenes::design(seed))
}

/// Runs a plan; a failure is shrunk.
#[must_use]
pub fn run_plan(seed: u64, plan: Plan) -> (Stats, Option<Failure>) {
    let (stats, result) = run(seed, &plan, None);
    let failure = result.err().map(|violation| shrink(seed, plan, violation));
    (stats, failure)
}

/// Leaves strikes out as long as the same property fails.
fn shrink(seed: u64, mut plan: Plan, mut violation: Violation) -> Failure {
    let mut at = 0;
    while at < plan.strikes.len() {
        let mut shorter = plan.clone();
        shorter.strikes.remove(at);
        match run(seed, &shorter, None).1 {
            Err(again) if again.property == violation.property => {
                (violation, plan) = (again, shorter);
            }
            _ => at += 1,
        }
    }
    let mut world = World::new(seed, &plan, Fault::NONE);
    world.trace = Some(Vec::new());
    let _ = both_phases(&mut world, &plan);
    Failure {
        seed,
        violation,
        plan,
        trace: world.trace.unwrap_or_default(),
    }
}
