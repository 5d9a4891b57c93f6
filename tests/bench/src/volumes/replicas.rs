//! What a volume on two boards costs: a write, and the resync after an absence or a restart.
//!
//! Debian writes random blocks of 4 KiB as fast as it can. EL2's instructions are read before and after, so they
//! include heartbeats, interrupts and the pool's checkpoints.

use std::time::Duration;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::GUEST;

use super::boards::{Boards, LIMIT};
use crate::measure::{Measured, Value};

/// The writes that are counted: as many as one checkpoint of the pool applies.
const WRITES: u32 = 16_384;
const RANDOM: &str = "--rw=randwrite --bs=4k --size=256m";
/// How long the follower is away, and how long the load lasts before a power cut.
const WHILE: Duration = Duration::from_secs(15);
/// The owner prints KiB after these when a resync ends.
const SENT: &str = " again, for ";
const COMPARED: &str = " KiB that were sent, and ";

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let boards = &mut Boards::start("bench-replicas", 2);
    boards.cluster.is_in_sync();
    boards.fio(&format!("{RANDOM} --number_ios={}", WRITES / 4));
    let retired = |boards: &Boards| [BOARDS[0], BOARDS[1]].map(|it| boards.retired(it));
    let before = retired(boards);
    boards.fio(&format!("{RANDOM} --number_ios={WRITES}"));
    let after = retired(boards);
    let [owner, follower] = [0, 1].map(|it| (after[it] - before[it]) / f64::from(WRITES));

    boards.start_fio(&format!("{RANDOM} --time_based --runtime=3600"));
    let resync_ratio = resync_ratio(boards);
    boards.cluster.sleep(WHILE);
    let after_power_cut = restart(boards);
    boards.fio(&format!("{RANDOM} --number_ios=1000"));
    boards.cluster.good(&["guest", "stop", GUEST, "--wait"]);
    boards.cluster.sleep(Duration::from_secs(2));
    let values: Vec<Value> = vec![
        ("replicated_write_instructions", owner),
        ("replica_instructions", follower),
        ("resync_ratio", resync_ratio),
        ("restart_resync_bytes", restart(boards)),
        ("restart_resync_bytes_power_cut", after_power_cut),
    ];
    values.into()
}

/// The bytes that all resyncs so far have reported after `text`.
fn resynced(boards: &Boards, text: &str) -> f64 {
    // Far fewer than 2^53.
    (boards.cluster.printed_by_guest(text).iter().sum::<u64>() << 10) as f64
}

/// What a resync sends to a follower that was away, for each byte that the guest wrote until it was back.
fn resync_ratio(boards: &Boards) -> f64 {
    let (cluster, written, sent) = (
        &boards.cluster,
        boards.written_bytes(),
        resynced(boards, SENT),
    );
    cluster.good(&["lab", "kill", BOARDS[1]]);
    cluster.sleep(WHILE);
    cluster.good(&["lab", "restart", BOARDS[1]]);
    assert!(
        cluster.until(LIMIT, || resynced(boards, SENT) > sent),
        "the follower is resynced"
    );
    (resynced(boards, SENT) - sent) / (boards.written_bytes() - written)
}

/// Cuts the power of all boards. Returns what the owner reads and sends until the copies are in sync again.
fn restart(boards: &mut Boards) -> f64 {
    let total = |boards: &Boards| resynced(boards, SENT) + resynced(boards, COMPARED);
    let (cluster, before) = (&boards.cluster, total(boards));
    let shell = Console::after_boot(cluster, GUEST, || {
        for command in ["kill", "restart"] {
            BOARDS
                .iter()
                .for_each(|it| _ = cluster.good(&["lab", command, it]));
        }
        cluster.good(&[
            "drill",
            "until",
            GUEST,
            "--led",
            "--members=3",
            "--timeout=120s",
        ]);
        cluster.good(&["guest", "start", GUEST]);
    });
    boards.shell = shell.waiting_up_to(LIMIT);
    cluster.is_in_sync();
    total(boards) - before
}
