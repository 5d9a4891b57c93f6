//! What only the site of 0.2.0 has.

use hearth_client::boards::media::{AttachedDisks, DiskUse};
use hearth_client::edit::GuestSettings;
use hearth_client::why::GuestExplanation;
use system::Cluster;

use super::r384702d::has_no_pending_changes;
use super::site::{Site, are_stopped};

fn gamma_uses_its_ssd(site: Site, cluster: &Cluster) {
    let attached: AttachedDisks = cluster.query(&["board", "disks", "gamma"]);
    let roles = attached.disks.iter().map(|it| (it.name.as_str(), it.role));
    assert_eq!(
        Vec::from_iter(roles),
        [("card", DiskUse::Leftover), ("usb1", DiskUse::InUse)]
    );
    site.keeps_answer(cluster, "board-disks.json", "board disks gamma");
}

/// `late` was renamed to `later`, and then got 32 MiB instead of 16.
fn keeps_the_rename(cluster: &Cluster) {
    let later: GuestSettings = cluster.query(&["guest", "show", "later"]);
    assert_eq!(later.memory_mib, 32);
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

pub fn has_all_that_it_held(site: Site, cluster: &Cluster) {
    are_stopped(cluster, &["twin", "later"]);
    gamma_uses_its_ssd(site, cluster);
    keeps_the_rename(cluster);
    keeps_the_policies(cluster);
    // `web` ran with 16 MiB until the power cut.
    assert_eq!(has_no_pending_changes(cluster, "web").memory_mib, 32);
    site.keeps_its_answers(cluster);
    site.restores_its_saved_guest(cluster);
    // The released answer of `guest show` has a pending change, so this makes another one.
    site.keeps_answer_once(cluster, "guest-set.json", "guest set web --memory 48M");
    site.keeps_answer(cluster, "guest-show.json", "guest show web");
}
