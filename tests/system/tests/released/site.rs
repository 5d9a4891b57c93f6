//! The steps that the releases with a `site.tar.xz` share. `ctl/tests/cluster/upgrade/` has what needs no board.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;

use system::{Cluster, Guest, Package, paths};

use super::WITHIN;
use super::d9584c5::{has_equal_copies, json, numbers, up};
use super::shapes::{missing_keys, missing_metrics};

/// The answers that every site has, and the commands that gave them.
const ANSWERS: [(&str, &str); 5] = [
    ("status.json", "status"),
    ("image-list.json", "image list"),
    ("snapshot-list.json", "guest snapshot count --list"),
    ("token-list.json", "token list"),
    ("why-service.json", "why site"),
];

/// What a release's site held at its power cut.
pub struct Site {
    /// Its folder in `tests/releases`.
    pub commit: &'static str,
    /// The number that the guest `count` may find on its volume.
    pub count: RangeInclusive<u64>,
    /// The same for the guest `local`.
    pub local: RangeInclusive<u64>,
    /// The guests that commands have created, and that are stopped.
    pub stopped: &'static [&'static str],
}

impl Site {
    /// One of the release's files.
    pub fn file(&self, name: &str) -> PathBuf {
        let releases = paths::project().join("tests/releases");
        releases.join(self.commit).join(name)
    }

    /// One of the release's answers.
    pub fn answer(&self, name: &str) -> String {
        fs::read_to_string(self.file("answers").join(name)).expect("an answer")
    }

    fn unpacked(&self, test: &str) -> Cluster {
        // An earlier run may have left one.
        let _ = fs::remove_dir_all(paths::results().join(test));
        let cluster = Cluster::new(test, &Package::of([Guest::bare_metal("count", 1)]));
        let configuration = cluster.folder().join("cluster.toml");
        fs::copy(self.file("cluster.toml"), configuration).expect("a copy");
        let tar = Command::new("tar")
            .arg("-xf")
            .arg(self.file("site.tar.xz"))
            .current_dir(cluster.folder())
            .status();
        assert!(tar.expect("tar started").success());
        cluster
    }

    /// Boots today's image on the release's disks and packages, and checks the guests and their data.
    pub fn comes_up(&self, test: &str) -> Cluster {
        let cluster = self.unpacked(test);
        up(&cluster, &["--package={board}.cpio"]);
        for (guest, expected) in [("count", &self.count), ("local", &self.local)] {
            let found = numbers(&cluster, guest, "found ");
            assert!(
                found.len() == 1 && expected.contains(&found[0]),
                "{guest} has found {found:?} instead of one of {expected:?}"
            );
        }
        for guest in self.stopped {
            assert!(cluster.good(&["why", guest]).contains("stopped"));
        }
        has_equal_copies(&cluster);
        cluster
    }

    /// Checks that no metric is gone, nor any key of [`ANSWERS`].
    pub fn keeps_its_answers(&self, cluster: &Cluster) {
        for (name, line) in ANSWERS {
            self.keeps_answer(cluster, name, line);
        }
        gets_all(cluster, "metrics", || {
            missing_metrics(&self.answer("metrics.txt"), &cluster.good(&["metrics"]))
        });
    }

    /// Checks that a command which can be repeated answers with all keys of the released answer `name`.
    pub fn keeps_answer(&self, cluster: &Cluster, name: &str, line: &str) {
        gets_all(cluster, line, || {
            missing_keys(&self.answer(name), &json(cluster, line))
        });
    }

    /// Restores the saved guest, which continues from a lower count than the disks had.
    pub fn restores_its_saved_guest(&self, cluster: &Cluster) {
        cluster.good(&["guest", "stop", "count", "--wait"]);
        cluster.good(&["guest", "restore", "count", "--from=count.hearth", "--yes"]);
        let written = || numbers(cluster, "count", "wrote ");
        let at_once = written();
        let on_disks = *self.count.start();
        assert!(at_once.iter().any(|count| *count < on_disks), "{at_once:?}");
        assert!(cluster.until(WITHIN, || written().last() > at_once.last()));
        has_equal_copies(cluster);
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
