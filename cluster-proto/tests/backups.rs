//! Backup records, and the configuration that the cluster keeps.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Uid};
use cluster_proto::limits::CONFIGURATION_BYTES;
use cluster_proto::state::types::*;
use cluster_proto::wire::codec::{Wire, Writer};

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene, reread};

const RECORD: BackupRecord = BackupRecord {
    since: 1,
    succeeded_at: 2,
    failed_at: 3,
    trial_at: 5,
    trial: TrialOutcome::Skipped,
    trial_passed_at: 4,
    is_trial_partial: true,
    guest_id: Some(Uid(6)),
    repository_id: 7,
    location: 8,
    awaits_start: true,
};

fn record(scene: &mut Scene, guest: GuestId) -> Outcome {
    scene.order(Operation::RecordBackup {
        guest,
        record: RECORD,
    })
}

fn hold(scene: &mut Scene, digest: Digest, size: u32, board: BoardId) {
    scene.order(Operation::HoldImage {
        digest,
        size: size.into(),
        board,
        holds: true,
    });
}

fn keep(scene: &mut Scene, digest: Digest) -> Outcome {
    scene.order(Operation::KeepConfiguration { digest })
}

fn refused(why: Denied) -> Outcome {
    Outcome::Refused { why }
}

#[test]
fn a_record_stays_with_its_guest_until_that_is_deleted() {
    let mut scene = Scene::new();
    let events = scene.0.events.len();
    assert_eq!(record(&mut scene, GUEST), Outcome::Done { number: 0 });
    assert_eq!(record(&mut scene, GuestId(3)), refused(Denied::Unknown));
    assert_eq!(scene.0.events.len(), events);

    scene.rename(GUEST, "shop");
    scene.redefine(GUEST, |it| it.memory_mib = 500);
    scene.fence(SOURCE);
    assert_eq!(
        (
            scene.guest().name.as_str(),
            scene.0.definition(GUEST).memory_mib
        ),
        ("shop", 500)
    );
    assert_eq!(scene.0.backup_record(GUEST), RECORD);

    scene.order(Operation::DeleteGuest { guest: GUEST });
    assert_eq!(scene.add("other"), GUEST);
    assert_eq!(scene.0.backup_record(GUEST), BackupRecord::NONE);
}

#[test]
fn a_start_settles_what_a_restore_owes_and_a_stop_does_not() {
    let mut scene = Scene::new();
    record(&mut scene, GUEST);
    for (wanted, awaits_start) in [(Wanted::Stopped, true), (Wanted::Running, false)] {
        scene.order(Operation::Want {
            guest: GUEST,
            wanted,
        });
        assert_eq!(scene.0.backup_record(GUEST).awaits_start, awaits_start);
    }
}

#[test]
fn snapshots_have_both() {
    let mut scene = Scene::new();
    hold(&mut scene, [1; 32], 100, SOURCE);
    record(&mut scene, GUEST);
    keep(&mut scene, [1; 32]);
    assert_eq!(reread(&scene.0), scene.0);
    assert_eq!(scene.0.clone(), scene.0);
}

#[test]
fn only_the_newest_configuration_is_copied() {
    let mut scene = Scene::new();
    let (first, second) = ([1; 32], [2; 32]);
    hold(&mut scene, first, CONFIGURATION_BYTES, SOURCE);
    assert_eq!(scene.0.next_holder(&first), None);
    keep(&mut scene, first);
    assert_eq!(scene.0.next_holder(&first), Some(DESTINATION));
    hold(&mut scene, first, CONFIGURATION_BYTES, DESTINATION);
    assert_eq!(scene.0.next_holder(&first), None);
    scene.fence(DESTINATION);
    assert_eq!(scene.0.copies(&first), BoardSet::of(SOURCE));
    assert_eq!(scene.0.next_holder(&first), Some(BoardId(2)));

    hold(&mut scene, second, 100, SOURCE);
    keep(&mut scene, second);
    assert!(scene.0.names_image(&second) && !scene.0.names_image(&first));
}

#[test]
fn a_missing_or_oversized_image_replaces_no_configuration() {
    let mut scene = Scene::new();
    hold(&mut scene, [1; 32], 100, SOURCE);
    hold(&mut scene, [2; 32], CONFIGURATION_BYTES + 1, SOURCE);
    keep(&mut scene, [1; 32]);
    assert_eq!(keep(&mut scene, [2; 32]), refused(Denied::Invalid));
    assert_eq!(keep(&mut scene, [3; 32]), refused(Denied::Unknown));
    assert_eq!(scene.0.configuration(), Some(&[1; 32]));
}

#[test]
fn the_second_of_two_concurrent_configurations_is_refused() {
    let mut scene = Scene::new();
    for (new, expected, kept) in [
        (1, None, 1),
        (2, None, 1),
        (2, Some(1), 2),
        (2, Some(1), 2),
        (3, Some(1), 2),
    ] {
        let (digest, expected) = ([new; 32], expected.map(|it| [it; 32]));
        hold(&mut scene, digest, 100, SOURCE);
        let outcome = scene.order(Operation::ReplaceConfiguration { digest, expected });
        assert_eq!(outcome == refused(Denied::Superseded), new != kept);
        assert_eq!(scene.0.configuration(), Some(&[kept; 32]));
    }
}

#[test]
fn damage_and_homes_keep_their_encoding() {
    let mut buffer = [0; 16];
    let mut to = Writer::new(&mut buffer);
    let (guest, board) = (GuestId(2), BoardId(1));
    for operation in [
        Operation::RecordBackupDamage { found_at: 0x0304 },
        Operation::DescribeHome { guest, board },
    ] {
        operation.put(&mut to).unwrap();
    }
    assert_eq!(to.bytes(), [53, 4, 3, 0, 0, 55, 2, 0, 1]);
}

#[test]
fn damage_of_the_repository_is_remembered_until_it_is_repaired() {
    let mut scene = Scene::new();
    for found_at in [u32::MAX, 0] {
        scene.order(Operation::RecordBackupDamage { found_at });
        assert_eq!(scene.0.backup_damage_at, found_at);
        assert_eq!(reread(&scene.0), scene.0);
        assert_eq!(scene.0.clone(), scene.0);
    }
}

#[test]
fn a_described_home_stands_for_the_board_that_has_the_local_volume() {
    let describe = |guest, board| Operation::DescribeHome { guest, board };
    let mut scene = Scene::new();
    assert_eq!(
        scene.order(describe(GUEST, DESTINATION)),
        refused(Denied::Invalid)
    );
    scene.fence(SOURCE);
    scene.run_with_volume(VolumeKind::Local);
    assert_eq!(
        scene.order(describe(GuestId(3), SOURCE)),
        refused(Denied::Unknown)
    );
    assert_eq!(
        scene.order(describe(GUEST, BoardId(200))),
        refused(Denied::NoBoard)
    );
    for (board, home) in [(DESTINATION, SOURCE), (SOURCE, DESTINATION)] {
        assert_eq!(
            scene.order(describe(GUEST, board)),
            Outcome::Done { number: 0 }
        );
        assert_eq!(reread(&scene.0).current_home(GUEST, DESTINATION), home);
        assert_eq!(scene.0.current_home(GUEST, BoardId(2)), BoardId(2));
    }
}
