//! What images take of a board's memory, and where guests go because of it.

use cluster_proto::ids::{BoardId, GuestId, Tenure, Term};
use cluster_proto::ledger::Ledger;
use cluster_proto::ledger::types::{
    Board, Capacity, Decree, Digest, Entry, GuestSpec, Image, Phase, Reason, Volume, VolumeKind,
    second,
};
use cluster_proto::placement::{Choice, Verdict, choose, left, missing_spare, verdict};
use cluster_proto::placement::{choose_live, verdict_live};
use cluster_proto::wire::frame::VERSION_6;

type Small = Ledger<4, 8, 8>;

const A: BoardId = BoardId(0);
const B: BoardId = BoardId(1);
const C: BoardId = BoardId(2);

/// Three boards with 1,000 MiB each.
fn boards() -> Box<Small> {
    let mut ledger = Box::new(Small::new());
    for board in &mut ledger.boards[..3] {
        *board = Some(Board {
            incarnation: Default::default(),
            tenure: Tenure(1),
            capacity: Capacity::new(1_000, 4),
            ..Board::new(Default::default(), true, false)
        });
    }
    ledger
}

/// An image of so many MiB: these boards have it in their packages, and those have fetched it.
fn image(
    ledger: &mut Small,
    name: u8,
    mib: u64,
    packed: &[BoardId],
    fetched: &[BoardId],
) -> Digest {
    let both = fetched.iter().flat_map(|board| [*board, second(*board)]);
    let image = Image {
        digest: [name; 32],
        size: mib << 20,
        held: packed.iter().copied().chain(both).collect(),
    };
    ledger.images.push(image).expect("room");
    [name; 32]
}

/// A guest with 200 MiB and a disk that is made from an image.
fn guest(ledger: &mut Small, name: &str, priority: u8, image: Digest) -> GuestId {
    let spec = GuestSpec {
        priority,
        ..GuestSpec::new(name.try_into().expect("short"), 200)
    };
    let guest = GuestId(ledger.create_guest(&spec).expect("room"));
    let volume = Volume {
        name: name.try_into().expect("short"),
        guest,
        kind: VolumeKind::Ephemeral,
        board: A,
        size_mib: 1,
        image,
    };
    ledger.create_volume(&volume).expect("room");
    guest
}

fn own(ledger: &mut Small, guest: GuestId, board: BoardId) {
    let decree = Decree::Place {
        guest,
        epoch: ledger.epoch(guest),
        board,
        tenure: Tenure(1),
        reason: Reason::Placed,
    };
    let term = Term(1);
    let index = ledger.index.next();
    ledger.apply(index, &Entry { term, decree });
}

#[test]
fn an_image_counts_where_it_is_fetched_and_not_where_the_package_has_it() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 639, &[A], &[B]);
    let web = guest(&mut ledger, "web", 1, disk);
    assert_eq!(verdict(&ledger, web, A), Verdict::Fits { left: 800 });
    // Boards take 2 MiB at once.
    assert_eq!(verdict(&ledger, web, B), Verdict::Fits { left: 160 });
    assert_eq!(verdict(&ledger, web, C), Verdict::Fits { left: 160 });
    own(&mut ledger, web, B);
    assert_eq!((left(&ledger, A), left(&ledger, B)), (1_000, 160));
    // Another guest with the same disk shares the image.
    let twin = guest(&mut ledger, "twin", 1, disk);
    let short = Verdict::Memory {
        need: 200,
        left: 160,
    };
    assert_eq!(verdict(&ledger, twin, B), short);
    assert_eq!(choose(&ledger, twin), Choice::Board(A));
}

