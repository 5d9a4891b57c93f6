//! Where guests go, and why not elsewhere.

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GuestId, Incarnation, Tenure, Term};
use cluster_proto::limits::BOARD_GUESTS;
use cluster_proto::placement::{
    Choice, PlacementHints, Verdict, choose, choose_except, choose_live, fits_elsewhere,
    missing_spare, shares_cores, verdict, why,
};
use cluster_proto::shares::keeps_caps;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Board, Capacity, Command, Entry, NewGuest, Observation, Operation, Outcome, Phase, Reason,
    RequestId, VolumeKind,
};
use proptest::prelude::*;
use test_kit::volume;

type TestClusterState = ClusterState<8, 16, 8>;

/// A board that is in, with so much memory and four cores.
fn board(memory_mib: u32) -> Board {
    Board {
        incarnation: Incarnation(1),
        tenure: Tenure(1),
        capacity: Capacity::new(memory_mib, 4),
        ..Board::new(Default::default(), true, false)
    }
}

fn boards(memories: &[u32]) -> TestClusterState {
    let mut state = TestClusterState::new();
    for (at, memory) in memories.iter().enumerate() {
        state.boards[at] = Some(board(*memory));
    }
    state
}

fn spec(memory_mib: u32, priority: u8) -> NewGuest {
    let mut guest = NewGuest::new(Default::default(), memory_mib);
    guest.settings.priority = priority;
    guest
}

fn with_vcpus(vcpus: u16, mut guest: NewGuest) -> NewGuest {
    guest.definition.vcpus = vcpus;
    guest
}

fn kept_apart(set: u8, mut guest: NewGuest) -> NewGuest {
    guest.settings.apart = set;
    guest
}

/// The guest with one more volume on the first board.
fn with_volume(name: &str, kind: VolumeKind, mut guest: NewGuest) -> NewGuest {
    guest.definition.volumes.extend([volume(name, kind, 0)]);
    guest
}

fn add(state: &mut TestClusterState, mut spec: NewGuest) -> GuestId {
    let name = format!("guest{}", state.guests().count());
    spec.name = name.as_str().try_into().unwrap();
    GuestId(state.create_guest(&spec).unwrap())
}

/// Gives `guest` to `to`, by the log entry that does it.
fn own(state: &mut TestClusterState, guest: GuestId, to: u8) {
    let command = Command::Place {
        guest,
        epoch: state.epoch(guest),
        board: BoardId(to),
        tenure: Tenure(1),
        reason: Reason::Placed,
    };
    let term = Term(1);
    let index = state.index.next();
    state.apply(index, &Entry { term, command });
    assert_eq!(state.guest(guest).unwrap().phase, Phase::Starting);
}

fn owned(state: &mut TestClusterState, spec: NewGuest, to: u8) -> GuestId {
    let guest = add(state, spec);
    own(state, guest, to);
    guest
}

#[test]
fn the_board_with_the_most_memory_left_is_best_and_the_lowest_number_among_equals() {
    let mut state = boards(&[512, 1_024, 1_024]);
    let guest = add(&mut state, spec(256, 1));
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(1)));
    owned(&mut state, spec(300, 1), 1);
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(2)));
    owned(&mut state, spec(800, 1), 2);
    assert_eq!(
        verdict(&state, guest, BoardId(0)),
        Verdict::Fits { left: 256 }
    );
    assert_eq!(
        verdict(&state, guest, BoardId(1)),
        Verdict::Fits { left: 468 }
    );
    let short = Verdict::Memory {
        need: 256,
        left: 224,
    };
    assert_eq!(verdict(&state, guest, BoardId(2)), short);
}

#[test]
fn a_guest_goes_where_it_will_wait_the_least_and_anywhere_if_need_be() {
    let mut state = boards(&[2_048, 1_024, 512]);
    let guest = add(&mut state, spec(600, 1));
    for board in [0, 0, 0, 0, 1] {
        let vcpus = if board == 0 { 1 } else { 4 };
        let spec = with_vcpus(vcpus, spec(10, 1));
        owned(&mut state, spec, board);
    }
    // What the guest wants, what each of the four on the first board does, and the one on the second.
    let chosen = |wants: [Option<u16>; 3]| {
        let [own, first, second] = wants;
        let wants = [own, first, first, first, first, second];
        let (away, wants) = (BoardSet(0), &wants);
        choose_except(&state, guest, PlacementHints { away, wants })
    };
    let [first, second] = [0, 1].map(|it| Choice::Board(BoardId(it)));
    assert_eq!(chosen([Some(1_000), None, None]), first);
    assert_eq!(chosen([Some(1_000), Some(900), None]), second);
    assert_eq!(chosen([Some(1_000), Some(900), Some(4_000)]), first);
    assert_eq!(
        chosen([Some(10), Some(900), None]),
        first,
        "it hardly waits"
    );
    assert_eq!(chosen([None, Some(1_000), None]), second, "nobody knows it");
}

