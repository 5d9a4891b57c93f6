//! The disks, packages and saved guest of 0.1.1 open, and the tool answers as it did then.

use std::fs;

use serde_json::Value;
use system::cluster::BOARDS;
use system::{Cluster, paths};

use super::site::{Site, are_stopped, items, up};

const SITE: Site = Site("d9584c5");
/// The guests write only to the first 128 KiB of their volumes.
const WRITTEN_BYTES: usize = 128 << 10;
/// The guests keep their count at the start of block 17.
const COUNT_OFFSET: usize = 17 * 4096;

/// Checks what only this site has. Its disks had extents, and were too small for a pool.
pub fn has_all_that_it_held(site: Site, cluster: &Cluster) {
    are_stopped(cluster, &["late"]);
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
    let monday = read("monday.exported");
    let count = u64::from_le_bytes(*monday[COUNT_OFFSET..].first_chunk().expect("a count"));
    assert!((1..=70).contains(&count));
    site.restores_its_saved_guest(cluster);
}

#[test]
fn its_disks_come_up_with_all_that_they_held() {
    let cluster = SITE.comes_up("released_disks", &["--package={board}.cpio"]);
    for board in BOARDS {
        let shown: Value = cluster.query(&["show", &format!("{board}.cpio")]);
        assert_eq!(shown["board"], board);
        assert_eq!(items(&shown, "guests").count(), 3);
    }
    has_all_that_it_held(SITE, &cluster);
}

#[test]
fn every_json_key_and_metric_stays() {
    let cluster = &SITE.unpacked("released_answers");
    up(cluster, &[]);
    SITE.keeps_answer_once(cluster, "scale.json", "scale count --cpu-cap 50");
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
        SITE.keeps_answer(cluster, &format!("{name}.json"), line);
    }
    SITE.keeps_its_metrics(cluster);

    cluster.good(&["guest", "delete", "late"]);
    for (name, line) in [
        ("guest-create", "guest create late.toml"),
        ("guest-save", "guest save count --to again.hearth"),
        ("volume-snapshot", "volume snapshot data tuesday"),
        ("volume-export", "volume export monday monday.img"),
        ("migrate", "migrate kept --wait"),
    ] {
        SITE.keeps_answer_once(cluster, &format!("{name}.json"), line);
    }
}
