//! Images that are lost with boards, are not where the cluster state says, or are too many.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Span};
use cluster_proto::service::ImageRefusal;
use cluster_proto::state::types::{Digest, Operation, Outcome, Phase, Reason, Wanted};
use test_kit::{Cluster, create, example_kernel, image_of, new_guest};

use super::{WEB, new_cluster, upload};

/// How many boards that are there have an image whole.
fn copies(cluster: &Cluster, digest: &Digest) -> usize {
    let boards = cluster.running();
    let images = boards.filter_map(|board| cluster.boards[board].images.get(digest));
    images.filter(|image| image.is_complete).count()
}

/// The board on which the new guest has a copy.
fn home(cluster: &Cluster) -> Option<usize> {
    let has = |board: &usize| cluster.boards[*board].guests.contains_key(&GuestId(1));
    cluster.running().find(has)
}

/// A cluster with a guest whose image one board was given.
fn with_new_guest() -> (Cluster, Digest) {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let (digest, bytes) = image_of(11, 60_000);
    assert_eq!(upload(&mut cluster, 1, digest, &bytes), Ok(()));
    cluster.run(Span::millis(500));
    assert_eq!(copies(&cluster, &digest), 1, "no guest needs it yet");
    let made = cluster.submit(create(new_guest("new", digest)));
    assert_eq!(made, Outcome::Done { number: 1 });
    (cluster, digest)
}

#[test]
fn a_guest_that_was_created_outlives_any_board() {
    let (mut cluster, digest) = with_new_guest();
    cluster.run_until("the guest, and a copy", Span::millis(5_000), |cluster| {
        home(cluster).is_some() && copies(cluster, &digest) == 2
    });
    cluster.run(Span::millis(2_000));
    assert_eq!(copies(&cluster, &digest), 2, "two boards are enough");
    let first = home(&cluster).expect("it runs");
    cluster.turn_off(first);
    cluster.run_until("the guest elsewhere", Span::millis(5_000), |cluster| {
        home(cluster).is_some()
    });
    cluster.run_until("another copy", Span::millis(5_000), |cluster| {
        copies(cluster, &digest) == 2
    });
    // The board comes back without it, and the next loss is survived, too.
    cluster.boot(first);
    cluster.run(Span::millis(3_000));
    let second = home(&cluster).expect("it runs");
    cluster.turn_off(second);
    cluster.run_until("the guest elsewhere", Span::millis(5_000), |cluster| {
        home(cluster).is_some()
    });
}

#[test]
fn a_board_that_is_to_be_switched_off_is_no_place_for_the_only_copy() {
    let (mut cluster, digest) = with_new_guest();
    cluster.run_until("a copy", Span::millis(5_000), |cluster| {
        copies(cluster, &digest) == 2
    });
    let board = BoardId(1);
    cluster.submit(Operation::Drain {
        board,
        on: true,
        downtime: None,
    });
    cluster.run_until(
        "a copy on each other board",
        Span::millis(5_000),
        |cluster| copies(cluster, &digest) == 3,
    );
}

#[test]
fn a_board_that_has_forgotten_an_image_is_not_asked_for_ever() {
    let mut cluster = new_cluster(&[2]);
    cluster.boards[2].images.clear();
    cluster.run(Span::millis(2_000));
    let accepted = |cluster: &Cluster| cluster.agents[2].node().counters().accepted;
    let before = accepted(&cluster);
    cluster.run(Span::millis(1_000));
    let frames = accepted(&cluster) - before;
    assert!(frames < 200, "{frames} frames in a second");
    let state = cluster.agents[0].node().cluster_state();
    assert!(state.images.is_empty(), "nobody has it, and all know");
}

#[test]
fn starts_that_wait_for_different_images_fail_each_in_its_time() {
    let mut cluster = new_cluster(&[]);
    cluster.run(Span::millis(1_000));
    // A board that is not there has it.
    let (digest, _) = image_of(11, 60_000);
    cluster.submit(Operation::HoldImage {
        digest,
        size: 60_000,
        board: BoardId(3),
        holds: true,
    });
    let mut other = new_guest("other", digest);
    other.settings.allowed = BoardSet(1);
    cluster.submit(create(other));
    cluster.run(Span::millis(7_000));
    for guest in [GuestId(0), GuestId(1)] {
        let state = cluster.agents[0].node().cluster_state();
        let guest = state.guest(guest).expect("known");
        assert!(guest.failures > 0, "{} has failed", guest.name);
        let why = (guest.phase == Phase::Unowned).then_some(guest.reason);
        assert!(why.is_none_or(|why| why == Reason::NoImage), "{why:?}");
    }
}

