//! Images that are lost with boards, are not where the cluster state says, or are too many.

use super::lab::*;
use crate::ids::{BoardId, BoardSet, GuestId, Micros, Span};
use crate::service::ImageRefusal;
use crate::state::types::{Digest, Operation, Outcome, Phase, Reason, Wanted};

/// How many boards that are there have an image whole.
fn copies(lab: &Lab, digest: &Digest) -> usize {
    let boards = (0..3).filter(|board| !lab.off.contains(board));
    let images = boards.filter_map(|board| lab.bodies[board].images.get(digest));
    images.filter(|image| image.1).count()
}

/// The board on which the new guest has a copy.
fn home(lab: &Lab) -> Option<usize> {
    let has = |board: &usize| lab.bodies[*board].copies.contains_key(&GuestId(1));
    (0..3).filter(|board| !lab.off.contains(board)).find(has)
}

/// A cluster with a guest whose image one board was given.
fn with_new_guest() -> (Lab, Digest) {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.until("a running guest", Span::millis(3_000), |lab| {
        lab.owner().is_some()
    });
    let (digest, bytes) = image_of(11, 60_000);
    assert_eq!(lab.upload(1, digest, &bytes), Ok(()));
    lab.run(Span::millis(500));
    assert_eq!(copies(&lab, &digest), 1, "no guest needs it yet");
    let spec = spec("new", digest);
    let made = lab.order(Operation::CreateGuest { spec });
    assert_eq!(made, Outcome::Done { number: 1 });
    (lab, digest)
}

#[test]
fn a_guest_that_was_created_outlives_any_board() {
    let (mut lab, digest) = with_new_guest();
    lab.until("the guest, and a copy", Span::millis(5_000), |lab| {
        home(lab).is_some() && copies(lab, &digest) == 2
    });
    lab.run(Span::millis(2_000));
    assert_eq!(copies(&lab, &digest), 2, "two boards are enough");
    let first = home(&lab).expect("it runs");
    lab.turn_off(first);
    lab.until("the guest elsewhere", Span::millis(5_000), |lab| {
        home(lab).is_some()
    });
    lab.until("another copy", Span::millis(5_000), |lab| {
        copies(lab, &digest) == 2
    });
    // The board comes back without it, and the next loss is survived, too.
    lab.boot(first, &[0, 1, 2]);
    lab.run(Span::millis(3_000));
    let second = home(&lab).expect("it runs");
    lab.turn_off(second);
    lab.until("the guest elsewhere", Span::millis(5_000), |lab| {
        home(lab).is_some()
    });
}

#[test]
fn a_board_that_is_to_be_switched_off_is_no_place_for_the_only_copy() {
    let (mut lab, digest) = with_new_guest();
    lab.until("a copy", Span::millis(5_000), |lab| {
        copies(lab, &digest) == 2
    });
    let board = BoardId(1);
    lab.order(Operation::Drain {
        board,
        on: true,
        downtime: None,
    });
    lab.until("a copy on each other board", Span::millis(5_000), |lab| {
        copies(lab, &digest) == 3
    });
}

#[test]
fn a_board_that_has_forgotten_an_image_is_not_asked_for_ever() {
    let mut lab = Lab::new(&[2]);
    lab.bodies[2].images.clear();
    lab.run(Span::millis(2_000));
    let accepted = |lab: &Lab| lab.agents[2].node().counters().accepted;
    let before = accepted(&lab);
    lab.run(Span::millis(1_000));
    let frames = accepted(&lab) - before;
    assert!(frames < 200, "{frames} frames in a second");
    let state = lab.agents[0].node().cluster_state();
    assert!(state.images.is_empty(), "nobody has it, and all know");
}

#[test]
fn starts_that_wait_for_different_images_fail_each_in_its_time() {
    let mut lab = Lab::new(&[]);
    lab.run(Span::millis(1_000));
    // A board that is not there has it.
    let (digest, _) = image_of(11, 60_000);
    lab.order(Operation::HoldImage {
        digest,
        size: 60_000,
        board: BoardId(3),
        holds: true,
    });
    let mut other = spec("other", digest);
    other.allowed = BoardSet(1);
    lab.order(Operation::CreateGuest { spec: other });
    lab.run(Span::millis(7_000));
    for guest in [GuestId(0), GuestId(1)] {
        let state = lab.agents[0].node().cluster_state();
        let guest = state.guest(guest).expect("known");
        assert!(guest.failures > 0, "{} has failed", guest.spec.name);
        let why = (guest.phase == Phase::Unowned).then_some(guest.reason);
        assert!(why.is_none_or(|why| why == Reason::NoImage), "{why:?}");
    }
}

