//! What images take of a board's memory, and where guests go because of it.

use cluster_proto::ids::{BoardId, GuestId, Tenure, Term};
use cluster_proto::placement::{Choice, Verdict, choose, free_mib, missing_spare, verdict};
use cluster_proto::placement::{choose_live, verdict_live};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Board, Capacity, Command, Digest, Entry, Image, NewGuest, Phase, Reason, Volume, VolumeKind,
    fetched_marker,
};

type Small = ClusterState<4, 8, 8>;

const A: BoardId = BoardId(0);
const B: BoardId = BoardId(1);
const C: BoardId = BoardId(2);

/// Three boards with 1,000 MiB each.
fn boards() -> Box<Small> {
    let mut state = Box::new(Small::new());
    for board in &mut state.boards[..3] {
        *board = Some(Board {
            incarnation: Default::default(),
            tenure: Tenure(1),
            capacity: Capacity::new(1_000, 4),
            ..Board::new(Default::default(), true, false)
        });
    }
    state
}

/// An image of so many MiB: these boards have it in their packages, and those have fetched it.
fn image(state: &mut Small, name: u8, mib: u64, packed: &[BoardId], fetched: &[BoardId]) -> Digest {
    let both = fetched
        .iter()
        .flat_map(|board| [*board, fetched_marker(*board)]);
    let image = Image {
        digest: [name; 32],
        size: mib << 20,
        held: packed.iter().copied().chain(both).collect(),
    };
    state.images.push(image).expect("room");
    [name; 32]
}

/// A guest with 200 MiB and a disk that is made from an image.
fn guest(state: &mut Small, name: &str, priority: u8, image: Digest) -> GuestId {
    let mut guest = NewGuest::new(name.try_into().expect("short"), 200);
    guest.settings.priority = priority;
    let volume = Volume::new(guest.name.clone(), VolumeKind::Ephemeral, A);
    guest.definition.volumes = [Volume {
        size_mib: 1,
        image,
        ..volume
    }]
    .into();
    GuestId(state.create_guest(&guest).expect("room"))
}

fn own(state: &mut Small, guest: GuestId, board: BoardId) {
    let command = Command::Place {
        guest,
        epoch: state.epoch(guest),
        board,
        tenure: Tenure(1),
        reason: Reason::Placed,
    };
    let term = Term(1);
    let index = state.index.next();
    state.apply(index, &Entry { term, command });
}

#[test]
fn an_image_counts_where_it_is_fetched_and_not_where_the_package_has_it() {
    let mut state = boards();
    let disk = image(&mut state, 1, 639, &[A], &[B]);
    let web = guest(&mut state, "web", 1, disk);
    assert_eq!(verdict(&state, web, A), Verdict::Fits { left: 800 });
    // Boards take 2 MiB at once.
    assert_eq!(verdict(&state, web, B), Verdict::Fits { left: 160 });
    assert_eq!(verdict(&state, web, C), Verdict::Fits { left: 160 });
    own(&mut state, web, B);
    assert_eq!((free_mib(&state, A), free_mib(&state, B)), (1_000, 160));
    // Another guest with the same disk shares the image.
    let twin = guest(&mut state, "twin", 1, disk);
    let short = Verdict::Memory {
        need: 200,
        left: 160,
    };
    assert_eq!(verdict(&state, twin, B), short);
    assert_eq!(choose(&state, twin), Choice::Board(A));
}

#[test]
fn a_guest_whose_image_fits_nowhere_goes_nowhere_and_the_need_is_told() {
    let mut state = boards();
    let disk = image(&mut state, 1, 900, &[], &[A]);
    let web = guest(&mut state, "web", 1, disk);
    assert_eq!(choose(&state, web), Choice::Nowhere);
    let short = Verdict::Memory {
        need: 1_100,
        left: 1_000,
    };
    assert_eq!(verdict(&state, web, B), short);
    // There it is the only copy, and cannot make room.
    let short = Verdict::Memory {
        need: 200,
        left: 100,
    };
    assert_eq!(verdict(&state, web, A), short);
}

#[test]
fn a_copy_for_others_makes_room_unless_it_is_the_last() {
    let mut state = boards();
    let disk = image(&mut state, 1, 600, &[], &[A, B]);
    let web = guest(&mut state, "web", 1, disk);
    own(&mut state, web, A);
    assert_eq!((free_mib(&state, A), free_mib(&state, B)), (200, 1_000));
    state.images.get_mut(0).expect("it").held = [B, fetched_marker(B)].into_iter().collect();
    assert_eq!((free_mib(&state, A), free_mib(&state, B)), (200, 400));
}

#[test]
fn whoever_is_displaced_takes_its_image_along() {
    let mut state = boards();
    let everywhere = [A, B, C];
    let small = image(&mut state, 1, 10, &everywhere, &[]);
    let large = image(&mut state, 2, 700, &[], &everywhere);
    for (name, board) in [("a", A), ("b", B), ("c", C)] {
        let low = guest(&mut state, name, 1, large);
        own(&mut state, low, board);
    }
    assert_eq!(missing_spare(&state), Some(A));
    let high = guest(&mut state, "high", 9, small);
    assert_eq!(choose(&state, high), Choice::Displace(A, GuestId(0)));
    assert_eq!(free_mib(&state, A), 100);
}

#[test]
fn a_guest_does_not_move_to_a_board_without_memory_for_its_images() {
    let mut state = boards();
    let disk = image(&mut state, 1, 900, &[A], &[]);
    let web = guest(&mut state, "web", 1, disk);
    own(&mut state, web, A);
    let phase = |state: &Small| state.guest(web).expect("it").phase;
    assert_eq!(phase(&state), Phase::Starting);
    assert_eq!(verdict_live(&state, web, B), verdict(&state, web, B));
    assert!(matches!(verdict(&state, web, B), Verdict::Memory { .. }));

    assert_eq!(choose_live(&state, web), None);
}

#[test]
fn after_a_board_without_room_for_an_image_another_has_its_turn() {
    let mut state = boards();
    let disk = image(&mut state, 1, 10, &[A], &[]);
    let web = guest(&mut state, "web", 1, disk);
    assert_eq!(choose(&state, web), Choice::Board(A));
    own(&mut state, web, A);
    let command = Command::Observe {
        guest: web,
        epoch: state.epoch(web),
        seen: cluster_proto::state::types::Observation::Gone {
            reason: Reason::NoImage,
        },
    };
    let term = Term(1);
    let index = state.index.next();
    state.apply(index, &Entry { term, command });
    assert_eq!(choose(&state, web), Choice::Board(B));
    // What failed was another description's, or an operator has mended it.
    let place = state.guest_mut(web);
    place.expect("it").failures = 0;
    assert_eq!(choose(&state, web), Choice::Board(A));
}

#[test]
fn a_board_that_has_the_images_is_better_than_one_with_more_memory() {
    let mut state = boards();
    let disk = image(&mut state, 1, 100, &[], &[A, B]);
    let web = guest(&mut state, "web", 1, disk);
    own(&mut state, web, A);
    let other = image(&mut state, 2, 50, &[], &[C]);
    let late = guest(&mut state, "late", 1, disk);
    assert_eq!(choose(&state, late), Choice::Board(B));
    let late = guest(&mut state, "later", 1, other);
    assert_eq!(choose(&state, late), Choice::Board(C));
    // What nobody has is no reason.
    let late = guest(&mut state, "last", 1, [9; 32]);
    assert_eq!(choose(&state, late), Choice::Board(B));
}
