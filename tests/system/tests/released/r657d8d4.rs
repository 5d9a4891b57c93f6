//! The site of release 657d8d4 comes up after its power cut. The drill `release-container` covers its container guests.

use hearth_client::boards::media::{AttachedDisks, DiskUse};
use hearth_client::edit::GuestSettings;
use hearth_client::why::GuestExplanation;
use system::Cluster;

use super::WITHIN;
use super::d9584c5::json;
use super::shapes::missing_keys;
use super::site::Site;

const SITE: Site = Site {
    commit: "657d8d4",
    count: 661..=u64::MAX,
    local: 374..=u64::MAX,
    stopped: &["twin", "later"],
};

fn settings(cluster: &Cluster, guest: &str) -> GuestSettings {
    cluster.query(&["guest", "show", guest])
}

fn gamma_uses_its_ssd(cluster: &Cluster) {
    let attached: AttachedDisks = cluster.query(&["board", "disks", "gamma"]);
    let roles = attached.disks.iter().map(|it| (it.name.as_str(), it.role));
    assert_eq!(
        Vec::from_iter(roles),
        [("card", DiskUse::Leftover), ("usb1", DiskUse::InUse)]
    );
    SITE.keeps_answer(cluster, "board-disks.json", "board disks gamma");
}

/// `late` was renamed to `later`, and then got 32 MiB instead of 16.
fn keeps_the_rename(cluster: &Cluster) {
    assert_eq!(settings(cluster, "later").memory_mib, 32);
    assert!(!cluster.run(&["guest", "show", "late"]).status.success());
}

fn keeps_the_policies(cluster: &Cluster) {
    let policy = |guest: &str| cluster.query::<GuestExplanation>(&["why", guest]).policy;
    // The file gives `twin` no delay, so only the journal can have kept it.
    for guest in ["count", "twin"] {
        assert_eq!(policy(guest).failover_delay_ms, Some(5_000), "{guest}");
    }
    assert_eq!(policy("web").check.as_deref(), Some("tcp:80"));
}

/// `web` ran with 16 MiB until the power cut, and was to get 32 at its next start.
fn applies_the_pending_change(cluster: &Cluster) {
    let web = || settings(cluster, "web");
    assert!(
        cluster.until(WITHIN, || web().pending.is_empty()),
        "{:?}",
        web()
    );
    assert_eq!(web().memory_mib, 32);
}

/// The released answer of `guest show` has a pending change, so this makes another one.
fn takes_a_further_change(cluster: &Cluster) {
    let changed = json(cluster, "guest set web --memory 48M");
    let missing = missing_keys(&SITE.answer("guest-set.json"), &changed);
    assert!(missing.is_empty(), "{missing:?} in {changed}");
    SITE.keeps_answer(cluster, "guest-show.json", "guest show web");
}

#[test]
fn its_site_comes_up_with_all_that_it_held() {
    let cluster = &SITE.comes_up("released_site_657d8d4");
    gamma_uses_its_ssd(cluster);
    keeps_the_rename(cluster);
    keeps_the_policies(cluster);
    applies_the_pending_change(cluster);
    SITE.keeps_its_answers(cluster);
    SITE.restores_its_saved_guest(cluster);
    takes_a_further_change(cluster);
}