#[test]
fn a_guest_that_waits_comes_before_a_spare_copy() {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.until("a running guest", Span::millis(3_000), |lab| {
        lab.owner().is_some()
    });
    let (large, bytes) = image_of(11, 100_000);
    assert_eq!(lab.upload(1, large, &bytes), Ok(()));
    let (small, bytes) = image_of(12, 5_000);
    assert_eq!(lab.upload(1, small, &bytes), Ok(()));
    lab.run(Span::millis(500));
    // Where it does not run, the large one is only to be kept.
    let mut guest = spec("large", large);
    guest.allowed = BoardSet(0b010);
    lab.order(Operation::CreateGuest { spec: guest });
    let fetches = |lab: &Lab, digest| {
        let images = |board: usize| lab.bodies[board].images.get(digest);
        [0, 2]
            .into_iter()
            .find(|&board| images(board).is_some_and(|image| !image.1))
    };
    lab.until("a copy on its way", Span::millis(5_000), |lab| {
        fetches(lab, &large).is_some()
    });
    let board = fetches(&lab, &large).expect("just seen");
    let mut guest = spec("small", small);
    guest.allowed = BoardSet(1 << board);
    let begun = lab.now;
    lab.order(Operation::CreateGuest { spec: guest });
    lab.until("the small guest", Span::millis(1_000), |lab| {
        lab.bodies[board].copies.contains_key(&GuestId(2))
    });
    assert!(Micros(lab.now).since(Micros(begun)) < Span::millis(1_000));
    lab.until("the copy after all", Span::millis(5_000), |lab| {
        copies(lab, &large) == 2
    });
}

#[test]
fn what_a_tool_brings_waits_for_its_guest_and_not_for_ever() {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.run(Span::millis(1_000));
    let (first, bytes) = image_of(11, 100_000);
    assert_eq!(lab.upload(1, first, &bytes), Ok(()));
    // Both are one guest's, as far as a board can tell.
    let (second, bytes) = image_of(12, 100_000);
    assert_eq!(lab.upload(1, second, &bytes), Err(ImageRefusal::NoRoom));
    assert_eq!(copies(&lab, &first), 1);
    lab.until("an end of waiting", Span::millis(15_000), |lab| {
        copies(lab, &first) == 0
    });
    assert_eq!(lab.upload(1, second, &bytes), Ok(()));
    lab.run(Span::millis(500));
    let state = lab.agents[0].node().cluster_state();
    let known = |digest| state.images.iter().any(|image| image.digest == digest);
    assert!(known(second) && !known(first));
    let (kernel, _) = image_of(3, 50_000);
    assert_eq!(copies(&lab, &kernel), 3, "a guest needs it");
}

#[test]
fn images_go_with_the_last_guest_that_needs_them_but_those_of_a_package_stay() {
    let (mut lab, digest) = with_new_guest();
    lab.until("the guest, and a copy", Span::millis(5_000), |lab| {
        home(lab).is_some() && copies(lab, &digest) == 2
    });
    lab.run(Span::millis(1_000));
    let state = lab.agents[0].node().cluster_state();
    let (kernel, _) = image_of(3, 50_000);
    for image in state.images.iter() {
        let takes = (0..3).map(|at| image.memory_mib(BoardId(at)));
        let fetched = image.digest == digest;
        assert!(fetched || image.digest == kernel);
        assert!(takes.into_iter().all(|mib| (mib == 2) == fetched));
    }
    for guest in [GuestId(0), GuestId(1)] {
        let wanted = Wanted::Stopped;
        lab.order(Operation::Want { guest, wanted });
        lab.run(Span::millis(500));
        lab.order(Operation::DeleteGuest { guest });
    }
    lab.until("their end", Span::millis(15_000), |lab| {
        copies(lab, &digest) == 0
    });
    lab.run(Span::millis(1_000));
    assert_eq!(copies(&lab, &kernel), 3, "they are no memory for guests");
    let state = lab.agents[0].node().cluster_state();
    assert_eq!(state.images.len(), 1, "nobody has the other one");
}

#[test]
fn a_copy_for_others_makes_room_for_what_a_guest_waits_for() {
    let mut lab = Lab::new(&[0, 1, 2]);
    lab.run(Span::millis(1_000));
    // No board has room for both.
    let (first, bytes) = image_of(11, 100_000);
    let (second, more) = image_of(12, 100_000);
    assert_eq!(lab.upload(1, first, &bytes), Ok(()));
    let mut guest = spec("first", first);
    guest.allowed = BoardSet(0b010);
    lab.order(Operation::CreateGuest { spec: guest });
    lab.until("a copy", Span::millis(5_000), |lab| {
        copies(lab, &first) == 2
    });
    let spare = [0, 2]
        .into_iter()
        .find(|at| lab.bodies[*at].images.contains_key(&first));
    let spare = spare.expect("just seen");
    assert_eq!(lab.upload(spare, second, &more), Ok(()));
    assert!(!lab.bodies[spare].images.contains_key(&first));
}
