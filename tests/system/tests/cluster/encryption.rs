//! Encryption on boards that lack what it needs. The drills `eavesdropper` and `encrypt-change` cover the rest.

use std::fs;
use std::time::Duration;

use hearth_client::ids::{EncryptionId, TroubleId};
use hearth_client::status::ClusterStatus;
use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

/// The boards have heard one another by then.
const KNOWN: Duration = Duration::from_secs(30);

#[test]
fn a_board_without_random_numbers_is_named_and_answers_no_tool() {
    let package = Package::of([Guest::bare_metal("answer", 1).nic()]);
    let cluster = Cluster::new("no_random_numbers", &package.on(&BOARDS).encrypted());
    let lab = "[lab]\ncluster = 'cluster.toml'\nsmp = 1\nmemory = 512\n\
               [[board]]\nname = 'alpha'\n[[board]]\nname = 'beta'\n\
               [[board]]\nname = 'gamma'\nqemu = ['-M', 'dtb-randomness=off']\n";
    fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's file is written");
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["lab", "up", "lab.toml", "--folder=lab", &image]);
    cluster.wait_for_line(
        "gamma",
        "so it cannot join: it has no source of random numbers",
    );

    let status = || cluster.query::<ClusterStatus>(&["status"]);
    let expected = [
        EncryptionId::Streams,
        EncryptionId::Streams,
        EncryptionId::LacksEntropy,
    ];
    let is_known = || status().boards.iter().map(|it| it.encryption).eq(expected);
    assert!(
        cluster.until(KNOWN, is_known),
        "{}",
        cluster.good(&["status"])
    );
    let status = status();
    assert!(!status.boards[2].answers);
    assert!(status.trouble_ids.contains(&TroubleId::Unencrypted));
    assert!(
        status.in_the_clear[0].starts_with("gamma: a board without a source of random numbers")
    );
}
