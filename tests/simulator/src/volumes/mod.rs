//! Replicated volumes: a guest that relies on what it was told, while two or three boards with a copy of its volumes,
//! their disks, the network and the cluster state go through everything that may happen to them
//! (`docs/concepts/replication.md`).
//!
//! - [`world`] has the time, the network and the cluster state. [`leader`] decides where the guest runs, and
//!   `keepers` who resyncs its replicas while it does not.
//! - [`node`] is a board. It runs the kernel's replica group on a pool ([`pool_disk`], with its [`checksums`]),
//!   which lies on a [`medium`] with the timing and errors of a [`disk`].
//! - `workload` makes the guest's requests, and [`guest`] remembers what it was told.
//! - [`operator`] moves copies, `snapshots` changes volumes, and [`damage`] rots disks. [`scenes`] combines those.
//! - `divergence` forces an older copy, and checks that the newer data outlives its resync.
//!
//! A run has [strikes](Strike) first, and then a healed world, in which all replicas have to become the same.

pub mod checksums;
pub mod damage;
pub mod disk;
mod divergence;
mod fixture;
pub mod guest;
mod keepers;
pub mod leader;
pub mod medium;
mod moves;
pub mod node;
pub mod operator;
pub mod pool_disk;
pub mod scenes;
mod snapshots;
mod workload;
pub mod world;

use cluster_proto::ids::Micros;
use cluster_proto::replication::fault::{Fault, Mutation};
use cluster_proto::state::types::Operation;

use crate::stats::Stats;
use crate::violation::{Violation, violation};
use damage::Decay;
use disk::Contents;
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
    /// An operator stops the guest, or starts it again.
    Stop(bool),
    /// An operator has the guest moved while it runs.
    Move,
    /// A board loses its lease.
    Fence(usize),
    /// From now on the guest waits a while for its fenced board, and may resume there.
    DelayFailover,
    /// The cluster is founded anew around a board without a replica, and forgets who was in step.
    Reform,
    /// A board is switched off and gets a new disk, if another replica has everything.
    Replace(usize),
    /// An operator has another board take a board's place.
    Relocate(usize),
    /// An operator takes a board's replica away, or gives it back.
    Resize(usize),
    /// An operator moves a board's replica to the board without one, or cancels a move in its favour.
    MoveReplica(usize),
    /// Nothing more happens until a board's resync has begun.
    AwaitResync(usize),
    /// The guest has to go on with the boards that are up.
    ExpectWrites,
    /// An operator forces a board's copy if it is incomplete, and then corrects that.
    ForceIncomplete(usize),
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
    /// From now on the versions of each block have the same checksum in a pool.
    Collide,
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
    /// Another volume takes all the space of a board's pool, or gives it back.
    Full(usize, bool),
    /// An operator takes a snapshot of the running guest.
    Snapshot,
    /// An operator deletes one.
    DeleteSnapshot,
    /// An operator grows a volume by so many sectors.
    Grow(u8, u64),
    /// An operator stops the guest, and rolls it back to a snapshot.
    Rollback,
    /// An operator stops the guest, and has it continue from the copy on this board.
    Force(usize),
}

