//! The figures of backups, on three boards in a lab: what leaves them, what a guest notices, and the tool's memory.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::process::Stdio;
use std::time::Instant;

use hearth_backup::BackedUp;
use serde_json::Value;
use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Guest, Package, json, paths};

use crate::measure::Measured;
use crate::memory;

const MIB: u64 = 1 << 20;
const SEGMENT_MIB: u64 = 4;
/// The random data in each of the large volumes.
const DATA_MIB: u64 = 1 << 10;
/// The segments that change between two backups. None is next to another.
const CHANGED_SEGMENTS: u64 = 16;
/// The size of PostgreSQL's volume. What its file system leaves is random, so that a backup has enough to read.
const DATABASE_MIB: u64 = 512;
/// One run of pgbench, which is much shorter than the backup.
const TRANSACTIONS: u32 = 200;
/// How often pgbench is timed alone before the backup and after it, and half of how often at most beside it.
const RUNS: usize = 3;

/// Measures all figures of `bench backup` once.
pub fn all() -> Measured {
    transfers().and(beside_pgbench())
}

/// Boards with disks of that size and a repository made by `hearth backup init`. A file of random bytes lies beside it.
fn cluster(name: &str, guests: Vec<Guest>, disk_size: &str, random_mib: u64) -> Cluster {
    // The disks of an earlier run would keep its volumes.
    let _ = fs::remove_dir_all(paths::results().join(name));
    let package = Package::of(guests)
        .on(&BOARDS)
        .in_lab(&format!("disk_size = {disk_size:?}\n"));
    let cluster = Cluster::new(name, &package);
    let image = format!("--image={}", paths::image().display());
    cluster.good(&[
        "lab",
        "up",
        "cluster.toml",
        "--folder=lab",
        "--smp=1",
        "--memory=768",
        &image,
    ]);
    let path = |name| cluster.folder().join(name);
    let mut random = File::open("/dev/urandom")
        .expect("random bytes")
        .take(random_mib * MIB);
    io::copy(
        &mut random,
        &mut File::create(path("random.img")).expect("a file"),
    )
    .expect("space");
    cluster.uses_repository(&path("repository").display().to_string(), "", "");
    cluster.good(&["backup", "init"]);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster
}

/// Removes the gigabytes that a cluster has left.
pub fn remove(cluster: Cluster) {
    let folder = cluster.folder().to_owned();
    drop(cluster);
    fs::remove_dir_all(folder).expect("its folder");
}

fn transfers() -> Measured {
    let shell = Guest::debian_on("fio.ext4", GUEST, "shell")
        .quick()
        .stopped();
    let large = Guest::bare_metal("dirty", 1).named("large").stopped();
    let guests =
        [(shell, "data"), (large, "large")].map(|it| it.0.with_volumes_on("alpha").volume(it.1));
    let cluster = cluster("bench-backup", guests.into(), "3G", DATA_MIB);
    cluster.good(&["image", "add", "random", "random.img"]);
    for (volume, size) in [("data", "--size=32G"), ("large", "--size=320G")] {
        cluster.good(&["volume", "create", volume, "--template=random", size]);
    }
    let [small, large] = [GUEST, "large"].map(|it| observe(&cluster, it));
    assert!(
        [&small, &large]
            .iter()
            .all(|it| it.read_bytes == DATA_MIB * MIB)
    );

    cluster.good(&["guest", "start", GUEST, "--wait"]);
    let mut console = Console::of_shell(&cluster, GUEST);
    let (last, step) = (CHANGED_SEGMENTS - 1, 3 * SEGMENT_MIB * MIB / 4096);
    let write =
        format!("dd if=/dev/urandom of=/dev/vdb bs=4096 count=1 seek=$((n * {step})) conv=fsync");
    console.run(
        &cluster,
        &format!("for n in $(seq 0 {last}); do {write}; done"),
    );
    let [changed, unchanged] = [(); 2].map(|()| observe(&cluster, GUEST));
    drop(console);
    remove(cluster);
    Measured {
        values: vec![
            (
                "incremental_ratio",
                changed.sent_bytes as f64 / (CHANGED_SEGMENTS * SEGMENT_MIB * MIB) as f64,
            ),
            ("unchanged_bytes", unchanged.sent_bytes as f64),
            ("unchanged_seconds", unchanged.seconds),
            ("peak_mib_32_gib", small.peak_mib),
            ("peak_mib_320_gib", large.peak_mib),
        ],
        extra: vec![
            ("first_backup_seconds", format!("{:.0}", small.seconds)),
            ("unchanged_peak_mib", format!("{:.1}", unchanged.peak_mib)),
        ],
    }
}

