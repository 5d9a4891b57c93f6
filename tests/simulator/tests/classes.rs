//! How guests leave a drained board where others are of another class, as in an upgrade to an image that does not read
//! what older ones send.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::{BUTTON_REPEAT, SHUTDOWN_GRACE_S};
use cluster_proto::state::types::{Guest, Operation, Origin, Phase};
use simulator::campaign::design;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::World;

/// The longest that a guest takes to run elsewhere, in microseconds.
const BOUND: u64 = 2_000_000;

fn guest(world: &World, id: GuestId) -> Option<&Guest> {
    world.machines[leader(world)?]
        .node
        .cluster_state()
        .guest(id)
}

fn is_asked_to_shut_down(world: &World, id: GuestId) -> bool {
    leader(world).is_some_and(|it| {
        world.machines[it]
            .node
            .cluster_state()
            .shutdown(id)
            .is_some()
    })
}

#[test]
fn a_guest_is_stopped_only_for_a_board_that_cannot_take_it_while_it_runs() -> Result<(), Violation>
{
    let (mut moved, mut started) = (0, 0);
    for seed in 1..=20 {
        let (mut cast, _) = design(seed);
        (cast.boards, cast.witness, cast.seatless) = (3, false, false);
        // The two guests stay apart, so that one board is left for the one that has to go.
        (cast.disks, cast.drift_ppm, cast.guests, cast.mixed) = (0, 200, 2, true);
        let mut world = World::new(cast, seed);
        (0..3).for_each(|board| world.boot(board));
        world.run_to(3_000_000)?;

        let id = GuestId(seed as u16 % 2);
        let drained = guest(&world, id).expect("it was placed").owner;
        let (board, on, downtime) = (drained, true, None);
        let drain = Operation::Drain {
            board,
            on,
            downtime,
        };
        world.order(leader(&world).expect("there is one"), drain)?;
        world.run_to(world.now + BOUND)?;
        // A guest that misses the press of its button keeps running until a later one.
        let plug_at = world.now + u64::from(SHUTDOWN_GRACE_S) * 1_000_000;
        while is_asked_to_shut_down(&world, id) && world.now < plug_at {
            world.run_to(world.now + BUTTON_REPEAT.0)?;
        }
        let guest = guest(&world, id).expect("nobody deletes it");
        assert!(
            guest.phase == Phase::Running && guest.owner != drained,
            "seed {seed}: {guest:?}"
        );
        let class = |board: BoardId| world.cast.class(board.at());
        let live = class(drained)
            .incompatibility(&class(guest.owner))
            .is_none();
        assert_eq!(
            live,
            matches!(guest.origin, Origin::Arrived { .. }),
            "seed {seed}"
        );
        *if live { &mut moved } else { &mut started } += 1;
    }
    assert!(moved > 0 && started > 0, "{moved} moved, {started} started");
    Ok(())
}
