//! A running board's SD card is pulled and put back.

use std::fs;

use serde_json::json;
use system::cluster::BOARDS;
use system::cluster_disks::Disks;
use system::monitor::Monitor;
use system::programs::hearth;
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, Package, paths, pi, saw, seed};

const NAME: &str = "disk_recovery";
/// QEMU's SD card stops its board's core while it moves data, which a real one does not.
const FAILOVER_TIMEOUT_MS: u16 = 2_000;
const PAUSED: &str = "the disk does not answer";
const RESUMED: &str = "and nothing was lost";
const LOST: &str = "the disk is not used any more";
const RECOVERED: &str = "the disk had failed and is in use again";

/// The guest's volume is on alpha's virtio disk and on beta's SD card. Gamma has no disk.
fn start(monitor: &Monitor) -> Writer {
    let package = Package::of([Writer::guest().volume_on_two("data").named(GUEST)]);
    let cluster = Cluster::new(NAME, &package.on(&BOARDS).patient(FAILOVER_TIMEOUT_MS));
    cluster.gets_disk("alpha", Disks::holding(128));
    let card = cluster.disk("beta").image();
    // There may be none yet.
    let _ = fs::remove_file(&card);
    // This is the smallest size that QEMU takes for an SDHC card. The file is sparse.
    hearth(&["volume", "init", &card, "--size=4G"]);
    let arguments = [
        cluster.disk("alpha").arguments("alpha", None),
        [&pi::lab_arguments(NAME, &card)[..], &monitor.arguments()].concat(),
        Vec::new(),
    ];
    let mut lab = String::from("[lab]\ncluster = \"cluster.toml\"\n");
    for (board, arguments) in BOARDS.iter().zip(arguments) {
        lab += &format!("\n[[board]]\nname = {board:?}\nqemu = {arguments:?}\n");
    }
    fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's description");
    let image = format!("--image={}", paths::image().display());
    cluster.good(&[
        "lab",
        "up",
        "lab.toml",
        "--folder=lab",
        "--smp=1",
        "--memory=640",
        &image,
    ]);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster.good(&["volume", "create", "data", "--size=32M"]);
    cluster.settles(GUEST);
    Writer { cluster }
}

#[test]
fn a_pulled_sd_card_is_taken_back_and_no_flushed_write_is_lost() {
    let monitor = Monitor::new(NAME);
    let writer = start(&monitor);
    let (cluster, card) = (&writer.cluster, writer.cluster.disk("beta").image());
    let execute = |command, arguments, line: &str| {
        let count = || cluster.log("beta").matches(line).count();
        let before = count();
        monitor.execute(command, &arguments);
        assert!(cluster.until(WHOLE, || count() > before), "no {line:?}");
    };
    let pull = |_: &Cluster| {
        execute("eject", json!({"device": "card", "force": true}), PAUSED);
        cluster.wait_for_reason("1 of 2 copies");
    };
    let insert = |line| {
        let medium = json!({"device": "card", "filename": card, "format": "raw"});
        execute("blockdev-change-medium", medium, line);
        cluster.is_in_sync();
    };
    writer.settles();
    if cluster.owner(GUEST) != "alpha" {
        cluster.good(&["migrate", GUEST, "--to", "alpha", "--wait"]);
    }

    // The guest does not notice the loss of a follower's card. After the resync that card alone has all its files.
    writer.bears(pull);
    writer.bears(|_| insert(RESUMED));
    let log = cluster.log("beta");
    assert!(!log.contains("has no lease"), "{log}");
    let first = writer.outlives(|it| _ = it.loses_power(&["alpha"], seed()));
    cluster.good(&["lab", "restart", "alpha"]);
    writer.settles();

    // Now it is the owner's card, so the guest migrates to alpha.
    assert_eq!(cluster.owner(GUEST), "beta");
    writer.bears(pull);
    assert_eq!(cluster.owner(GUEST), "alpha");
    // This time the card stays out until its board has given it up.
    assert!(cluster.until(2 * WHOLE, || cluster.log("beta").contains(LOST)));
    writer.bears(|_| insert(RECOVERED));

    assert_eq!(
        cluster
            .log("beta")
            .matches("writes its journal again")
            .count(),
        1
    );
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
    hearth(&["volume", "check", &card]);
    fs::remove_file(&card).expect("it was made");
    saw!(
        NAME,
        "{first} flushed files outlived the follower's card, and the guest ran on without the owner's"
    );
}