#[test]
fn a_guest_that_waits_comes_before_a_spare_copy() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let (large, bytes) = image_of(11, 100_000);
    assert_eq!(upload(&mut cluster, 1, large, &bytes), Ok(()));
    let (small, bytes) = image_of(12, 5_000);
    assert_eq!(upload(&mut cluster, 1, small, &bytes), Ok(()));
    cluster.run(Span::millis(500));
    // Where it does not run, the large one is only to be kept.
    let mut guest = new_guest("large", large);
    guest.settings.allowed = BoardSet(0b010);
    cluster.submit(create(guest));
    let fetches = |cluster: &Cluster, digest| {
        let images = |board: usize| cluster.boards[board].images.get(digest);
        [0, 2]
            .into_iter()
            .find(|&board| images(board).is_some_and(|image| !image.is_complete))
    };
    cluster.run_until("a copy on its way", Span::millis(5_000), |cluster| {
        fetches(cluster, &large).is_some()
    });
    let board = fetches(&cluster, &large).expect("just seen");
    let mut guest = new_guest("small", small);
    guest.settings.allowed = BoardSet(1 << board);
    let begun = cluster.now;
    cluster.submit(create(guest));
    cluster.run_until("the small guest", Span::millis(1_000), |cluster| {
        cluster.boards[board].guests.contains_key(&GuestId(2))
    });
    assert!(cluster.now.since(begun) < Span::millis(1_000));
    cluster.run_until("the copy after all", Span::millis(5_000), |cluster| {
        copies(cluster, &large) == 2
    });
}

#[test]
fn what_a_tool_brings_waits_for_its_guest_and_not_for_ever() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run(Span::millis(1_000));
    let (first, bytes) = image_of(11, 100_000);
    assert_eq!(upload(&mut cluster, 1, first, &bytes), Ok(()));
    // Both are one guest's, as far as a board can tell.
    let (second, bytes) = image_of(12, 100_000);
    assert_eq!(
        upload(&mut cluster, 1, second, &bytes),
        Err(ImageRefusal::NoRoom)
    );
    assert_eq!(copies(&cluster, &first), 1);
    cluster.run_until("an end of waiting", Span::millis(15_000), |cluster| {
        copies(cluster, &first) == 0
    });
    assert_eq!(upload(&mut cluster, 1, second, &bytes), Ok(()));
    cluster.run(Span::millis(500));
    let state = cluster.agents[0].node().cluster_state();
    let known = |digest| state.images.iter().any(|image| image.digest == digest);
    assert!(known(second) && !known(first));
    let (kernel, _) = example_kernel();
    assert_eq!(copies(&cluster, &kernel), 3, "a guest needs it");
}

#[test]
fn images_go_with_the_last_guest_that_needs_them_but_those_of_a_package_stay() {
    let (mut cluster, digest) = with_new_guest();
    cluster.run_until("the guest, and a copy", Span::millis(5_000), |cluster| {
        home(cluster).is_some() && copies(cluster, &digest) == 2
    });
    cluster.run(Span::millis(1_000));
    let state = cluster.agents[0].node().cluster_state();
    let (kernel, _) = example_kernel();
    for image in state.images.iter() {
        let takes = (0..3).map(|at| image.memory_mib(BoardId(at)));
        let fetched = image.digest == digest;
        assert!(fetched || image.digest == kernel);
        assert!(takes.into_iter().all(|mib| (mib == 2) == fetched));
    }
    for guest in [GuestId(0), GuestId(1)] {
        let wanted = Wanted::Stopped;
        cluster.submit(Operation::Want { guest, wanted });
        cluster.run(Span::millis(500));
        cluster.submit(Operation::DeleteGuest { guest });
    }
    cluster.run_until("their end", Span::millis(15_000), |cluster| {
        copies(cluster, &digest) == 0
    });
    cluster.run(Span::millis(1_000));
    assert_eq!(
        copies(&cluster, &kernel),
        3,
        "they are no memory for guests"
    );
    let state = cluster.agents[0].node().cluster_state();
    assert_eq!(state.images.len(), 1, "nobody has the other one");
}

#[test]
fn a_copy_for_others_makes_room_for_what_a_guest_waits_for() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run(Span::millis(1_000));
    // No board has room for both.
    let (first, bytes) = image_of(11, 100_000);
    let (second, more) = image_of(12, 100_000);
    assert_eq!(upload(&mut cluster, 1, first, &bytes), Ok(()));
    let mut guest = new_guest("first", first);
    guest.settings.allowed = BoardSet(0b010);
    cluster.submit(create(guest));
    cluster.run_until("a copy", Span::millis(5_000), |cluster| {
        copies(cluster, &first) == 2
    });
    let spare = [0, 2]
        .into_iter()
        .find(|at| cluster.boards[*at].images.contains_key(&first));
    let spare = spare.expect("just seen");
    assert_eq!(upload(&mut cluster, spare, second, &more), Ok(()));
    assert!(!cluster.boards[spare].images.contains_key(&first));
}