#[test]
fn after_a_board_that_could_not_start_it_each_other_has_its_turn() {
    let mut state = boards(&[1_024, 256, 2_048, 1_024]);
    let guest = add(&mut state, spec(512, 1));
    for best in [2, 3, 0, 2] {
        assert_eq!(choose(&state, guest), Choice::Board(BoardId(best)));
        own(&mut state, guest, best);
        let command = Command::Observe {
            guest,
            epoch: state.epoch(guest),
            seen: Observation::Gone {
                reason: Reason::StartFailed,
            },
        };
        let term = Term(1);
        state.apply(state.index.next(), &Entry { term, command });
    }
}

#[test]
fn a_board_runs_so_many_guests_and_no_more() {
    const MANY: usize = BOARD_GUESTS + 2;
    let mut state = ClusterState::<2, MANY, 1>::new();
    state.boards[0] = Some(board(60_000));
    state.boards[1] = Some(board(1_024));
    let mut create = |name: usize, priority| {
        let mut spec = spec(128, priority);
        spec.name = format!("guest{name}").as_str().try_into().unwrap();
        GuestId(state.create_guest(&spec).unwrap())
    };
    let guests: Vec<_> = (0..MANY)
        .map(|at| create(at, 1 + u8::from(at == MANY - 1)))
        .collect();
    for &guest in &guests[..BOARD_GUESTS] {
        let entry = state.guest_mut(guest).unwrap();
        (entry.phase, entry.owner, entry.tenure) = (Phase::Running, BoardId(0), Tenure(1));
    }
    let (next, urgent) = (guests[BOARD_GUESTS], guests[MANY - 1]);
    assert_eq!(verdict(&state, next, BoardId(0)), Verdict::Full);
    assert_eq!(choose(&state, next), Choice::Board(BoardId(1)));
    let own = Verdict::Fits {
        left: 60_000 - 16 * 128,
    };
    assert_eq!(
        verdict(&state, guests[0], BoardId(0)),
        own,
        "it has its place"
    );
    // One has to go for it, though there is memory.
    state.boards[1] = None;
    assert_eq!(choose(&state, next), Choice::Nowhere);
    assert_eq!(
        choose(&state, urgent),
        Choice::Displace(BoardId(0), guests[0])
    );
}

#[test]
fn a_board_that_can_keep_its_caps_is_better_and_any_is_better_than_none() {
    let mut state = boards(&[1_000, 2_000]);
    for entry in state.boards.iter_mut().flatten() {
        entry.capacity.cores = 1;
    }
    let capped = owned(&mut state, spec(100, 1), 1);
    let guest = add(&mut state, spec(100, 1));
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(1)));
    let place = &mut state.guests[capped.at()];
    place.guest.as_mut().unwrap().share.cap = 60;
    // Beside another that is busy it would have 50 %.
    assert!(!keeps_caps(&state, guest, BoardId(1)));
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(0)));
    state.boards[0] = None;
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(1)));
}

#[test]
fn a_board_with_cores_enough_is_better_and_any_is_better_than_none() {
    let mut state = boards(&[1_000, 2_000, 3_000]);
    for (entry, cores) in state.boards.iter_mut().flatten().zip([4, 2, 1]) {
        entry.capacity.cores = cores;
    }
    let vcpus = 4;
    let guest = add(&mut state, with_vcpus(vcpus, spec(100, 2)));
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(0)));
    assert_eq!(shares_cores(&state, guest, BoardId(0)), None);
    // Nobody has to go for the sake of more cores.
    owned(&mut state, spec(950, 1), 0);
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(2)));
    assert_eq!(shares_cores(&state, guest, BoardId(2)), Some((4, 1)));
    // Of two that are to go, the one that makes room on the better board.
    let least = owned(&mut state, spec(1_950, 1), 1);
    owned(&mut state, spec(2_950, 1), 2);
    state.boards[1].as_mut().unwrap().capacity.cores = 4;
    state.boards[0] = None;
    assert_eq!(choose(&state, guest), Choice::Displace(BoardId(1), least));
}

