//! The figures of large backups.
//!
//! The release build of the tool and restic run against a board that is a thread of this program ([`site`]), so the
//! tool's time includes its share of the protocol. [`parent`] makes the backup of 500 GB.

mod parent;
mod site;

use std::time::{Duration, Instant};
use std::{fs, thread};

use hearth_backup::{BackedUp, planned_passes};
use system::json;

use self::site::{Cost, PHOTO, Site};
use crate::measure::Measured;
use crate::memory;

const MIB: u64 = 1 << 20;
const SEGMENT_BYTES: u64 = 4 * MIB;
const LARGE_GIB: u64 = 8;
const HUGE_SEGMENTS: u64 = 119_000;
/// The segments that change in the night.
const NIGHTLY_SEGMENTS: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Measures all figures of `bench large` once.
pub fn all() -> Measured {
    let small = back_up(&Site::new(1)).cpu_seconds;
    let site = &Site::new(LARGE_GIB);
    let plain = site.restic(&["backup", "--quiet", "data.img"]).cpu_seconds;
    fs::remove_file(site.path("data.img")).expect("the file");

    site.empty_repository();
    site.take_sent_bytes();
    let (large, sent_bytes) = (back_up(site), site.take_sent_bytes());
    let other_runs = site.take_restic_calls().len() as u64 - planned_passes(LARGE_GIB << 30);

    site.empty_repository();
    let (killed_at, repeated_share) = kill_and_continue(site, sent_bytes);
    let restore_ratio = restore(site);
    let (segments, nightly_seconds, peak_mib) = nightly(site);
    Measured {
        values: vec![
            ("growth", large.cpu_seconds / LARGE_GIB as f64 / small),
            ("restic_ratio", large.cpu_seconds / plain),
            ("repeated_share", repeated_share),
            (
                "scratch_bytes",
                large.written_bytes / (LARGE_GIB << 30) as f64,
            ),
            ("restore_ratio", restore_ratio),
            ("file_mib", get_file(site)),
            (
                "restic_runs",
                (other_runs + planned_passes(HUGE_SEGMENTS * SEGMENT_BYTES)) as f64,
            ),
            ("peak_mib", peak_mib),
        ],
        extra: vec![
            ("cpu_seconds_1_gib", format!("{small:.1}")),
            ("cpu_seconds_8_gib", format!("{:.1}", large.cpu_seconds)),
            ("cpu_seconds_plain", format!("{plain:.1}")),
            ("killed_at", format!("{killed_at:.3}")),
            ("nightly_seconds", format!("{nightly_seconds:.0}")),
            ("parent_segments", segments.to_string()),
        ],
    }
}

fn back_up(site: &Site) -> Cost {
    let cost = site.tool(&["backup", "run", "db"]);
    eprintln!("a backup has taken {:.1} s of CPU time", cost.cpu_seconds);
    cost
}

/// Returns the share of a first backup at which it was killed, and the share that was read twice.
fn kill_and_continue(site: &Site, whole_bytes: f64) -> (f64, f64) {
    let (share, mut sent_bytes) = (fastrand::Rng::with_seed(system::seed()).f64(), 0.0);
    let mut tool = site
        .tool_command(&["backup", "run", "db"])
        .spawn()
        .expect("the tool");
    while sent_bytes < share * whole_bytes && tool.try_wait().expect("its status").is_none() {
        thread::sleep(POLL_INTERVAL);
        sent_bytes += site.take_sent_bytes();
    }
    tool.kill().and_then(|()| tool.wait()).expect("its end");
    // Its restic ends by itself, and gives up its lock.
    while fs::read_dir(site.path("repository/locks"))
        .expect("a folder")
        .next()
        .is_some()
    {
        thread::sleep(POLL_INTERVAL);
    }
    back_up(site);
    (
        share,
        (sent_bytes + site.take_sent_bytes()) / whole_bytes - 1.0,
    )
}

/// Has the guest write to so many segments of the data, none of which has a file or its metadata.
fn change(site: &Site, segments: u64, text: &'static str) {
    const FIRST: u64 = 300;
    site.tool(&["guest", "start", "db", "--wait"]);
    site.boards.with(move |boards| {
        for number in (FIRST..).step_by(16).take(segments as usize) {
            boards.write(
                "db",
                (number * SEGMENT_BYTES + MIB) as usize,
                text.as_bytes(),
            );
        }
    });
}

/// Returns the bytes that a restore fetches, by those of the segments that differ.
fn restore(site: &Site) -> f64 {
    let segments = (LARGE_GIB << 30) / SEGMENT_BYTES / 100;
    change(site, segments, "a mistake");
    // Without a later backup, the board would still have all that the restore needs.
    let changed: BackedUp = json::parse(back_up(site).answer);
    assert_eq!(changed.guests[0].read_bytes, segments * SEGMENT_BYTES);
    site.server.take_served_pack_bytes();
    site.tool(&["backup", "restore", "db", "--number=1", "--yes"]);
    site.server.take_served_pack_bytes() as f64 / (segments * SEGMENT_BYTES) as f64
}

/// Returns the segments of the parent, and the seconds and MiB that a backup on top of it takes.
fn nightly(site: &Site) -> (usize, f64, f64) {
    site.tool(&[
        "volume",
        "grow",
        "data",
        &format!("--size={}M", HUGE_SEGMENTS * SEGMENT_BYTES / MIB),
    ]);
    back_up(site);
    let segments = parent::fill(site);
    change(site, NIGHTLY_SEGMENTS, "a day's work");
    site.take_sent_bytes();
    let (started, mut tool) = (
        Instant::now(),
        site.tool_command(&["backup", "run", "db"])
            .spawn()
            .expect("the tool"),
    );
    let peaks = memory::watch(&mut tool);
    let is_incremental = site.take_sent_bytes() < (2 * NIGHTLY_SEGMENTS * SEGMENT_BYTES) as f64;
    assert!(tool.wait().expect("its status").success() && is_incremental);
    (segments, started.elapsed().as_secs_f64(), peaks.total_mib())
}

/// Returns the MiB that a machine without a cache fetches for one file.
fn get_file(site: &Site) -> f64 {
    site.forget_cache();
    site.server.take_served_pack_bytes();
    site.tool(&["backup", "get", "db", PHOTO.0, "--to=fetched"]);
    let [fetched, original] =
        [site.path("fetched"), site.path("files").join(PHOTO.0)].map(fs::read);
    assert!(fetched.expect("the file") == original.expect("the original"));
    site.server.take_served_pack_bytes() as f64 / MIB as f64
}
