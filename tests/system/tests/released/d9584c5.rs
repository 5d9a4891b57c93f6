//! The disks, packages and saved guest of the release d9584c5 open, and the tool answers as it did then.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

use super::WITHIN;
use super::shapes::{missing_keys, missing_metrics};

/// The guests write only to the first 128 KiB of their volumes.
const WRITTEN_BYTES: usize = 128 << 10;
/// The guests keep their count at the start of block 17.
const COUNT_OFFSET: usize = 17 * 4096;

fn release() -> PathBuf {
    paths::project().join("tests/releases/d9584c5")
}

/// A folder with the release's files, unpacked, and nothing of an earlier run.
fn unpacked(test: &str) -> Cluster {
    let _ = fs::remove_dir_all(paths::results().join(test));
    let cluster = Cluster::new(test, &Package::of([Guest::bare_metal("count", 1)]));
    for entry in fs::read_dir(release()).expect("the release's files") {
        let from = entry.expect("a file").path();
        let to = cluster.folder().join(from.file_name().expect("a name"));
        if from.extension().is_some_and(|it| it == "xz") {
            let file = File::create(to.with_extension("")).expect("a file");
            let xz = Command::new("xz")
                .arg("-dc")
                .arg(&from)
                .stdout(file)
                .status();
            assert!(xz.expect("xz started").success(), "{}", from.display());
        } else if from.is_file() {
            fs::copy(from, to).expect("a copy");
        }
    }
    super::accept_traffic_in_the_clear(&cluster);
    cluster
}

pub fn up(cluster: &Cluster, more: &[&str]) {
    let image = paths::image().display().to_string();
    cluster.good(&[&["up", "--folder=lab", "--image", &image], more].concat());
    let is_well = || {
        accept_single_copies(cluster);
        cluster.run(&["status", "--check"]).status.success()
    };
    assert!(
        cluster.until(WITHIN, is_well),
        "{}",
        cluster.good(&["status"])
    );
}

/// The changelog's upgrade step for guests that an earlier release has given one copy.
fn accept_single_copies(cluster: &Cluster) {
    let status: Value = serde_json::from_str(&json(cluster, "status")).unwrap_or_default();
    let advice = status["advice"].as_array().into_iter().flatten();
    for advice in advice.filter(|it| it["action"] == "keep_one_copy") {
        let volume = advice["subject"].as_str().expect("a volume");
        cluster.good(&["volume", "copies", volume, "1"]);
    }
}

/// The numbers that a guest has said behind `word`, as soon as it has said one.
pub fn numbers(cluster: &Cluster, guest: &str, word: &str) -> Vec<u64> {
    let mut numbers = Vec::new();
    let has_said = cluster.until(WITHIN, || {
        let said = cluster.good(&["guest", "console", guest, "--once"]);
        let lines = said
            .lines()
            .filter_map(|line| line.trim().strip_prefix(word));
        numbers = lines.filter_map(|rest| rest.trim().parse().ok()).collect();
        !numbers.is_empty()
    });
    assert!(has_said, "{guest} does not say {word}");
    numbers
}

pub fn json(cluster: &Cluster, line: &str) -> String {
    let words: Vec<_> = line.split(' ').chain(["--json"]).collect();
    String::from_utf8_lossy(&cluster.run(&words).stdout).into_owned()
}

fn answer(name: &str) -> String {
    fs::read_to_string(release().join("answers").join(name)).expect("a released answer")
}

/// Checks that a command which changes something answers with all keys of the released answer `name`.
#[track_caller]
fn answers_once(cluster: &Cluster, name: &str, line: &str) {
    let now = json(cluster, line);
    let missing = missing_keys(&answer(&format!("{name}.json")), &now);
    assert!(missing.is_empty(), "hearth {line}: {missing:?} in {now}");
}

/// The same for a command that can be repeated: rates are `null` until boards have measured them.
#[track_caller]
fn answers(cluster: &Cluster, name: &str, line: &str) {
    let released = answer(&format!("{name}.json"));
    if !cluster.until(WITHIN, || {
        missing_keys(&released, &json(cluster, line)).is_empty()
    }) {
        answers_once(cluster, name, line);
    }
}