#[test]
fn a_guest_whose_image_fits_nowhere_goes_nowhere_and_the_need_is_told() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 900, &[], &[A]);
    let web = guest(&mut ledger, "web", 1, disk);
    assert_eq!(choose(&ledger, web), Choice::Nowhere);
    let short = Verdict::Memory {
        need: 1_100,
        left: 1_000,
    };
    assert_eq!(verdict(&ledger, web, B), short);
    // There it is the only copy, and cannot make room.
    let short = Verdict::Memory {
        need: 200,
        left: 100,
    };
    assert_eq!(verdict(&ledger, web, A), short);
}

#[test]
fn a_copy_for_others_makes_room_unless_it_is_the_last() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 600, &[], &[A, B]);
    let web = guest(&mut ledger, "web", 1, disk);
    own(&mut ledger, web, A);
    assert_eq!((left(&ledger, A), left(&ledger, B)), (200, 1_000));
    ledger.images.get_mut(0).expect("it").held = [B, second(B)].into_iter().collect();
    assert_eq!((left(&ledger, A), left(&ledger, B)), (200, 400));
}

#[test]
fn whoever_is_displaced_takes_its_image_along() {
    let mut ledger = boards();
    let everywhere = [A, B, C];
    let small = image(&mut ledger, 1, 10, &everywhere, &[]);
    let large = image(&mut ledger, 2, 700, &[], &everywhere);
    for (name, board) in [("a", A), ("b", B), ("c", C)] {
        let low = guest(&mut ledger, name, 1, large);
        own(&mut ledger, low, board);
    }
    assert_eq!(missing_spare(&ledger), Some(A));
    let high = guest(&mut ledger, "high", 9, small);
    assert_eq!(choose(&ledger, high), Choice::Displace(A, GuestId(0)));
    assert_eq!(left(&ledger, A), 100);
}

#[test]
fn boards_that_do_not_count_images_come_to_the_same_for_a_guest_that_moves() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 900, &[A], &[]);
    let web = guest(&mut ledger, "web", 1, disk);
    own(&mut ledger, web, A);
    let phase = |ledger: &Small| ledger.guest(web).expect("it").phase;
    assert_eq!(phase(&ledger), Phase::Starting);
    assert_eq!(verdict_live(&ledger, web, B), Verdict::Fits { left: 800 });
    assert!(matches!(verdict(&ledger, web, B), Verdict::Memory { .. }));
    ledger.terms.version = VERSION_6;
    assert_eq!(choose_live(&ledger, web), None);
}

#[test]
fn after_a_board_without_room_for_an_image_another_has_its_turn() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 10, &[A], &[]);
    let web = guest(&mut ledger, "web", 1, disk);
    assert_eq!(choose(&ledger, web), Choice::Board(A));
    own(&mut ledger, web, A);
    let decree = Decree::Observe {
        guest: web,
        epoch: ledger.epoch(web),
        seen: cluster_proto::ledger::types::Observation::Gone {
            reason: Reason::NoImage,
        },
    };
    let term = Term(1);
    let index = ledger.index.next();
    ledger.apply(index, &Entry { term, decree });
    assert_eq!(choose(&ledger, web), Choice::Board(B));
    // What failed was another description's, or an operator has mended it.
    let place = ledger.guests[web.at()].guest.as_mut();
    place.expect("it").failures = 0;
    assert_eq!(choose(&ledger, web), Choice::Board(A));
}

#[test]
fn a_board_that_has_the_images_is_better_than_one_with_more_memory() {
    let mut ledger = boards();
    let disk = image(&mut ledger, 1, 100, &[], &[A, B]);
    let web = guest(&mut ledger, "web", 1, disk);
    own(&mut ledger, web, A);
    let other = image(&mut ledger, 2, 50, &[], &[C]);
    let late = guest(&mut ledger, "late", 1, disk);
    assert_eq!(choose(&ledger, late), Choice::Board(B));
    let late = guest(&mut ledger, "later", 1, other);
    assert_eq!(choose(&ledger, late), Choice::Board(C));
    // What nobody has is no reason.
    let late = guest(&mut ledger, "last", 1, [9; 32]);
    assert_eq!(choose(&ledger, late), Choice::Board(B));
}
