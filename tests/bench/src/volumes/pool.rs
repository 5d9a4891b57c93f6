//! What a local volume in a pool costs. QEMU counts the disk's requests, so the cluster's journal is included.

use std::time::Duration;

use system::cluster::BOARDS;
use system::replicas::GUEST;

use super::boards::Boards;
use crate::measure::{Measured, Value, number};

const MIB: f64 = 1_048_576.0;
/// The part of the volume that is written, in MiB.
const WRITTEN_MIB: u32 = 1024;
/// What random writes cover in one measurement, in MiB. Each checkpoint of the pool applies half of it.
const RANDOM_MIB: u32 = 128;
const FLUSHES: u32 = 1000;
const SNAPSHOTS: u32 = 8;
/// A board has finished its background work when it has not written for this long.
const QUIET: Duration = Duration::from_secs(1);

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
    values.push(("flushes", flushes(boards)));
    values.extend(catalog_changes(boards));
    values.push(("snapshot_pause_ms", snapshot_pause_ms(boards)));
    values.push(("open_bytes", open_bytes(boards)));
    values.into()
}

/// The bytes that the first board writes for `work`.
fn written_for(boards: &mut Boards, work: impl FnOnce(&mut Boards)) -> f64 {
    let at_rest = |boards: &Boards| loop {
        let before = boards.counters[0].disk().written_bytes;
        boards.cluster.sleep(QUIET);
        if boards.counters[0].disk().written_bytes == before {
            return before;
        }
    };
    let before = at_rest(boards);
    work(boards);
    at_rest(boards) - before
}

fn snapshot(boards: &Boards, name: &str) {
    boards.cluster.good(&["guest", "snapshot", GUEST, name]);
}

fn writes(boards: &mut Boards) -> [Value; 5] {
    let amplification = |boards: &mut Boards, pattern: &str, mib: u32| {
        let options = format!("{pattern} --size={WRITTEN_MIB}m --io_size={mib}m --end_fsync=1");
        written_for(boards, |it| it.fio(&options)) / (f64::from(mib) * MIB)
    };
    let sequential = |boards: &mut Boards, mib| amplification(boards, "--rw=write --bs=128k", mib);
    let random = |boards: &mut Boards| amplification(boards, "--rw=randwrite --bs=4k", RANDOM_MIB);
    sequential(boards, WRITTEN_MIB);
    let overwritten = sequential(boards, WRITTEN_MIB / 4);
    snapshot(boards, "sequential");
    let sequential_shared = sequential(boards, WRITTEN_MIB / 4);
    boards.cluster.good(&[
        "guest",
        "snapshot",
        GUEST,
        "sequential",
        "--delete",
        "--yes",
    ]);
    // After this the log is as full at the start of a measurement as at its end.
    random(boards);
    let before = boards.retired(BOARDS[0]);
    let scattered = random(boards);
    let instructions = (boards.retired(BOARDS[0]) - before) / f64::from(RANDOM_MIB << 8);
    snapshot(boards, "random");
    [
        ("amplification", overwritten),
        ("amplification_random", scattered),
        ("amplification_snapshot", sequential_shared),
        ("amplification_random_snapshot", random(boards)),
        ("pool_write_instructions", instructions),
    ]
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
        "--rw=write --bs=4k --size=1m --iodepth=1 --rate_iops=500 --time_based --runtime=600",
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
    cluster.sleep(3 * QUIET);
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
