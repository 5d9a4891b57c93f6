//! Agents of a guest that has lost a copy of its volumes: who makes a new one, and when.

use super::Provision;
use super::lab::Lab;
use crate::ids::{BoardId, BoardSet, GuestId, Micros, Span};
use crate::state::types::*;

const GUEST: GuestId = GuestId(0);
const AFTER: Span = Span::millis(20_000);
const SOON: Span = Span::millis(6_000);

/// A guest that runs with a replicated volume which only its owner has; the board that is to have the other copy, and
/// the third one.
fn lacking(replace_after_s: u32) -> (Lab, [usize; 3]) {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.until("an owner", SOON, |lab| lab.owner().is_some());
    let guest = GUEST;
    lab.order(Operation::Want {
        guest,
        wanted: Wanted::Stopped,
    });
    lab.run(Span::millis(500));
    let volume = Volume {
        name: "data".try_into().expect("short"),
        guest,
        kind: VolumeKind::Replicated,
        board: BoardId(0),
        size_mib: 0,
        image: NO_IMAGE,
    };
    lab.order(Operation::CreateVolume { volume });
    let rules = ReplicaRules {
        replace_after_s,
        ..ReplicaRules::DEFAULT
    };
    assert_eq!(
        lab.order(Operation::SetRules { guest, rules }),
        Outcome::Done { number: 0 }
    );
    lab.order(Operation::Want {
        guest,
        wanted: Wanted::Running,
    });
    lab.until("an owner", SOON, |lab| lab.owner().is_some());
    let owner = lab.owner().expect("just seen");
    let node = lab.agents[owner].node();
    let own = Replica {
        board: node.board(),
        incarnation: node.incarnation(),
        name: 1,
    };
    let change = SetChange {
        from: 0,
        to: 1,
        in_sync: [own].into_iter().collect(),
        sizes: [8].into_iter().collect(),
    };
    let copy = (guest, node.cluster_state().epoch(guest));
    lab.agents[owner].request_in_sync_set(Micros(lab.now), copy, change, &mut lab.bodies[owner]);
    lab.until("a set", SOON, |lab| set(lab, owner).generation == 1);
    (lab, [owner, 1 - owner, 2])
}

fn set(lab: &Lab, board: usize) -> &Replicas {
    let state = lab.agents[board].node().cluster_state();
    state.replicas(GUEST).expect("it has a volume")
}

fn boards(all: [usize; 2]) -> BoardSet {
    all.into_iter().map(|it| BoardId(it as u8)).collect()
}

#[test]
fn a_board_that_is_there_makes_what_it_lacks_and_keeps_its_place() {
    let (mut lab, [owner, other, third]) = lacking(20);
    lab.run(Span(2 * AFTER.0));
    assert_eq!(set(&lab, owner).boards, boards([owner, other]));
    let asked = [owner, other, third].map(|it| lab.bodies[it].provision);
    assert_eq!(asked, [None, Some(Provision::Make), None]);
}

#[test]
fn the_copy_of_a_board_that_stays_out_is_made_elsewhere_and_may_come_back() {
    let (mut lab, [owner, other, third]) = lacking(20);
    lab.turn_off(other);
    lab.run(AFTER);
    assert_eq!(set(&lab, owner).boards, boards([owner, other]), "not yet");
    lab.until("another copy", SOON, |lab| {
        set(lab, owner).boards == boards([owner, third])
    });
    lab.boot(other, &[0, 1, 2]);
    lab.bodies[third].obstacle = Some(ReplicaObstacle::DiskFailed);
    lab.until("the former copy", Span(2 * SOON.0), |lab| {
        set(lab, owner).boards == boards([owner, other])
    });
    assert_eq!(lab.bodies[other].provision, Some(Provision::OfferAgain));
}

#[test]
fn a_board_says_why_it_cannot_and_nobody_without_room_takes_its_place() {
    let (mut lab, [owner, other, third]) = lacking(20);
    lab.bodies[other].obstacle = Some(ReplicaObstacle::NoDisk);
    lab.bodies[third].obstacle = Some(ReplicaObstacle::NoRoom);
    let said = |lab: &Lab| {
        lab.agents[owner]
            .node()
            .cluster_state()
            .obstacle(GUEST, BoardId(other as u8))
    };
    lab.run(AFTER);
    assert_eq!(said(&lab), Some(ReplicaObstacle::NoDisk));
    assert_eq!(set(&lab, owner).boards, boards([owner, other]));
    lab.bodies[other].obstacle = None;
    lab.until("its word", SOON, |lab| said(lab).is_none());
}

#[test]
fn nothing_is_replaced_against_the_operator() {
    for (replace_after_s, on) in [(0, false), (20, true)] {
        let (mut lab, [owner, other, _]) = lacking(replace_after_s);
        lab.order(Operation::Disarm {
            board: BoardId(other as u8),
            on,
        });
        lab.turn_off(other);
        lab.run(Span(2 * AFTER.0));
        assert_eq!(set(&lab, owner).boards, boards([owner, other]));
    }
}
