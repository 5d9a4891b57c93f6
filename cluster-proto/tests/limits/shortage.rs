//! Clusters in which more guests wait for a board than the leader considers in one poll.

use super::*;

const SURVIVORS: usize = 12;
const GUESTS_PER_BOARD: usize = 14;
/// A board has memory for [`GUESTS_PER_BOARD`] such guests, and for a small one beside them.
const GUEST_MIB: u32 = 280;

fn running(state: &FullState) -> Vec<GuestId> {
    let guests = state
        .guests()
        .filter(|it| it.2.phase == Phase::Running && !state.awaits_board(it.0));
    guests.map(|it| it.0).collect()
}

fn is_running(rack: &Rack, guest: GuestId) -> bool {
    running(rack.state()).contains(&guest)
}

fn run_until_full(rack: &mut Rack, further_guests: usize) {
    let expected = rack.machines.len() * GUESTS_PER_BOARD + further_guests;
    rack.run_until(|state| running(state).len() == expected);
}

#[test]
fn a_long_queue_of_waiting_guests_keeps_its_order() {
    let mut rack = Rack::new(&[POOL; BOARDS]);
    let count = BOARDS * GUESTS_PER_BOARD;
    for number in 0..count {
        rack.submit(create(guest(number, GUEST_MIB, 100))).unwrap();
    }
    run_until_full(&mut rack, 0);
    let mut lost = rack.machines.split_off(SURVIVORS);
    run_until_full(&mut rack, 0);
    let guests = rack.state().guests().map(|it| it.0);
    let queue = Vec::from_iter(guests.filter(|it| rack.state().needs_board(*it)));
    assert_eq!(queue.len(), 56);

    // The last in the queue does not have to wait for the leader's periodic polls.
    rack.submit(create(guest(count, 16, 0))).unwrap();
    let created_at = rack.now;
    run_until_full(&mut rack, 1);
    assert!(rack.now.since(created_at) < HEARTBEAT);

    // Each command starts a pass, during which the stopped guest's memory becomes free.
    let (front, rest) = queue.split_at(8);
    for (first, guest) in front.iter().zip(running(rack.state())) {
        let wanted = Wanted::Stopped;
        rack.submit(Operation::Want { guest, wanted }).unwrap();
        run_until_full(&mut rack, 1);
        assert!(is_running(&rack, *first), "{first:?} was overtaken");
    }

    rack.bring_back(lost.remove(0));
    run_until_full(&mut rack, 1);
    assert!(
        rest[..GUESTS_PER_BOARD]
            .iter()
            .all(|it| is_running(&rack, *it))
    );
}

#[test]
fn no_guest_is_preempted_for_room_that_an_earlier_one_will_take() {
    let mut rack = Rack::new(&[POOL; 3]);
    let (victim, first) = (GuestId(3), GuestId(4));
    // As count, MiB and priority: a guest that fills each board, the victim, the first in the queue, guests that never
    // fit, and one that fits only on an empty board.
    let kinds = [
        (3, 3_900, 200),
        (1, 100, 0),
        (1, 3_900, 150),
        (100, 5_000, 100),
        (1, 4_050, 50),
    ];
    let guests = kinds.iter().flat_map(|it| std::iter::repeat_n(it, it.0));
    for (number, &(_, memory_mib, priority)) in guests.enumerate() {
        rack.submit(create(guest(number, memory_mib, priority)))
            .unwrap();
    }
    let board = rack.state().guest(victim).unwrap().owner;
    let epoch = rack.state().epoch(victim);

    let guest = rack.state().owned_by(board).next().unwrap().0;
    let wanted = Wanted::Stopped;
    rack.submit(Operation::Want { guest, wanted }).unwrap();
    rack.run_until(|state| running(state).contains(&first));
    assert!(is_running(&rack, victim));
    assert_eq!(rack.state().epoch(victim), epoch);
}