/// Waits for the resync of the volume of `count`, and compares its copies.
pub fn has_equal_copies(cluster: &Cluster) {
    let why = || cluster.good(&["why", "count"]);
    let is_in_sync = cluster.until(WITHIN, || why().contains("in sync on alpha and beta"));
    assert!(is_in_sync, "{}", why());
    cluster.good(&["volume", "check", "data"]);
}

#[test]
fn its_disks_come_up_with_all_that_they_held() {
    let cluster = unpacked("released_disks");
    for board in BOARDS {
        let shown = cluster.good(&["show", &format!("{board}.cpio"), "--json"]);
        let shown: Value = serde_json::from_str(&shown).expect("JSON");
        assert_eq!(shown["board"], board);
        assert_eq!(shown["guests"].as_array().map(Vec::len), Some(3));
    }
    up(&cluster, &["--package={board}.cpio"]);
    assert_eq!(numbers(&cluster, "count", "found "), [70]);
    assert_eq!(numbers(&cluster, "local", "found "), [76]);
    assert!(cluster.good(&["why", "late"]).contains("stopped"));
    has_equal_copies(&cluster);

    let read = |name: &str| fs::read(cluster.folder().join(name)).expect("a file");
    // A volume that is in use is exported by way of a snapshot.
    cluster.good(&["volume", "snapshot", "data", "data-now"]);
    cluster.good(&["volume", "snapshot", "logs", "logs-now"]);
    for (volume, image) in [
        ("data-now", "data.img"),
        ("monday", "data.img"),
        ("logs-now", "logs.img"),
    ] {
        let file = format!("{volume}.exported");
        cluster.good(&["volume", "export", volume, &file]);
        let is_same = read(&file)[WRITTEN_BYTES..] == read(image)[WRITTEN_BYTES..];
        assert!(is_same, "{volume} differs from {image}");
    }
    let count = |name: &str| {
        u64::from_le_bytes(*read(name)[COUNT_OFFSET..].first_chunk().expect("a count"))
    };
    assert!((1..=70).contains(&count("monday.exported")));

    // The saved guest continues from a lower count than it has said since it was found at 70.
    cluster.good(&["guest", "stop", "count", "--wait"]);
    cluster.good(&["guest", "restore", "count", "--from=count.hearth", "--yes"]);
    let written = || numbers(&cluster, "count", "wrote ");
    let at_once = written();
    assert!(at_once.iter().any(|count| *count < 70), "{at_once:?}");
    assert!(cluster.until(WITHIN, || written().last() > at_once.last()));
    has_equal_copies(&cluster);
}

#[test]
fn every_json_key_and_metric_stays() {
    let cluster = unpacked("released_answers");
    up(&cluster, &[]);
    answers_once(&cluster, "scale", "scale count --cpu-cap 50");
    let upgrade = format!("upgrade --dry-run --image={}", paths::image().display());
    for (name, line) in [
        ("apply-dry-run", "apply --dry-run"),
        ("balance", "balance"),
        ("events", "events"),
        ("guest-list", "guest list"),
        ("protect", "protect kept"),
        ("status", "status"),
        ("top", "top --once"),
        ("upgrade-dry-run", &upgrade),
        ("volume-check", "volume check data"),
        ("volume-list", "volume list"),
        ("why", "why count"),
        ("why-unknown", "why nobody"),
    ] {
        answers(&cluster, name, line);
    }
    let missing = || missing_metrics(&answer("metrics.txt"), &cluster.good(&["metrics"]));
    assert!(
        cluster.until(WITHIN, || missing().is_empty()),
        "{:?}",
        missing()
    );

    cluster.good(&["guest", "delete", "late"]);
    for (name, line) in [
        ("guest-create", "guest create late.toml"),
        ("guest-save", "guest save count --to again.hearth"),
        ("volume-snapshot", "volume snapshot data tuesday"),
        ("volume-export", "volume export monday monday.img"),
        ("migrate", "migrate kept --wait"),
    ] {
        answers_once(&cluster, name, line);
    }
}