/// One backup, seen from outside.
struct Observed {
    /// What the tool says that it has read.
    read_bytes: u64,
    /// All frames that the lab's switch has passed to this machine, with their headers.
    sent_bytes: u64,
    /// By this machine's clock.
    seconds: f64,
    /// The most memory that the tool has had, plus the most that restic has had.
    peak_mib: f64,
}

/// All that the lab's switch has passed to this machine so far, in bytes.
fn sent_bytes(cluster: &Cluster) -> u64 {
    let links: Vec<Value> = json::field(cluster.good(&["lab", "links", "--json"]), "/links");
    let own = links
        .iter()
        .find(|it| it["name"] == "lab")
        .expect("the clients' link");
    own["to"]["counters"]["bytes"].as_u64().expect("a number")
}

fn observe(cluster: &Cluster, guest: &str) -> Observed {
    let sent = || sent_bytes(cluster);
    let (before, started) = (sent(), Instant::now());
    let mut command = cluster.command(&["backup", "run", guest, "--json"]);
    let mut tool = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the tool");
    let peaks = memory::watch(&mut tool);
    let seconds = started.elapsed().as_secs_f64();
    let answer: BackedUp = json::parse(tool.wait_with_output().expect("its answer").stdout);
    assert!(
        answer.failed.is_empty() && peaks.children_kib > 0,
        "{answer:?}"
    );
    Observed {
        read_bytes: answer.guests[0].read_bytes,
        sent_bytes: sent() - before,
        seconds,
        peak_mib: peaks.total_mib(),
    }
}

fn beside_pgbench() -> Measured {
    let guest = Guest::debian_on("postgres.ext4", GUEST, "postgres-alone,orders").quick();
    let cluster = cluster(
        "bench-backup-pgbench",
        vec![guest.volume_on_two("data")],
        "1G",
        DATABASE_MIB,
    );
    cluster.good(&["volume", "create", "data", "--from=random.img"]);
    cluster.settles(GUEST);
    let (mut console, time) = (Console::of(&cluster, GUEST), cluster.time());
    let is_ready = cluster.until(4 * WHOLE, || console.text().contains("takes orders"));
    assert!(is_ready, "{}", console.text());
    cluster.is_in_sync();
    let mut pgbench = || {
        let done = |console: &Console| {
            console
                .text()
                .matches(&format!("has done {TRANSACTIONS}"))
                .count()
        };
        let (before, started) = (done(&console), time.now());
        console.types(&format!("pgbench-{TRANSACTIONS}"));
        assert!(
            time.until(WHOLE, || done(&console) > before),
            "{}",
            console.text()
        );
        (time.now() - started).as_secs_f64()
    };
    // The first run fills the caches, and the first backup stores the images, which is no reading of volumes.
    pgbench();
    cluster.backs_up(GUEST);
    let mut alone: Vec<_> = (0..RUNS).map(|_| pgbench()).collect();
    let beside = while_reading(&cluster, &mut pgbench);
    alone.extend((0..RUNS).map(|_| pgbench()));
    drop(console);
    remove(cluster);
    let rate =
        |runs: &[f64]| f64::from(TRANSACTIONS) * runs.len() as f64 / runs.iter().sum::<f64>();
    Measured {
        values: vec![("backup_guest_ratio", rate(&beside) / rate(&alone))],
        extra: vec![
            ("pgbench_per_second_alone", format!("{:.0}", rate(&alone))),
            ("pgbench_runs_beside", beside.len().to_string()),
        ],
    }
}

/// Repeats `load` beside a full backup, and returns the results of the runs that ended while it was reading.
fn while_reading(cluster: &Cluster, load: impl FnMut() -> f64) -> Vec<f64> {
    let before = sent_bytes(cluster);
    let read_mib = || (sent_bytes(cluster) - before) / MIB;
    let mut command = cluster.command(&["backup", "run", "--full"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut tool = command.spawn().expect("the tool");
    assert!(
        cluster.until(WHOLE, || read_mib() > 0),
        "the backup does not begin"
    );
    // The tail of the volume is left out, since its file system may have zeroed a few segments.
    let is_reading = || (1..DATABASE_MIB * 9 / 10).contains(&read_mib());
    let runs = std::iter::repeat_with(load).take(2 * RUNS);
    let runs: Vec<_> = runs.take_while(|_| is_reading()).collect();
    assert!(!runs.is_empty(), "the backup has ended before pgbench");
    assert!(tool.wait().expect("its end").success());
    runs
}
