//! A guest whose volumes are not on the disks yet waits without an owner, and without failing.

use std::vec::Vec;

use super::lab::Lab;
use crate::ids::{BoardId, GuestId, Span};
use crate::state::readiness::Readiness;
use crate::state::types::*;

const GUEST: GuestId = GuestId(0);
/// Long enough for many failed starts, and for a fence.
const LONG: Span = Span::millis(3_000);
/// A few heartbeats.
const AT_ONCE: Span = Span::millis(300);

/// The guest is given a volume on `home` that no disk has, and is wanted running right after that.
fn lacking(kind: VolumeKind, home: u8) -> Lab {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.until("an owner", LONG, |lab| lab.owner().is_some());
    let want = |wanted| Operation::Want {
        guest: GUEST,
        wanted,
    };
    lab.order(want(Wanted::Stopped));
    lab.run(AT_ONCE);
    for body in &mut lab.bodies {
        body.readiness = Some(Readiness::Missing);
        body.started.clear();
    }
    let volume = Volume {
        name: "data".try_into().expect("short"),
        guest: GUEST,
        kind,
        board: BoardId(home),
        size_mib: 0,
        image: NO_IMAGE,
    };
    lab.order(Operation::CreateVolume { volume });
    lab.order(want(Wanted::Running));
    lab
}

/// Lets time pass, in which no board is told to start the guest.
fn assert_waits(lab: &mut Lab) {
    lab.run(LONG);
    let started: Vec<_> = lab.bodies.iter().flat_map(|it| &it.started).collect();
    assert!(started.is_empty(), "{started:?}");
    let guest = lab.agents[0]
        .node()
        .cluster_state()
        .guest(GUEST)
        .expect("a guest");
    assert_eq!((guest.phase, guest.failures), (Phase::Unowned, 0));
}

#[test]
fn a_guest_waits_for_its_local_volume_on_the_leader_or_another_board() {
    for home in 0..3 {
        let mut lab = lacking(VolumeKind::Local, home);
        assert_waits(&mut lab);
        lab.bodies[usize::from(home)].readiness = None;
        lab.until("a start", AT_ONCE, |lab| lab.owner() == Some(home.into()));
    }
}

#[test]
fn new_replicated_volumes_are_first_used_when_every_copy_is_there() {
    for made_first in 0..2 {
        let mut lab = lacking(VolumeKind::Replicated, 0);
        lab.bodies[made_first].readiness = Some(Readiness::Unused);
        assert_waits(&mut lab);
        lab.bodies[1 - made_first].readiness = Some(Readiness::Unused);
        lab.until("a start", AT_ONCE, |lab| lab.owner() == Some(0));
    }
}

#[test]
fn new_replicated_volumes_wait_for_a_board_that_is_out() {
    let mut lab = lacking(VolumeKind::Replicated, 0);
    lab.turn_off(1);
    lab.run(LONG);
    lab.bodies[0].readiness = Some(Readiness::Unused);
    assert_waits(&mut lab);
    lab.boot(1, &[0, 1, 2]);
    lab.bodies[1].readiness = Some(Readiness::Unused);
    lab.until("a start", LONG, |lab| lab.owner() == Some(0));
}

/// A cluster that was founded again does not know that the volumes were used. The copy's own metadata decides then.
#[test]
fn a_used_copy_is_tried_although_another_board_lacks_its_own() {
    let mut lab = lacking(VolumeKind::Replicated, 0);
    lab.bodies[1].readiness = None;
    lab.until("a start", AT_ONCE, |lab| lab.owner() == Some(1));
}
