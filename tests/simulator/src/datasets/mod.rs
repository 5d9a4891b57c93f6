//! Boards create and delete datasets to match their cluster states, amid the faults of a [`plan`]
//! (`docs/reference/replication.md`, "Creating and deleting volumes").
//!
//! The nodes, and the functions that say what a board has to do, are those that ship. Pools, guests and the operator
//! are models. Nothing is replicated: a guest's in-sync set is its owner alone.

mod board;
mod operator;
mod oracle;

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, VolumeId};
use cluster_proto::state::types::Name;
use cluster_proto::timing::Timing;

use crate::dice::Dice;
use crate::plan::{Act, Plan, perform, plan};
use crate::stats::Stats;
use crate::violation::Violation;
use crate::world::{ClusterSpec, FAIR, World};
pub use board::BoardBug;
use oracle::Oracle;
pub use oracle::{COMMITTED_DELETION, NEVER_EMPTY};

const BOARDS: usize = 3;
/// The names of all volumes. They are few, so that they are used again. The first is that of the package's volume.
const NAMES: [&str; 3] = ["data", "logs", "mail"];
/// The length of a round, and of the phases with and without faults, in microseconds.
const TICK: u64 = 10_000;
const FAULTY_SPAN: u64 = 20_000_000;
const HEALED_SPAN: u64 = 5_000_000;
/// How likely a round has an operator's command, and a board's look at its pool, per million.
const COMMAND_CHANCE: u32 = 100_000;
const RECONCILE_CHANCE: u32 = 100_000;
/// How likely a board that is off loses its datasets in a round, per million.
const POOL_LOSS_CHANCE: u32 = 2_000;

/// A copy of a volume on a board's disk.
#[derive(Clone, Copy)]
struct Dataset {
    id: VolumeId,
    mib: u32,
}

/// A world whose boards have pools.
struct Scenario {
    world: World,
    pools: [BTreeMap<Name, Dataset>; BOARDS],
    oracle: Oracle,
    dice: Dice,
    bug: Option<BoardBug>,
}

/// Runs a seed, with boards that may have a deliberate `bug`. The statistics are those up to its end or its failure.
pub fn run(seed: u64, bug: Option<BoardBug>) -> (Stats, Result<(), Violation>) {
    let mut scenario = Scenario::new(seed, bug);
    let result = scenario.run();
    (scenario.world.stats, result)
}

fn name(text: &str) -> Name {
    text.try_into().expect("a short name")
}

fn board_id(board: usize) -> BoardId {
    BoardId(board as u8)
}

impl Scenario {
    fn new(seed: u64, bug: Option<BoardBug>) -> Self {
        let mut dice = Dice::new(seed ^ 0xda7a);
        let cast = ClusterSpec {
            boards: BOARDS as u8,
            witness: false,
            seatless: false,
            // A blackout ends in a founding without journals, in a return with one, and in an election with more.
            disks: [0b000, 0b001, 0b100, 0b011, 0b111][dice.pick(5)],
            slow_disks: dice.chance(200_000),
            drift_ppm: 200,
            pace: Timing::DEFAULT,
            guests: 4,
            mixed: false,
            mutation: None,
        };
        let mut scenario = Self {
            world: World::new(cast, seed),
            pools: Default::default(),
            oracle: Oracle::default(),
            dice,
            bug,
        };
        scenario.upload(0, name(NAMES[0]), VolumeId::inherited("guest3", NAMES[0]));
        scenario
    }

    /// The usual faults, a blackout, and a time in which all boards are back.
    fn faults(&mut self) -> Plan {
        let mut faults = plan(&mut self.dice, &self.world.cast, FAULTY_SPAN);
        let blackout = self.dice.between(FAULTY_SPAN / 4, FAULTY_SPAN);
        faults.extend([(0, Act::BootAll), (blackout, Act::Blackout)]);
        for at in [blackout + 500_000, FAULTY_SPAN] {
            faults.extend([Act::BootAll, Act::Repair, Act::Turn(FAIR)].map(|act| (at, act)));
        }
        faults.sort_by_key(|(at, _)| *at);
        faults
    }

    fn run(&mut self) -> Result<(), Violation> {
        let mut faults = self.faults().into_iter().peekable();
        while self.world.now < FAULTY_SPAN + HEALED_SPAN {
            while let Some((_, act)) = faults.next_if(|(at, _)| *at <= self.world.now) {
                perform(&mut self.world, &act)?;
            }
            for board in 0..BOARDS {
                self.run_board(board)?;
            }
            if self.dice.chance(COMMAND_CHANCE) {
                self.operate()?;
            }
            self.advance()?;
        }
        Ok(())
    }

    /// Lets a round pass, and shows the oracle the logs after each event.
    fn advance(&mut self) -> Result<(), Violation> {
        let until = self.world.now + TICK;
        self.oracle.read_logs(&self.world);
        while self.world.next_at().is_some_and(|at| at <= until) {
            self.world.next_event()?;
            self.oracle.read_logs(&self.world);
        }
        self.world.run_to(until)
    }

    fn run_board(&mut self, board: usize) -> Result<(), Violation> {
        let machine = &self.world.machines[board];
        if !machine.on && self.dice.chance(POOL_LOSS_CHANCE) {
            self.world.stats.see("pool_lost");
            self.pools[board].clear();
        }
        if !self.is_awake(board) {
            return Ok(());
        }
        self.run_guests(board)?;
        if self.dice.chance(RECONCILE_CHANCE) {
            self.reconcile(board)?;
        }
        Ok(())
    }

    fn is_awake(&self, board: usize) -> bool {
        let machine = &self.world.machines[board];
        machine.on && machine.paused_until <= self.world.now
    }

    /// A tool creates a volume on a board, and fills it.
    fn upload(&mut self, board: usize, name: Name, id: VolumeId) {
        self.pools[board].insert(name, Dataset { id, mib: 1 });
        self.oracle.note_upload(id);
    }
}
