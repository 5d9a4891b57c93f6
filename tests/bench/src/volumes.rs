//! What a write costs that two boards have.
//!
//! Debian writes blocks of 4 KiB to a replicated volume, in any order, as fast as it can. Each board says what EL2 has
//! retired, and its metrics how often the guest wrote. Both are asked twice, and the differences count; so heartbeats
//! and interrupts are in them.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::{Cluster, Guest, Package};

use crate::measure::{Measured, Value};

/// All is up, and the guest writes, within this of the lab's time. Boards that count are slow.
const BEGINS: Duration = Duration::from_secs(240);
/// Writes that are counted, at the least.
const WRITES: f64 = 5_000.0;
const WRITTEN: &str = "hearth_guest_disk_writes_total{board=\"alpha\",guest=\"db\"} ";
const BYTES: &str = "hearth_guest_disk_written_bytes_total{board=\"alpha\",guest=\"db\"} ";
/// For so long the other board is away.
const ABSENCE: Duration = Duration::from_secs(60);
/// Behind it stand KiB.
const SENT: &str = " again, for ";
const RETIRED: &str = "core 0 has retired ";

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let guest = Guest::debian_on("fio.ext4", "db", "fio-randwrite").volume_on_two("data");
    // A busy board that counts instructions is slower than one that waits, whose time is this machine's.
    let package = Package::of([guest]).on(&BOARDS).patient(5_000);
    let cluster = Cluster::new("bench-volumes", &package);
    let disk = |board: &str| cluster.folder().join(format!("{board}.img"));
    for board in BOARDS {
        // One of an earlier run is made anew.
        let _ = fs::remove_file(disk(board));
        let disk = disk(board).display().to_string();
        cluster.good(&["volume", "init", &disk, "--size", "160M"]);
        cluster.good(&["volume", "create", &disk, "data", "--size", "136M"]);
    }
    let disks = disk("{board}").display().to_string();
    let counts = ["--qemu-arg=-icount", "--qemu-arg=shift=0"];
    let options = ["--smp", "1", "--memory", "1024", "--folder", "lab"];
    cluster.good(&[&["up"], &options[..], &counts, &["--disk", &disks]].concat());
    cluster.settles("db");
    let in_sync = cluster.until(BEGINS, || {
        let why = cluster.good(&["why", "db", "--json"]);
        why.matches("\"standing\":\"current\"").count() == 2 && written(&cluster) > WRITES
    });
    assert!(in_sync, "the guest writes to both boards");

    let before = look(&cluster);
    let enough = cluster.until(BEGINS, || written(&cluster) > before[0] + WRITES);
    assert!(enough, "the guest goes on writing");
    let after = look(&cluster);
    let writes = after[0] - before[0];
    let each = |at: usize| (after[at] - before[at]) / writes;
    let values: Vec<Value> = vec![
        ("replicated_write_instructions", each(1)),
        ("replica_instructions", each(2)),
        ("resync_ratio", resync(&cluster)),
    ];
    values.into()
}

/// What is sent to bring the other board's copy up to date that was away for a minute, by what the guest wrote until it
/// was.
fn resync(cluster: &Cluster) -> f64 {
    let before = bytes(cluster);
    cluster.good(&["lab", "kill", "beta"]);
    cluster.sleep(ABSENCE);
    cluster.good(&["lab", "restart", "beta"]);
    let known = cluster.numbers("alpha", SENT).len();
    let is_back = cluster.until(BEGINS, || cluster.numbers("alpha", SENT).len() > known);
    assert!(is_back, "beta is brought up to date");
    let written = bytes(cluster) - before;
    let sent = cluster.numbers("alpha", SENT).last().copied();
    // Far fewer than 2^53.
    sent.map_or(f64::NAN, |kib| kib as f64 * 1024.0 / written)
}

/// The number behind `before`, where that stands last.
fn last(said: &str, before: &str) -> Option<f64> {
    let (_, rest) = said.rsplit_once(before)?;
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

fn written(cluster: &Cluster) -> f64 {
    last(&cluster.good(&["metrics"]), WRITTEN).unwrap_or(0.0)
}

fn bytes(cluster: &Cluster) -> f64 {
    last(&cluster.good(&["metrics"]), BYTES).unwrap_or(0.0)
}

/// Writes until now, and what the owner and the other board have retired for them and all else.
fn look(cluster: &Cluster) -> [f64; 3] {
    let retired = |board: &str| {
        let before = cluster.numbers(board, RETIRED).len();
        cluster.good(&["lab", "type", board, "\\x1ds"]);
        let told = cluster.until(BEGINS, || cluster.numbers(board, RETIRED).len() > before);
        assert!(told, "{board} says what it has retired");
        let all = cluster.numbers(board, RETIRED);
        // Far fewer than 2^53.
        all.last().map_or(0.0, |retired| *retired as f64)
    };
    [written(cluster), retired("alpha"), retired("beta")]
}
