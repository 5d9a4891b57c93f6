//! A site that a release has left after a power cut, and the checks that all sites share.
//! `ctl/tests/cluster/upgrade/` has what needs no board.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use system::{Cluster, Guest, Package, paths};

use super::WITHIN;
use super::shapes::{missing_keys, missing_metrics};

/// The answers that the main site of every release since 0.1.2 has, and the commands that gave them.
const ANSWERS: [(&str, &str); 5] = [
    ("status.json", "status"),
    ("image-list.json", "image list"),
    ("snapshot-list.json", "guest snapshot count --list"),
    ("token-list.json", "token list"),
    ("why-service.json", "why site"),
];

/// The releases that packed their boards without encryption, which `status` accepts only if the file says so.
const UNENCRYPTED: [&str; 2] = ["0dbbcd2", "d9584c5"];

/// A site, by its folder in `tests/releases`.
#[derive(Clone, Copy)]
pub struct Site(pub &'static str);

impl Site {
    fn folder(self) -> PathBuf {
        paths::project().join("tests/releases").join(self.0)
    }

    fn read(self, name: &str) -> String {
        let text = fs::read_to_string(self.folder().join(name));
        text.unwrap_or_else(|error| panic!("{}/{name}: {error}", self.0))
    }

    /// One of the release's answers.
    pub fn answer(self, name: &str) -> String {
        self.read(&format!("answers/{name}"))
    }

    /// A folder with the site's files, unpacked, and nothing of an earlier run.
    pub fn unpacked(self, test: &str) -> Cluster {
        let _ = fs::remove_dir_all(paths::results().join(test));
        let cluster = Cluster::new(test, &Package::of([Guest::bare_metal("count", 1)]));
        for entry in fs::read_dir(self.folder()).expect("the site's files") {
            unpack(&entry.expect("a file").path(), cluster.folder());
        }
        if UNENCRYPTED.contains(&self.0) {
            let path = cluster.folder().join("cluster.toml");
            let text = fs::read_to_string(&path).expect("the configuration");
            let text = text.replace("[cluster]\n", "[cluster]\nencrypt = false\n");
            fs::write(path, text).expect("the configuration is written");
        }
        cluster
    }

    /// The counting guests, each with the numbers that it may find on its volume.
    fn counts(self) -> Vec<(String, RangeInclusive<u64>)> {
        let parse = |line: &str| {
            let (guest, numbers) = line.split_once(' ').expect("a guest and its count");
            let mut numbers = numbers.split(' ').map(|it| it.parse().expect("a count"));
            let least = numbers.next().expect("a count");
            (
                guest.to_string(),
                least..=numbers.next().unwrap_or(u64::MAX),
            )
        };
        self.read("counts").lines().map(parse).collect()
    }

    /// Boots today's image on the site's disks, and checks that they have pools with all the data.
    pub fn comes_up(self, test: &str, options: &[&str]) -> Cluster {
        let cluster = self.unpacked(test);
        up(&cluster, options);
        for (guest, expected) in self.counts() {
            finds(&cluster, &guest, &expected);
            if guest == "count" {
                has_equal_copies(&cluster);
            }
        }
        let listed: Value = cluster.query(&["volume", "list"]);
        for board in items(&listed, "boards") {
            assert_eq!(board["format"], "pool", "{board}");
        }
        self.has_its_volumes(&cluster, &listed);
        cluster
    }

    /// Checks every copy of the volumes whose checksums are known.
    pub fn has_its_volumes(self, cluster: &Cluster, listed: &Value) {
        let sums = self.read("SHA256SUMS");
        for line in sums.lines().filter(|it| !it.contains("  backup-")) {
            let (_, file) = line.split_once("  ").expect("a checksum and a file");
            let volume = file.trim_end_matches(".img");
            let has_copy = |board: &&Value| items(board, "volumes").any(|it| it["name"] == volume);
            let boards: Vec<_> = items(listed, "boards").filter(has_copy).collect();
            assert!(!boards.is_empty(), "no board has {volume}: {listed}");
            for board in boards.iter().map(|it| text(it, "board")) {
                cluster.good(&[
                    "volume", "export", volume, file, "--board", board, "--force",
                ]);
                let mut sum = Command::new("sha256sum");
                let sum = sum.arg(file).current_dir(cluster.folder()).output();
                let sum = sum.expect("sha256sum started").stdout;
                assert_eq!(String::from_utf8_lossy(&sum).trim_end(), line, "on {board}");
            }
        }
    }

    /// Cuts the power of the converted site, which must come back with the same guests and all their writes.
    pub fn survives_another_power_cut(self, cluster: &Cluster, options: &[&str]) {
        let guests = || {
            let listed: Value = cluster.query(&["guest", "list"]);
            let guests = items(&listed, "guests");
            Vec::from_iter(guests.map(|it| [it["name"].clone(), it["wanted"].clone()]))
        };
        let before = guests();
        let last_write = |(guest, _): (String, _)| {
            let last = numbers(cluster, &guest, "wrote ").into_iter().max();
            (guest, last.expect("a write"))
        };
        let written: Vec<_> = self.counts().into_iter().map(last_write).collect();
        cluster.good(&["lab", "down"]);
        up(cluster, options);
        assert_eq!(guests(), before);
        for (guest, last) in written {
            finds(cluster, &guest, &(last..=u64::MAX));
        }
    }

    /// Checks that no metric is gone, nor any key of [`ANSWERS`].
    pub fn keeps_its_answers(self, cluster: &Cluster) {
        for (name, line) in ANSWERS {
            self.keeps_answer(cluster, name, line);
        }
        self.keeps_its_metrics(cluster);
    }

    /// Checks that no metric is gone.
    pub fn keeps_its_metrics(self, cluster: &Cluster) {
        gets_all(cluster, "metrics", || {
            missing_metrics(&self.answer("metrics.txt"), &cluster.good(&["metrics"]))
        });
    }

    /// Checks that a command which can be repeated answers with all keys of the released answer `name`.
    pub fn keeps_answer(self, cluster: &Cluster, name: &str, line: &str) {
        gets_all(cluster, line, || {
            missing_keys(&self.answer(name), &json(cluster, line))
        });
    }

    /// The same for a command that changes something, and so runs only once.
    #[track_caller]
    pub fn keeps_answer_once(self, cluster: &Cluster, name: &str, line: &str) {
        let now = json(cluster, line);
        let missing = missing_keys(&self.answer(name), &now);
        assert!(missing.is_empty(), "hearth {line}: {missing:?} in {now}");
    }

    /// Restores the saved guest, which continues from a lower count than the disks had.
    pub fn restores_its_saved_guest(self, cluster: &Cluster) {
        let counts = self.counts();
        let count = counts.iter().find(|it| it.0 == "count");
        let on_disks = *count.expect("the guest count").1.start();
        cluster.good(&["guest", "stop", "count", "--wait"]);
        cluster.good(&["guest", "restore", "count", "--from=count.hearth", "--yes"]);
        let written = || numbers(cluster, "count", "wrote ");
        let at_once = written();
        assert!(at_once.iter().any(|count| *count < on_disks), "{at_once:?}");
        assert!(cluster.until(WITHIN, || written().last() > at_once.last()));
        has_equal_copies(cluster);
    }
}

/// Copies a file into a folder, or unpacks it there if it is compressed.
fn unpack(file: &Path, folder: &Path) {
    let name = file.file_name().expect("a name").to_string_lossy();
    let status = if name.ends_with(".tar.xz") {
        let mut tar = Command::new("tar");
        tar.arg("-xf").arg(file).current_dir(folder).status()
    } else if let Some(name) = name.strip_suffix(".xz") {
        let plain = File::create(folder.join(name)).expect("a file");
        Command::new("xz")
            .arg("-dc")
            .arg(file)
            .stdout(plain)
            .status()
    } else {
        if file.is_file() {
            fs::copy(file, folder.join(&*name)).expect("a copy");
        }
        return;
    };
    assert!(status.expect("the program started").success(), "{name}");
}

/// The elements of the array under `key`.
#[track_caller]
pub fn items<'a>(value: &'a Value, key: &str) -> std::slice::Iter<'a, Value> {
    value[key].as_array().expect("an array").iter()
}

