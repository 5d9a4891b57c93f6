//! The cluster's key is changed while it runs: boards are packed anew one after another, guests run on, and in the end
//! the former key opens nothing.

use simulator::campaign::{design, until_healthy};
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::World;

/// A cluster is whole again within so many microseconds of a board's return.
const WITHIN: u64 = 15_000_000;

fn keep_former(world: &World) -> usize {
    let machines = world.machines.iter();
    machines.filter(|it| it.node.keeps_former_key()).count()
}

fn changed(seed: u64) -> Result<(), Violation> {
    let (mut cast, _) = design(seed);
    (cast.boards, cast.witness, cast.seatless) = (4, seed.is_multiple_of(2), false);
    (cast.disks, cast.guests) = (if cast.witness { 0b1000 } else { 0 }, 3);
    let mut world = World::new(cast, seed);
    if seed.is_multiple_of(3) {
        world.no_multicast = [[true; _]; _];
    }
    (0..4).for_each(|board| world.boot(board));
    until_healthy(&mut world, WITHIN)?;
    let era = world.machines[0].node.era();
    for key in 1..=2 {
        for board in 0..4 {
            world.packed[board].key = key;
            world.crash(board);
            world.boot(board);
            until_healthy(&mut world, WITHIN)?;
            let kept = if board < 3 { board + 1 } else { 0 };
            assert_eq!(keep_former(&world), kept, "seed {seed}, board {board}");
        }
    }
    let leader = leader(&world).expect("a whole cluster has a leader");
    assert_eq!(
        world.machines[leader].node.era(),
        era,
        "it never began anew"
    );
    // One that was forgotten two keys ago stays outside.
    world.packed[3].key = 0;
    world.crash(3);
    world.boot(3);
    world.run_to(world.now + 3_000_000)?;
    assert_eq!(world.machines[3].node.leader(), None, "seed {seed}");
    Ok(())
}

#[test]
fn boards_are_packed_anew_with_another_key_one_after_another() {
    for seed in 1..=12 {
        assert_eq!(changed(seed), Ok(()), "seed {seed}");
    }
}
