//! What the status says about encryption.

use std::fs;

use cluster_proto::ids::Span;
use hearth_client::ids::{EncryptionId, TroubleId};
use hearth_client::status::{self, ClusterStatus};

use crate::fake::Fake;

/// A cluster whose boards have these settings, and of which only the first `with_seed` have random numbers. If
/// encryption is wanted, the configuration does not mention it.
fn cluster_of(is_wanted: bool, settings: [bool; 3], with_seed: usize) -> Fake {
    let fake = Fake::example();
    if is_wanted {
        let path = fake.folder.path().join("cluster.toml");
        let configuration = fs::read_to_string(&path).unwrap();
        fs::write(path, configuration.replace("cluster.encrypt = false", "")).unwrap();
    }
    for (board, setting) in settings.into_iter().enumerate() {
        let mut cluster = fake.cluster.lock();
        cluster.specs[board].encrypt = setting;
        cluster.specs[board].setup.is_random = board < with_seed;
        cluster.boot(board);
        cluster.run(Span::millis(2_000));
    }
    fake
}

fn status_of(is_wanted: bool, settings: [bool; 3], is_last_random: bool) -> ClusterStatus {
    let fake = cluster_of(is_wanted, settings, if is_last_random { 3 } else { 2 });
    status::query(&mut fake.connect()).unwrap()
}

#[test]
fn boards_that_all_lack_a_random_seed_name_the_way_out() {
    let fake = cluster_of(true, [true; 3], 0);
    let error = status::query(&mut fake.connect()).unwrap_err();
    assert!(
        error
            .message
            .starts_with("one, two, three: a board without"),
        "{error}"
    );
    assert!(error.message.contains("`encrypt = false`"), "{error}");
}

#[test]
fn streams_in_the_clear_are_a_trouble_only_if_encryption_is_wanted() {
    let status = status_of(false, [false; 3], true);
    assert!(status.well && status.in_the_clear[0].starts_with("guests' memory and disks"));

    let status = status_of(true, [true, false, false], true);
    assert_eq!(status.trouble_ids, [TroubleId::Unencrypted]);
    assert!(status.troubles[0].starts_with("two, three: packed without"));

    let status = status_of(true, [true; 3], true);
    assert!(status.well && status.in_the_clear.is_empty());
    assert!(
        status
            .boards
            .iter()
            .all(|it| it.encryption == EncryptionId::Streams)
    );
}

#[test]
fn a_board_that_cannot_encrypt_is_named_with_the_reason() {
    let status = status_of(true, [true; 3], false);
    assert!(status.troubles.contains(&status.in_the_clear[0]));
    let board = &status.boards[2];
    assert_eq!(
        (board.answers, board.encryption),
        (false, EncryptionId::LacksEntropy)
    );
    assert!(status.in_the_clear[0].contains("`encrypt = false`"));
    assert!(
        status.in_the_clear[0].starts_with("three: a board without a source of random numbers")
    );
}