/// The string under `key`.
#[track_caller]
pub fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().expect("a string")
}

/// Runs `hearth up`, and waits until nothing is wrong.
pub fn up(cluster: &Cluster, options: &[&str]) {
    let image = paths::image().display().to_string();
    cluster.good(&[&["up", "--folder=lab", "--image", &image], options].concat());
    becomes_well(cluster);
}

/// Waits until nothing is wrong.
pub fn becomes_well(cluster: &Cluster) {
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
    for advice in advice.filter(|it| it["action"] == "volume_copies" && it["operands"][0] == "1") {
        cluster.good(&["volume", "copies", text(advice, "subject"), "1"]);
    }
}

/// The numbers that a guest has said behind `word`, as soon as it has said one.
fn numbers(cluster: &Cluster, guest: &str, word: &str) -> Vec<u64> {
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

/// Checks that a counting guest has started once, and has found such a number on its volume.
pub fn finds(cluster: &Cluster, guest: &str, expected: &RangeInclusive<u64>) {
    let found = numbers(cluster, guest, "found ");
    assert!(
        found.len() == 1 && expected.contains(&found[0]),
        "{guest} has found {found:?} instead of one of {expected:?}"
    );
}

/// What a command prints with `--json`, whether or not it succeeds.
fn json(cluster: &Cluster, line: &str) -> String {
    let words: Vec<_> = line.split(' ').chain(["--json"]).collect();
    String::from_utf8_lossy(&cluster.run(&words).stdout).into_owned()
}

/// Waits for the resync of the volume of `count`, and compares its copies.
fn has_equal_copies(cluster: &Cluster) {
    let why = || cluster.good(&["why", "count"]);
    let is_in_sync = cluster.until(WITHIN, || why().contains("in sync on alpha and beta"));
    assert!(is_in_sync, "{}", why());
    cluster.good(&["volume", "check", "data"]);
}

/// Checks that these guests, which commands have created, exist and are stopped.
pub fn are_stopped(cluster: &Cluster, guests: &[&str]) {
    for guest in guests {
        assert!(cluster.good(&["why", guest]).contains("stopped"), "{guest}");
    }
}

/// Waits until nothing is missing. Rates are missing until the boards have measured them.
fn gets_all(cluster: &Cluster, what: &str, missing: impl Fn() -> Vec<String>) {
    assert!(
        cluster.until(WITHIN, || missing().is_empty()),
        "{what}: {:?}",
        missing()
    );
}