#[test]
fn a_running_guest_may_migrate_to_a_board_with_fewer_cores_than_it_has_vcpus() {
    let mut state = boards(&[1_000, 1_000]);
    state.boards[1].as_mut().unwrap().capacity.cores = 1;
    let vcpus = 2;
    let guest = owned(&mut state, with_vcpus(vcpus, spec(100, 1)), 0);
    let mut apply = |command| {
        let term = Term(1);
        let outcome = state.apply(state.index.next(), &Entry { term, command });
        (outcome.map(|it| it.1), choose_live(&state, guest))
    };
    let order = |request, operation| {
        let id = RequestId {
            operator: 1,
            request,
        };
        Command::Operate { id, operation }
    };
    let migrate = Operation::Migrate {
        guest,
        to: Some(BoardId(1)),
        downtime: None,
    };
    let seen = Observation::Running {};
    let epoch = Epoch(1);
    let (_, best) = apply(Command::Observe { guest, epoch, seen });
    assert_eq!(best, Some(BoardId(1)));
    let done = Outcome::Done { number: guest.0 };
    assert_eq!(apply(order(1, migrate)).0, Some(done));
}

#[test]
fn each_obstacle_has_its_name() {
    let mut state = boards(&[1_024; 8]);
    state.boards[0] = None;
    let mut change = |at: usize, change: fn(&mut Board)| {
        state.boards[at].iter_mut().for_each(change);
    };
    change(1, |board| board.witness = true);
    change(2, |board| board.tenure = Tenure(0));
    change(3, |board| board.drained = true);
    change(5, |board| board.capacity.memory_mib = 50);
    change(6, |board| board.capacity.memory_mib = 150);
    change(6, |board| board.capacity.cores = 1);
    let apart = kept_apart(3, spec(100, 1));
    let neighbour = owned(&mut state, apart.clone(), 7);
    let mut wanted = with_vcpus(2, apart);
    wanted.settings.allowed = BoardSet(0b1110_1111);
    let guest = add(&mut state, wanted);
    let explanation = why(&state, guest).unwrap();
    let expected = [
        Verdict::Absent,
        Verdict::Witness,
        Verdict::Out,
        Verdict::Drained,
        Verdict::NotAllowed,
        Verdict::Memory {
            need: 100,
            left: 50,
        },
        Verdict::Fits { left: 50 },
        Verdict::Apart(neighbour),
    ];
    assert_eq!(explanation.verdicts, expected);
    assert_eq!(explanation.choice, Choice::Board(BoardId(6)));
    assert_eq!(
        (explanation.owner, explanation.reason),
        (None, Reason::None)
    );
    assert_eq!(why(&state, GuestId(9)), None);
}

#[test]
fn a_local_volume_pins_and_an_ephemeral_one_does_not() {
    let mut state = boards(&[512, 1_024]);
    let ephemeral = with_volume("data", VolumeKind::Ephemeral, spec(128, 1));
    let guest = add(&mut state, ephemeral.clone());
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(1)));
    let guest = add(
        &mut state,
        with_volume("kept", VolumeKind::Local, ephemeral),
    );
    assert_eq!(choose(&state, guest), Choice::Board(BoardId(0)));
    assert_eq!(
        verdict(&state, guest, BoardId(1)),
        Verdict::VolumeOn(BoardId(0))
    );
    state.boards[0]
        .iter_mut()
        .for_each(|board| board.tenure = Tenure(0));
    assert_eq!(
        choose(&state, guest),
        Choice::Nowhere,
        "silent loss is not a failover"
    );
}

#[test]
fn a_higher_priority_takes_the_place_of_the_fewest_of_the_lowest() {
    let mut state = boards(&[1_000, 1_000]);
    owned(&mut state, spec(400, 2), 0);
    owned(&mut state, spec(400, 1), 0);
    let lowest = owned(&mut state, spec(400, 1), 1);
    owned(&mut state, spec(300, 5), 1);
    let guest = add(&mut state, spec(650, 3));
    assert_eq!(
        choose(&state, guest),
        Choice::Displace(BoardId(1), lowest),
        "one instead of two"
    );
    let equal = add(&mut state, spec(500, 1));
    assert_eq!(
        choose(&state, equal),
        Choice::Nowhere,
        "nobody displaces an equal"
    );
    let huge = add(&mut state, spec(1_001, 9));
    assert_eq!(
        choose(&state, huge),
        Choice::Nowhere,
        "nor for what would not fit at all"
    );
}

