//! What a local volume in a pool costs. QEMU counts the disk's requests, so the cluster's journal is included.

use std::time::Duration;

use system::cluster::BOARDS;
use system::replicas::GUEST;

use super::boards::{Boards, RANDOM_WRITES, WRITTEN_MIB};
use super::transfers;
use crate::measure::{Measured, Value, number};
use crate::services::reading::Reading;

const MIB: f64 = 1_048_576.0;
const BLOCK_BYTES: f64 = 4096.0;
const FLUSHES: u32 = 1000;
/// As many as a volume can have.
const SNAPSHOTS: u32 = 64;
/// How long the guest writes before a power cut.
const LOAD_TIME: Duration = Duration::from_secs(3);

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let boards = &mut Boards::start("bench-pool", 1);
    let memory = |board| boards.metric(&format!("hearth_pool_memory_bytes{{board={board:?}}}"));
    let mut values = vec![
        ("pool_memory_bytes", memory(BOARDS[0])),
        ("pool_memory_bytes_4tb", memory(BOARDS[2])),
    ];
    values.extend(writes(boards));
    values.extend(transfers::all(boards));
    let without_snapshots = read_instructions(boards);
    values.push(("snapshot_pause_ms", snapshot_pause_ms(boards)));
    values.push((
        "snapshot_read_ratio",
        read_instructions(boards) / without_snapshots,
    ));
    // The next figures need snapshots of their own.
    (0..4).for_each(|round| delete_snapshot(boards, &format!("pause-{round}")));
    values.push(("flushes", flushes(boards)));
    values.extend(catalog_changes(boards));
    values.push(("open_bytes", open_bytes(boards)));
    values.into()
}

/// Counts `pool_write_instructions` alone.
///
/// # Panics
/// As [`all`].
pub fn write_instructions() -> Measured {
    let boards = &mut Boards::start("bench-pool", 1);
    write_sequentially(boards, WRITTEN_MIB);
    let [instructions] = boards.random_write_instructions();
    vec![("pool_write_instructions", instructions)].into()
}

fn write_sequentially(boards: &mut Boards, mib: u32) {
    boards.fio(&format!("--rw=write --bs=128k --size={mib}m"));
}

/// The bytes that the first board writes for `work`.
fn written_for(boards: &mut Boards, work: impl FnOnce(&mut Boards)) -> f64 {
    let at_rest = |boards: &Boards| {
        boards.checkpoint();
        boards.counters[0].disk().written_bytes
    };
    let before = at_rest(boards);
    work(boards);
    at_rest(boards) - before
}

fn snapshot(boards: &Boards, name: &str) {
    boards.cluster.good(&["guest", "snapshot", GUEST, name]);
}

fn delete_snapshot(boards: &Boards, name: &str) {
    boards
        .cluster
        .good(&["guest", "snapshot", GUEST, name, "--delete", "--yes"]);
}

fn writes(boards: &mut Boards) -> [Value; 5] {
    let sequential = |boards: &mut Boards, mib: u32| {
        written_for(boards, |it| write_sequentially(it, mib)) / (f64::from(mib) * MIB)
    };
    let random_bytes = f64::from(RANDOM_WRITES) * BLOCK_BYTES;
    sequential(boards, WRITTEN_MIB);
    let mut instructions = f64::NAN;
    let scattered = written_for(boards, |it| [instructions] = it.random_write_instructions());
    let overwritten = sequential(boards, WRITTEN_MIB / 4);
    snapshot(boards, "sequential");
    let sequential_shared = sequential(boards, WRITTEN_MIB / 4);
    snapshot(boards, "random");
    let scattered_shared = written_for(boards, |it| it.write_randomly(RANDOM_WRITES));
    delete_snapshot(boards, "sequential");
    delete_snapshot(boards, "random");
    [
        ("amplification", overwritten),
        ("amplification_random", scattered / random_bytes),
        ("amplification_snapshot", sequential_shared),
        (
            "amplification_random_snapshot",
            scattered_shared / random_bytes,
        ),
        ("pool_write_instructions", instructions),
    ]
}

/// EL2's instructions for random reads of the blocks that [`snapshot_pause_ms`] rewrites.
fn read_instructions(boards: &mut Boards) -> f64 {
    let retired = |boards: &Boards| Reading::of_el2(&boards.status(BOARDS[0])).instructions;
    boards.checkpoint();
    let before = retired(boards);
    boards.fio("--rw=randread --bs=4k --size=16m --iodepth=1");
    retired(boards) - before
}

fn flushes(boards: &mut Boards) -> f64 {
    let before = boards.counters[0].disk().flushes;
    boards.fio(&format!(
        "--rw=randwrite --bs=4k --size={}k --ioengine=psync --iodepth=1 --fsync=1",
        4 * FLUSHES
    ));
    (boards.counters[0].disk().flushes - before) / f64::from(FLUSHES)
}

/// The larger cost of each operation, on a volume of 32 GiB and on one of 320.
fn catalog_changes(boards: &mut Boards) -> [Value; 4] {
    let mut values = [
        "create_bytes",
        "snapshot_bytes",
        "clone_bytes",
        "grow_bytes",
    ]
    .map(|key| (key, 0.0_f64));
    for gib in [32, 320] {
        let commands = [
            format!("volume create new-{gib} --thin --size={gib}G --board=alpha"),
            format!("guest snapshot {GUEST} at-{gib}"),
            format!("guest clone {GUEST} clone-{gib} --stopped"),
            format!("volume grow data --size={}G", 10 * gib),
        ];
        for ((_, most), command) in values.iter_mut().zip(commands) {
            let words: Vec<_> = command.split(' ').collect();
            *most = most.max(written_for(boards, |it| _ = it.cluster.good(&words)));
        }
    }
    values
}

/// The longest that any write takes while snapshots are taken. It includes the time of the host's own disk.
fn snapshot_pause_ms(boards: &mut Boards) -> f64 {
    boards.start_fio(
        "--rw=write --bs=4k --size=16m --iodepth=1 --rate_iops=500 --time_based --runtime=600",
    );
    for round in 0..SNAPSHOTS {
        snapshot(boards, &format!("pause-{round}"));
    }
    // Field 56 of fio's terse format is the writes' highest completion latency, in microseconds.
    let report = "kill -INT $!; wait; awk -F';' '$1 == 3 { print \"longest \" $56 }' /tmp/fio";
    number(&boards.shell.run(&boards.cluster, report), "longest ") / 1000.0
}

fn open_bytes(boards: &mut Boards) -> f64 {
    boards.start_fio("--rw=write --bs=128k --size=1g --time_based --runtime=600");
    let cluster = &boards.cluster;
    cluster.sleep(LOAD_TIME);
    cluster.good(&["lab", "kill", BOARDS[0]]);
    cluster.good(&[
        "drill",
        "until",
        GUEST,
        "--led",
        "--members=2",
        "--timeout=120s",
    ]);
    cluster.good(&["lab", "restart", BOARDS[0]]);
    cluster.settles(GUEST);
    boards.counters[0].disk().read_bytes
}
