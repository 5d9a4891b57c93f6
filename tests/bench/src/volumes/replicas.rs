//! What a volume on two boards costs: a write, and the resync after an absence or a restart.

use std::time::Duration;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::GUEST;

use super::boards::{Boards, LIMIT};
use crate::measure::{Measured, Value};

/// The load before a power cut, and how long it lasts.
const LOAD: &str = "--rw=randwrite --bs=4k --size=256m --time_based --runtime=3600";
const LOAD_TIME: Duration = Duration::from_secs(15);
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
    // This loads fio.
    boards.write_randomly(100);
    let [owner, follower] = boards.random_write_instructions();
    let resync_ratio = resync_ratio(boards);
    boards.start_fio(LOAD);
    boards.cluster.sleep(LOAD_TIME);
    let after_power_cut = restart(boards);
    boards.write_randomly(1000);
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

/// What a resync sends to a follower that was away, for each byte that the guest wrote meanwhile.
fn resync_ratio(boards: &mut Boards) -> f64 {
    const MISSED_BYTES: u32 = 4 << 20;
    let sent = resynced(boards, SENT);
    boards.cluster.good(&["lab", "kill", BOARDS[1]]);
    boards.fio(&format!(
        "--rw=randwrite --bs=4k --size=32m --io_size={MISSED_BYTES}"
    ));
    let cluster = &boards.cluster;
    cluster.good(&["lab", "restart", BOARDS[1]]);
    assert!(
        cluster.until(LIMIT, || resynced(boards, SENT) > sent),
        "the follower is resynced"
    );
    (resynced(boards, SENT) - sent) / f64::from(MISSED_BYTES)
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
