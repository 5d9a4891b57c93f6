//! A board's voter slot changes hands when it comes back with another memory. That is nobody else's affair.

use std::cell::Cell;

use simulator::campaign::design;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::steps;
use simulator::world::World;

/// Voters: without the leader and the one that is back, a majority is left.
const VOTERS: u8 = 5;
/// When they have a leader and guests, microseconds.
const SETTLED: u64 = 5_000_000;
/// How long one of them is away, and how long what follows is watched.
const AWAY: u64 = 1_000_000;
const WATCHED: u64 = 3_000_000;

/// Five voters, of which one has just come back, and the leader.
fn scene(seed: u64) -> Result<(World, usize, usize), Violation> {
    let (mut cast, _) = design(seed);
    (cast.boards, cast.witness, cast.seatless) = (VOTERS, false, false);
    (cast.disks, cast.drift_ppm, cast.guests) = (0, 200, 4);
    let mut world = World::new(cast, seed);
    (0..VOTERS.into()).for_each(|board| world.boot(board));
    world.run_to(SETTLED)?;
    let leads = leader(&world).expect("a leader");
    let back = (leads + 1) % usize::from(VOTERS);
    world.crash(back);
    world.run_to(world.now + AWAY)?;
    world.boot(back);
    Ok((world, leads, back))
}

/// After how many events the voter slot is one step further: emptied, agreed, given, agreed.
fn steps(seed: u64) -> Vec<usize> {
    let (mut world, leads, back) = scene(seed).expect("nothing has gone wrong");
    let mut steps = vec![0];
    let mut stage = None;
    for event in 1.. {
        world.next_event().expect("nothing has gone wrong");
        let (node, newcomer) = (&world.machines[leads].node, &world.machines[back].node);
        let next = Some((*node.config(), node.cluster_state().membership));
        if next != stage {
            (stage, _) = (next, steps.push(event));
        }
        let board = newcomer.board();
        if newcomer
            .cluster_state()
            .membership
            .votes(board, newcomer.storage_id())
        {
            return steps;
        }
    }
    unreachable!("events do not end")
}

#[test]
fn the_death_of_a_leader_while_a_seat_changes_hands_freezes_nobody() {
    let looked_at = Cell::new(0);
    steps::everywhere(1..20, &["the leader dies"], steps, |seed, place, _| {
        let (mut world, leads, back) = scene(seed)?;
        (0..place).try_for_each(|_| world.next_event())?;
        let others = (0..usize::from(VOTERS)).filter(|at| ![leads, back].contains(at));
        let others: Vec<_> = others.collect();
        let proposed = world.machines[leads].node.config();
        if others
            .iter()
            .any(|&at| world.machines[at].node.config() != proposed)
        {
            // The new configuration may reach some and not others, who cannot count on it before the next leader sends
            // it to them.
            return Ok(());
        }
        world.crash(leads);
        let freezes = |world: &World| {
            let freezes = others
                .iter()
                .map(|&at| world.machines[at].node.counters().freezes);
            freezes.sum::<u64>()
        };
        let before = freezes(&world);
        world.run_to(world.now + WATCHED)?;
        assert_eq!(freezes(&world), before, "seed {seed}, event {place}");
        looked_at.set(looked_at.get() + 1);
        Ok(())
    });
    assert!(looked_at.get() > 80, "{} deaths", looked_at.get());
}
