//! The site of release 384702d comes up after its power cut.

use std::fs;
use std::process::Command;

use hearth_client::edit::GuestSettings;
use system::Cluster;

use super::WITHIN;
use super::site::Site;

const SITE: Site = Site {
    commit: "384702d",
    count: 74..=u64::MAX,
    local: 75..=u64::MAX,
    stopped: &["twin"],
};

/// `count` was to get the disk `count-extra` at its next start, and `web` more memory.
fn applies_the_pending_changes(cluster: &Cluster) {
    let settings = |guest: &str| cluster.query::<GuestSettings>(&["guest", "show", guest]);
    for guest in ["count", "web"] {
        let is_applied = || settings(guest).pending.is_empty();
        assert!(cluster.until(WITHIN, is_applied), "{:?}", settings(guest));
    }
    assert_eq!(settings("web").memory_mib, 48);
    assert!(
        cluster
            .good(&["guest", "show", "count"])
            .contains("count-extra")
    );
}

/// `gone-data` belonged to a guest that was deleted.
fn keeps_the_volume_without_a_guest(cluster: &Cluster) {
    cluster.good(&["volume", "export", "gone-data", "gone.img", "--board=alpha"]);
    let sum = Command::new("sha256sum")
        .arg("gone.img")
        .current_dir(cluster.folder())
        .output();
    let line = String::from_utf8(sum.expect("sha256sum started").stdout).expect("text");
    let sums = fs::read_to_string(SITE.file("SHA256SUMS")).expect("the checksums");
    assert!(!line.is_empty() && sums.contains(&line), "{line}");
}

#[test]
fn its_site_comes_up_with_all_that_it_held() {
    let cluster = &SITE.comes_up("released_site_384702d");
    applies_the_pending_changes(cluster);
    keeps_the_volume_without_a_guest(cluster);
    SITE.keeps_its_answers(cluster);
}
