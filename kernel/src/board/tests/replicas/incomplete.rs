//! Copies that a resync has not finished with.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::state::types::{Denied, Operation, Outcome, Phase, Wanted};

use super::divergence::IDLE_SYNC_MS;
use super::{DB, Lab};
use crate::replication::newest_metadata;

#[test]
fn newer_writes_are_kept_although_their_board_has_to_create_another_volume() {
    let (mut lab, _) = Lab::with_two_volumes();
    lab.cluster.boards[1].kill();
    lab.write_flushed(2);
    lab.want(Wanted::Stopped, Phase::Unowned);
    // As if the guest had gained this volume while the board was off.
    lab.edit(0, |pool| pool.delete(pool.find("two").unwrap().id))
        .unwrap();
    lab.cluster.run_ms(IDLE_SYNC_MS);
    lab.cluster.boards[0].kill();
    lab.cluster.reboot(1);
    lab.cluster.run_ms(1_500);
    lab.force(1);
    lab.want(Wanted::Running, Phase::Running);
    lab.expect(0, 1);
    lab.rejoin(0, &[0, 1]);
    let mut kept = lab.diverged(0).into_iter().map(|it| it.0);
    let kept = kept.find(|it| it.starts_with("data@"));
    let kept = kept.expect("the newer copy is kept");
    assert_eq!(
        [&kept, "data"].map(|it| lab.first_byte(0, it)),
        [Some(2), Some(1)]
    );
}

#[test]
fn a_copy_with_one_incomplete_volume_is_disposable_only_if_no_other_has_data() {
    let named = ReplicaMetadata {
        name: 7,
        generation: 3,
        members: BoardSet::of(BoardId(1)),
    };
    let new = ReplicaMetadata::INCOMPLETE;
    let mixed = newest_metadata([named, new].into_iter());
    assert!(mixed.is_incomplete() && !mixed.is_disposable());
    for volumes in [[new, new, named], [new, named, new], [mixed, new, mixed]] {
        assert_eq!(newest_metadata(volumes.into_iter()), mixed);
    }
    for other in [new, ReplicaMetadata::NONE] {
        assert_eq!(newest_metadata([other, new].into_iter()), new);
    }
}

#[test]
fn a_resync_that_release_0_3_0_left_unfinished_cannot_be_forced_and_is_finished() {
    let mut lab = Lab::stopped_after_snapshot();
    lab.edit(1, |pool| {
        let volume = pool.find("data").unwrap();
        let (id, mut metadata) = (volume.id, volume.metadata());
        let replica = ReplicaMetadata {
            generation: ReplicaMetadata::read(&metadata.replication)
                .unwrap()
                .generation,
            ..ReplicaMetadata::NONE
        };
        metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica.to_bytes());
        pool.set_metadata(id, &metadata.encode())
    })
    .unwrap();
    lab.cluster.run_ms(IDLE_SYNC_MS);
    lab.cluster.boards[0].kill();
    lab.cluster.reboot(1);
    lab.cluster.run_ms(3_000);
    let (guest, board, why) = (DB, BoardId(1), Denied::NoData);
    assert_eq!(
        lab.cluster.submit(Operation::Force { guest, board }),
        Outcome::Refused { why }
    );

    lab.cluster.reboot(0);
    lab.cluster.execute(Operation::Want {
        guest,
        wanted: Wanted::Running,
    });
    lab.cluster.run_until("both are in sync", |it| {
        it.state(4, |state| state.in_sync(DB) == BoardSet(0b11))
    });
    lab.expect(0, 2);
    assert_eq!(lab.diverged(1), []);
}
