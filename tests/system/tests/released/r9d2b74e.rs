//! The site of release 9d2b74e comes up after its power cut. `ctl/tests/cluster/upgrade/` has what needs no board.

use std::fs;
use std::process::Command;

use system::{Cluster, Guest, Package, paths};

use super::WITHIN;
use super::d9584c5::{has_equal_copies, json, numbers, up};
use super::shapes::{missing_keys, missing_metrics};

#[test]
fn its_site_comes_up_with_all_that_it_held() {
    let (test, release) = (
        "released_site",
        paths::project().join("tests/releases/9d2b74e"),
    );
    // An earlier run may have left one.
    let _ = fs::remove_dir_all(paths::results().join(test));
    let cluster = Cluster::new(test, &Package::of([Guest::bare_metal("count", 1)]));
    fs::copy(
        release.join("cluster.toml"),
        cluster.folder().join("cluster.toml"),
    )
    .expect("a copy");
    let tar = Command::new("tar")
        .arg("-xf")
        .arg(release.join("site.tar.xz"))
        .current_dir(cluster.folder())
        .status();
    assert!(tar.expect("tar started").success());

    up(&cluster, &["--package={board}.cpio"]);
    for guest in ["count", "local"] {
        assert_eq!(numbers(&cluster, guest, "found "), [53]);
    }
    for guest in ["twin", "late"] {
        assert!(cluster.good(&["why", guest]).contains("stopped"));
    }
    has_equal_copies(&cluster);

    let released =
        |name: &str| fs::read_to_string(release.join("answers").join(name)).expect("an answer");
    // Rates are missing until the boards have measured them.
    let gets_all = |what: &str, missing: &dyn Fn() -> Vec<String>| {
        assert!(
            cluster.until(WITHIN, || missing().is_empty()),
            "{what}: {:?}",
            missing()
        );
    };
    for (name, line) in [
        ("status.json", "status"),
        ("image-list.json", "image list"),
        ("snapshot-list.json", "guest snapshot count --list"),
        ("token-list.json", "token list"),
        ("why-service.json", "why site"),
    ] {
        gets_all(line, &|| {
            missing_keys(&released(name), &json(&cluster, line))
        });
    }
    gets_all("metrics", &|| {
        missing_metrics(&released("metrics.txt"), &cluster.good(&["metrics"]))
    });

    // The saved guest continues from a lower count than the disks had.
    cluster.good(&["guest", "stop", "count", "--wait"]);
    cluster.good(&["guest", "restore", "count", "--from=count.hearth", "--yes"]);
    let written = || numbers(&cluster, "count", "wrote ");
    let at_once = written();
    assert!(at_once.iter().any(|count| *count < 53), "{at_once:?}");
    assert!(cluster.until(WITHIN, || written().last() > at_once.last()));
    has_equal_copies(&cluster);
}
