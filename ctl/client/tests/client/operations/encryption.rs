//! What the status says about encryption.

use std::fs;

use cluster_proto::ids::Span;
use hearth_client::ids::{EncryptionId, TroubleId};
use hearth_client::status::{self, ClusterStatus};

use crate::fake::Fake;

/// The status of a cluster whose boards have these settings, of which the last one may lack random numbers.
fn status_of(is_wanted: bool, settings: [Option<bool>; 3], is_last_random: bool) -> ClusterStatus {
    let fake = Fake::example();
    let path = fake.folder.path().join("cluster.toml");
    let configuration = fs::read_to_string(&path).unwrap();
    fs::write(
        path,
        format!("cluster.encrypt = {is_wanted}\n{configuration}"),
    )
    .unwrap();
    for (board, setting) in settings.into_iter().enumerate() {
        let mut cluster = fake.cluster.lock();
        cluster.specs[board].encrypt = setting;
        cluster.specs[board].setup.is_random = board < 2 || is_last_random;
        cluster.boot(board);
        cluster.run(Span::millis(2_000));
    }
    status::query(&mut fake.connect()).unwrap()
}

#[test]
fn streams_in_the_clear_are_a_trouble_only_if_encryption_is_wanted() {
    let status = status_of(false, [Some(false); 3], true);
    assert!(status.well && status.in_the_clear[0].starts_with("guests' memory and disks"));

    let status = status_of(true, [Some(true), Some(false), Some(false)], true);
    assert_eq!(status.trouble_ids, [TroubleId::Unencrypted]);
    assert!(status.troubles[0].starts_with("two, three: packed without"));

    let status = status_of(true, [Some(true); 3], true);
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
    let status = status_of(true, [Some(true), None, Some(true)], true);
    assert_eq!(status.troubles, status.in_the_clear);
    assert!(status.troubles[0].starts_with("two: an earlier release cannot encrypt"));

    let status = status_of(true, [Some(true); 3], false);
    let board = &status.boards[2];
    assert_eq!(
        (board.answers, board.encryption),
        (false, EncryptionId::LacksEntropy)
    );
    assert!(
        status.in_the_clear[0].starts_with("three: a board without a source of random numbers")
    );
}
