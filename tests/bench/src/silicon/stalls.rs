//! What stalls of the boards' SD cards do to a guest that uses a replicated volume, by the lab's clock.

use std::fs;
use std::time::Duration;

use hearth_client::events::{EventList, EventRecord};
use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Guest, Package, json, paths};

use crate::measure::{Measured, add_details};

const NAME: &str = "bench-stalls";
/// Their lengths rise evenly from the shortest to the longest.
const STALLS: u32 = 50;
const SHORTEST: Duration = Duration::from_millis(250);
const LONGEST: Duration = Duration::from_secs(8);
/// The SD cards do not stall by themselves, since that could prolong a stall beyond the longest.
const LAB: &str = "profile = 'pi4'\nsd_card = 'steady'\ncache = 'unsafe'\nsmp = 1\nmemory = 768\ndisk_size = '1G'\n";
/// It reads back and checks all that it writes, and ends at the first error.
pub const LOAD: &str = "fio --name=load --filename=/dev/vdb --ioengine=libaio --direct=1 --iodepth=8 --rw=randwrite --bs=4k \
                    --rate_iops=200 --verify=crc32c --verify_backlog=64 --verify_fatal=1 --time_based --runtime=1d \
                    --minimal; echo load''-ended";
pub const LOAD_ENDED: &str = "load-ended";
/// The guest writes this much between two stalls.
const WRITES_BETWEEN: f64 = 100.0;

/// Counts `stall_failures`.
///
/// # Panics
/// If the cluster does not come up.
pub fn all() -> Measured {
    let cluster = &start();
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.types(LOAD);
    assert!(keeps_writing(cluster), "{}", shell.text());
    let owner = cluster.owner(GUEST);
    let in_sync = cluster.in_sync_boards(GUEST);
    let follower = in_sync.iter().find(|it| *it != owner).expect("a follower");
    let targets: [&[&str]; 4] = [&[owner], &[follower], &[owner, follower], &BOARDS];
    let first = system::seed() as usize % targets.len();

    let (mut stalls, mut is_loaded) = (0, true);
    let mut failures = Failures {
        last_event: events(cluster).last().map_or(0, |it| it.index),
        ..Failures::default()
    };
    while stalls < STALLS && is_loaded {
        let length = SHORTEST + (LONGEST - SHORTEST) * stalls / (STALLS - 1);
        let boards = targets[(first + stalls as usize) % targets.len()];
        let option = format!("--stall={}ms", length.as_millis());
        for board in boards {
            cluster.good(&["lab", "sd-card", board, &option]);
        }
        cluster.sleep(length);
        stalls += 1;
        is_loaded = keeps_writing(cluster);
        eprintln!("stall {stalls}: {length:.2?} on {}", boards.join(", "));
        failures.count_events(cluster);
    }
    // A load that has ended or hangs is a failure, even if no board has counted an error.
    let has_failed = !is_loaded || shell.text().contains(LOAD_ENDED);
    let io_errors = total(cluster, "hearth_guest_disk_errors_total").max(f64::from(has_failed));
    let failovers = f64::from(failures.fences.max((cluster.owner(GUEST) != owner).into()));
    let dropped_copies = f64::from(failures.dropped_copies);

    let card = cluster.good(&["lab", "sd-card", owner, "--json"]);
    let details = [
        ("stalls", f64::from(stalls)),
        ("io_errors", io_errors),
        ("failovers", failovers),
        ("dropped_copies", dropped_copies),
        ("guest_writes", writes(cluster)),
        ("sd_card_writes", json::field(card, "/writes")),
    ];
    let all = io_errors + failovers + dropped_copies;
    let mut measured = Measured::from(vec![("stall_failures", all)]);
    add_details(&mut measured, "stall_details", &details);
    measured
}

/// Three boards like Raspberry Pis, and a Debian shell whose `/dev/vdb` has two copies.
fn start() -> Cluster {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let guest = guest.volume_on_two("data").key_of_device("size = '64M'");
    // `hearth up` would resume from the disks of an earlier run, if there was one.
    let _ = fs::remove_dir_all(paths::results().join(NAME));
    let cluster = Cluster::new(NAME, &Package::of([guest]).on(&BOARDS).in_lab(LAB));
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["up", "--folder=lab", &image]);
    cluster.is_in_sync();
    cluster
}

/// What the cluster's events have shown.
#[derive(Default)]
struct Failures {
    fences: u32,
    dropped_copies: u32,
    /// The log index of the newest event that has been counted.
    last_event: u64,
}

impl Failures {
    fn count_events(&mut self, cluster: &Cluster) {
        let mut events = events(cluster);
        events.retain(|it| it.index > self.last_event);
        for event in events {
            eprintln!("  {}", event.text);
            self.fences += u32::from(event.what == "fenced");
            self.dropped_copies += u32::from(event.what == "outofstep");
            self.last_event = event.index;
        }
    }
}

fn events(cluster: &Cluster) -> Vec<EventRecord> {
    cluster.query::<EventList>(&["events"]).events
}

/// Waits until the guest has completed [`WRITES_BETWEEN`] further writes, and returns false if it does not.
pub fn keeps_writing(cluster: &Cluster) -> bool {
    let wanted = writes(cluster) + WRITES_BETWEEN;
    cluster.until(WHOLE, || {
        cluster.sleep(SHORTEST);
        writes(cluster) >= wanted
    })
}

fn writes(cluster: &Cluster) -> f64 {
    total(cluster, "hearth_guest_disk_writes_total")
}

/// The sum of a metric over all its labels.
pub fn total(cluster: &Cluster, metric: &str) -> f64 {
    let metrics = cluster.good(&["metrics"]);
    let value = |line: &str| {
        line.strip_prefix(metric)?
            .rsplit(' ')
            .next()?
            .parse::<f64>()
            .ok()
    };
    metrics.lines().filter_map(value).sum()
}