#[test]
fn who_is_kept_apart_is_displaced_too() {
    let mut state = boards(&[1_000]);
    let group = |priority| kept_apart(1, spec(100, priority));
    let lower = owned(&mut state, group(1), 0);
    let guest = add(&mut state, group(2));
    assert_eq!(verdict(&state, guest, BoardId(0)), Verdict::Apart(lower));
    assert_eq!(choose(&state, guest), Choice::Displace(BoardId(0), lower));
    let least = add(&mut state, group(1));
    assert_eq!(choose(&state, least), Choice::Nowhere);
}

#[test]
fn a_guests_own_place_is_not_counted_against_it() {
    let mut state = boards(&[600, 100]);
    let guest = owned(&mut state, spec(500, 1), 0);
    assert_eq!(
        verdict(&state, guest, BoardId(0)),
        Verdict::Fits { left: 100 }
    );
    assert!(!fits_elsewhere(&state, guest, BoardId(0)));
    state.boards[1] = Some(board(500));
    assert!(fits_elsewhere(&state, guest, BoardId(0)));
}

#[test]
fn a_guest_that_has_not_used_its_replicated_volumes_fits_nowhere_else() {
    let mut state = boards(&[600, 600]);
    let guest = add(
        &mut state,
        with_volume("data", VolumeKind::Replicated, spec(100, 1)),
    );
    own(&mut state, guest, 0);
    assert!(!fits_elsewhere(&state, guest, BoardId(0)));
    let replica = |board| cluster_proto::state::types::Replica {
        board,
        incarnation: state.board(board).unwrap().incarnation,
        name: 1,
    };
    let in_sync = [BoardId(0), BoardId(1)].map(replica).into_iter().collect();
    state.guest_mut(guest).unwrap().replicas.in_sync = in_sync;
    assert!(fits_elsewhere(&state, guest, BoardId(0)));
}

#[test]
fn a_spare_board_is_missed_when_the_others_cannot_take_its_guests() {
    let mut state = boards(&[1_000, 1_000, 1_000]);
    for at in 0..3 {
        owned(&mut state, spec(300, 1), at);
        owned(&mut state, spec(200, 1), at);
    }
    assert_eq!(missing_spare(&state), None);
    let heavy = owned(&mut state, spec(400, 1), 1);
    // Without board 0 there are 100 and 500 left for its 300 and 200; without board 1, twice 500 for 900 in pieces of
    // 400, 300 and 200.
    assert_eq!(missing_spare(&state), None);
    owned(&mut state, spec(250, 1), 2);
    assert_eq!(missing_spare(&state), Some(BoardId(0)));
    assert_eq!(why(&state, heavy).unwrap().no_spare_for, Some(BoardId(0)));
}

proptest! {
    #[test]
    fn a_choice_is_one_that_the_verdicts_allow(
        memories in proptest::collection::vec(1u32..2_000, 1..8),
        guests in proptest::collection::vec((1u32..1_500, 0u8..4, 0u8..3, 0u8..8), 1..16),
    ) {
        let mut state = boards(&memories);
        let mut ids = Vec::new();
        for (memory, priority, apart, to) in guests {
            let guest = add(&mut state, kept_apart(apart, spec(memory, priority)));
            if matches!(verdict(&state, guest, BoardId(to)), Verdict::Fits { .. }) {
                own(&mut state, guest, to);
            }
            ids.push(guest);
        }
        for guest in ids {
            let fits = |at: usize| match verdict(&state, guest, BoardId(at as u8)) {
                Verdict::Fits { left } => Some(left),
                _ => None,
            };
            match choose(&state, guest) {
                Choice::Board(board) => prop_assert_eq!(fits(board.at()), (0..8).filter_map(fits).max()),
                Choice::Displace(board, victim) => {
                    prop_assert_eq!((0..8).find_map(fits), None, "nobody goes while there is room");
                    let (own, other) = (state.guest(guest).unwrap(), state.guest(victim).unwrap());
                    prop_assert!(other.settings.priority < own.settings.priority && other.owner == board);
                }
                Choice::Nowhere => prop_assert_eq!((0..8).find_map(fits), None),
            }
            prop_assert_eq!(state.epoch(guest) > Epoch(0), state.guest(guest).unwrap().phase != Phase::Unowned);
        }
    }
}
