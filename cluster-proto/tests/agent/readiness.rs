//! A guest whose volumes are not on the disks yet waits without an owner, and without failing.

use cluster_proto::ids::Span;
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::*;
use test_kit::{Cluster, add_volume, volume};

use super::{WEB, new_cluster};

/// Long enough for many failed starts, and for a fence.
const LONG: Span = Span::millis(3_000);
/// A few heartbeats.
const AT_ONCE: Span = Span::millis(300);

/// The guest is given a volume on `home` that no disk has, and is wanted running right after that.
fn lacking(kind: VolumeKind, home: u8) -> Cluster {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("an owner", LONG, |cluster| cluster.owner(WEB).is_some());
    let want = |wanted| Operation::Want { guest: WEB, wanted };
    cluster.submit(want(Wanted::Stopped));
    cluster.run(AT_ONCE);
    for board in &mut cluster.boards {
        board.readiness = Some(Readiness::Missing);
        board.started.clear();
    }
    cluster.submit(add_volume(cluster.state(), WEB, volume("data", kind, home)));
    cluster.submit(want(Wanted::Running));
    cluster
}

/// Lets time pass, in which no board is told to start the guest.
fn assert_waits(cluster: &mut Cluster) {
    cluster.run(LONG);
    let started: Vec<_> = cluster.boards.iter().flat_map(|it| &it.started).collect();
    assert!(started.is_empty(), "{started:?}");
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(WEB)
        .expect("a guest");
    assert_eq!((guest.phase, guest.failures), (Phase::Unowned, 0));
}

#[test]
fn a_guest_waits_for_its_local_volume_on_the_leader_or_another_board() {
    for home in 0..3 {
        let mut cluster = lacking(VolumeKind::Local, home);
        assert_waits(&mut cluster);
        cluster.boards[usize::from(home)].readiness = None;
        cluster.run_until("a start", AT_ONCE, |cluster| {
            cluster.owner(WEB) == Some(home.into())
        });
    }
}

#[test]
fn new_replicated_volumes_are_first_used_when_every_copy_is_there() {
    for made_first in 0..2 {
        let mut cluster = lacking(VolumeKind::Replicated, 0);
        cluster.boards[made_first].readiness = Some(Readiness::Unused);
        assert_waits(&mut cluster);
        cluster.boards[1 - made_first].readiness = Some(Readiness::Unused);
        cluster.run_until("a start", AT_ONCE, |cluster| cluster.owner(WEB) == Some(0));
    }
}

#[test]
fn new_replicated_volumes_wait_for_a_board_that_is_out() {
    let mut cluster = lacking(VolumeKind::Replicated, 0);
    cluster.turn_off(1);
    cluster.run(LONG);
    cluster.boards[0].readiness = Some(Readiness::Unused);
    assert_waits(&mut cluster);
    cluster.boot(1);
    cluster.boards[1].readiness = Some(Readiness::Unused);
    cluster.run_until("a start", LONG, |cluster| cluster.owner(WEB) == Some(0));
}

/// A cluster that was founded again does not know that the volumes were used. The copy's own metadata decides then.
#[test]
fn a_used_copy_is_tried_although_another_board_lacks_its_own() {
    let mut cluster = lacking(VolumeKind::Replicated, 0);
    cluster.boards[1].readiness = None;
    cluster.run_until("a start", AT_ONCE, |cluster| cluster.owner(WEB) == Some(1));
}
