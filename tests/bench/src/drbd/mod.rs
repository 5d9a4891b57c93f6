//! What a replicated volume costs, beside DRBD with protocol C on the same boards without Hearth.
//!
//! The same Debian does the same work on both. All instructions of both boards count: with Hearth the guest's and
//! EL2's. Each load runs three times: to warm up, short, and long. The long run less the short one counts, so a
//! program's start and end do not.
//!
//! [`pair`] starts the boards and gives them orders; [`crate::counter`] asks QEMU what they have retired.

pub mod pair;

use crate::measure::Measured;
use pair::{Cost, Keeper, Meter, Pair, Wire};

/// Work that is counted.
struct Load {
    /// Its figure, and the key of what stands beside that.
    keys: [&'static str; 2],
    /// The order for N operations, as `scripts/lib/root-init` has it.
    order: &'static str,
    /// Operations of a short run, and of a long one.
    runs: [u32; 2],
}

/// Loads that one start of the boards serves.
struct Session {
    /// The image of Debian's root.
    root: &'static str,
    wire: Wire,
    /// The order that comes before them.
    first: Option<&'static str>,
    loads: &'static [Load],
}

const RANDOM_WRITES: Load = Load {
    keys: ["drbd_rand_write", "rand_write"],
    order: "times-N-randwrite",
    runs: [1_000, 21_000],
};

const ENCRYPTED: Session = Session {
    root: "fio.ext4",
    wire: Wire::Encrypted,
    first: None,
    loads: &[Load {
        keys: ["drbd_wireguard_ratio", "encrypted_rand_write"],
        ..RANDOM_WRITES
    }],
};

const CLEAR: [Session; 2] = [
    Session {
        root: "fio.ext4",
        wire: Wire::Clear,
        first: None,
        loads: &[
            RANDOM_WRITES,
            Load {
                keys: ["drbd_seq_write", "seq_write"],
                order: "times-N-write",
                runs: [64, 2_112],
            },
        ],
    },
    Session {
        root: "postgres.ext4",
        wire: Wire::Clear,
        first: Some("postgres-alone"),
        loads: &[Load {
            keys: ["drbd_pgbench", "pgbench"],
            order: "pgbench-N",
            runs: [100, 2_100],
        }],
    },
];

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    compare(&CLEAR).and(encrypted())
}

/// Counts DRBD over WireGuard, and Hearth with encrypted replication.
///
/// # Panics
/// As [`all`].
pub fn encrypted() -> Measured {
    compare(&[ENCRYPTED])
}

fn compare(sessions: &[Session]) -> Measured {
    let mut measured = Measured::from(Vec::new());
    for session in sessions {
        let [hearth, drbd] = [Keeper::Hearth, Keeper::Drbd].map(|keeper| session.count(keeper));
        for ((load, drbd), hearth) in session.loads.iter().zip(drbd).zip(hearth) {
            let [figure, beside] = load.keys;
            let both = |cost: Cost| cost.instructions.iter().sum::<f64>();
            measured.values.push((figure, both(drbd) / both(hearth)));
            let sides = format!(r#"{{"drbd": {}, "hearth": {}}}"#, json(drbd), json(hearth));
            // A table has no room for it.
            eprintln!("{beside}: {sides}");
            measured.extra.push((beside, sides));
        }
    }
    measured
}

impl Session {
    /// What one operation of each load takes.
    fn count(&self, keeper: Keeper) -> Vec<Cost> {
        let pair = Pair::start(keeper, self.wire, Meter::Instructions, self.root);
        let [writer, other] = pair.idle();
        eprintln!("{keeper:?} when idle: {writer:.0} and {other:.0} instructions a second");
        if let Some(order) = self.first {
            let said = pair.order(order);
            assert!(!said.contains("FAILED"), "{order} has failed\n{said}");
        }
        self.loads.iter().map(|load| load.count(&pair)).collect()
    }
}

impl Load {
    fn count(&self, pair: &Pair) -> Cost {
        let run = |n: u32| pair.cost(&self.order.replace('N', &n.to_string()), n);
        let [few, many] = self.runs;
        run(few);
        let before = pair.in_sync();
        let [short, long] = [few, many].map(run);
        let after = pair.in_sync();
        assert!(
            before.is_some() && after == before,
            "the disks did not stay in sync: {before:?}, then {after:?}"
        );
        each(short, long, many - few)
    }
}

/// What one of the operations takes that the long run has more than the short one.
fn each(short: Cost, long: Cost, more: u32) -> Cost {
    let each = |short: f64, long: f64| (long - short) / f64::from(more);
    Cost {
        instructions: [0, 1].map(|at| each(short.instructions[at], long.instructions[at])),
        seconds: each(short.seconds, long.seconds),
    }
}

fn json(each: Cost) -> String {
    let [writer, other] = each.instructions;
    let rate = each.seconds.recip();
    format!(r#"{{"instructions": [{writer:.0}, {other:.0}], "per_second": {rate:.1}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_both_runs_have_does_not_count() {
        let run = |operations: f64| Cost {
            instructions: [9_000.0 + 30.0 * operations, 50.0 + 20.0 * operations],
            seconds: 3.0 + operations / 4.0,
        };
        assert_eq!(
            json(each(run(10.0), run(110.0), 100)),
            r#"{"instructions": [30, 20], "per_second": 4.0}"#
        );
    }
}