/// What a long campaign must have met.
pub const RARE: &[&str] = &[
    "boot",
    "cut",
    "deaf",
    "disk_failed",
    "disk_replaced",
    "evacuated",
    "fence",
    "grown",
    "kill",
    "late",
    "loss",
    "mended",
    "min_copies",
    "moved",
    "outage",
    "patience",
    "pool_full",
    "reform",
    "relocated",
    "replay",
    "resized",
    "restart",
    "rolled_back",
    "slow",
    "snapshot_deleted",
    "snapshot_taken",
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
    /// What each replica holds.
    fn contents(&mut self) -> Vec<Contents> {
        let keepers = self.keepers();
        let keeping = self.boards.iter_mut().filter(|it| keepers.has(it.id));
        keeping.map(|it| it.disk().contents()).collect()
    }

    /// The disk of a board works again. A board on which it has failed is started anew.
    fn repair(&mut self, at: usize) {
        self.boards[at].disk().drive().failures = 0;
        if self.boards[at].has_failed() {
            self.kill(at);
            self.boot(at);
        }
    }

    /// A replica may learn of a failed write only after its disk works again, and then needs its restart all the same.
    /// One that gives up without such a cause gets none.
    fn repair_late_failures(&mut self) {
        for at in 0..self.boards.len() {
            if self.boards[at].disk().drive().has_failed_to_store {
                self.repair(at);
            }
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
                self.boards[at].disk().drive().slowness = slowness;
                "slow"
            }
            Strike::Fail(at, failures) => {
                self.repair(at);
                self.boards[at].disk().drive().failures = failures;
                self.has_disk_failed |= failures > 0;
                "disk_failed"
            }
            Strike::Restart => {
                self.submit(Operation::Restart { guest: GUEST });
                "restart"
            }
            Strike::Stop(is_stopped) => {
                self.set_stopped(is_stopped);
                "stop"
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
            Strike::DelayFailover => {
                self.delay_failover();
                "delay_failover"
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
            Strike::MoveReplica(at) if self.move_replica(at) => "replica_moved",
            Strike::AwaitResync(at) => {
                self.violation = self.await_resync(at);
                "resync_awaited"
            }
            Strike::ExpectWrites => {
                self.violation = self.expect_writes();
                "writes_expected"
            }
            Strike::ForceIncomplete(at) => {
                self.violation = self.force_incomplete(at);
                "force_tried"
            }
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
                self.damage(at, how, of);
                "damage"
            }
            Strike::Collide => {
                self.collide();
                "collide"
            }
            Strike::ExpectRepair => {
                self.expects_repair = true;
                "expect_repair"
            }
            Strike::TakeImage(at) => {
                self.boards[at].disk().take_image();
                "image"
            }
            Strike::PutBack(at) => {
                self.boards[at].disk().restore_image_later();
                self.kill(at);
                "put_back"
            }
            Strike::KeepNothing(at) => {
                self.boards[at].disk().take_image();
                self.boards[at].disk().restore_image_later();
                "keeps_nothing"
            }
            Strike::Swap(one, other) => {
                self.swap_disks(one, other);
                "swap"
            }
            Strike::Full(at, is_full) => {
                self.boards[at].disk().set_full(is_full);
                "ballast"
            }
            Strike::Snapshot if self.request_snapshot() => "change",
            Strike::DeleteSnapshot if self.request_deletion() => "change",
            Strike::Grow(volume, by) if self.request_growth(volume, by) => "change",
            Strike::Rollback if self.request_rollback() => "change",
            Strike::Force(at) if self.request_force(at) => "force",
            Strike::Snapshot
            | Strike::Force(_)
            | Strike::DeleteSnapshot
            | Strike::Grow(..)
            | Strike::Rollback
            | Strike::Reform
            | Strike::Replace(_)
            | Strike::Relocate(_)
            | Strike::MoveReplica(_)
            | Strike::Resize(_) => "not_now",
        };
        self.stats.see(what);
    }
}

/// Runs a plan. The statistics are those up to its end or its failure.
pub fn run(seed: u64, plan: &Plan, fault: Option<Mutation>) -> (Stats, Result<(), Violation>) {
    let mut world = World::new(seed, plan, Fault(fault));
    let started = world.now;
    let result = both_phases(&mut world, plan);
    world.stats.seeds = 1;
    world.stats.simulated_us = world.now.since(started).0;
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
        world.boards[at].disk().drive().slowness = 500;
        world.repair(at);
        world.boot(at);
        world.boards[at].disk().set_full(false);
    }
    (world.is_idle, world.is_healed) = (false, true);
    if world.is_stopped() {
        world.settle_stopped(Micros(world.now.0 + HEAL))?;
        world.set_stopped(false);
    }
    settle(world)?;
    if world.has_seen_damage() {
        world.check_volumes()?;
        settle(world)?;
    }
    if world.expects_repair || !world.has_seen_damage() {
        let all = world.contents();
        let has_good_copy =
            |id| !world.guest.unguarded.contains(&id) && !world.beyond_repair.contains(&id);
        if let Some(block) = all.iter().find_map(|it| it.first_bad(has_good_copy)) {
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
        world.repair_late_failures();
        if world.are_in_sync() && world.is_quiet() {
            world.check_all_snapshots()?;
            world.check_abandoned_writes()?;
            let all = world.contents();
            let is_guarded = |id| !world.guest.unguarded.contains(&id);
            let difference = all.iter().find_map(|it| all[0].difference(it, is_guarded));
            return match difference {
                Some(detail) => violation("sameness", detail),
                None => all.iter().try_for_each(|it| world.guest.verify_all(it)),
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
