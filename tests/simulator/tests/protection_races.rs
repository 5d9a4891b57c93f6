//! What races the fence of a protected guest's owner, and the deliberate faults that such races show.

use cluster_proto::node::Mutation;
use cluster_proto::replication::fault::{self, Fault};
use cluster_proto::state::types::{
    EventKind, Operation, Phase, Reason, Volume, VolumeKind, Wanted,
};
use cluster_proto::timing::Timing;
use simulator::campaign::heal;
use simulator::plan::leader;
use simulator::world::{InjectedBug, World};

use crate::protection::{
    GUEST, Held, Loss, SECOND, Who, backed, cluster, drain, guest, settle, strike, went_on,
};

/// Gives the guest a replicated volume that is in step on the second and third board.
fn replicate(world: &mut World) -> Held {
    let want = |wanted| Operation::Want {
        guest: GUEST,
        wanted,
    };
    let volume = Volume {
        size_mib: 1,
        ..test_kit::volume("data", VolumeKind::Replicated, 1)
    };
    settle(world, want(Wanted::Stopped))?;
    let state = world.machines[leader(world).expect("a leader")]
        .node
        .cluster_state();
    settle(world, test_kit::add_volume(state, GUEST, volume))?;
    settle(world, want(Wanted::Running))?;
    world.ask_for_set(1, GUEST, &[1, 2])
}

/// The owner hears nobody any more, and so is fenced in the end. Before, around or after that it asks to go on alone.
/// Each of the two has to come first in some runs.
fn race(prepare: impl Fn(&mut World), asks: impl Fn(&mut World, usize) -> Held) -> Held {
    let mut outcomes = [0; 2];
    for seed in 0..100 {
        let mut world = cluster(seed, 3, &prepare)?;
        replicate(&mut world)?;
        let (owner, _) = backed(&mut world)?;
        (0..3).for_each(|from| world.cut[from][owner] = true);
        world.run_to(world.now + seed * 12_000)?;
        asks(&mut world, owner)?;
        world.run_to(world.now + 2 * SECOND)?;
        heal(&mut world)?;
        assert_eq!(guest(&world).phase, Phase::Running, "seed {seed}");
        outcomes[usize::from(went_on(&world))] += 1;
    }
    assert!(outcomes.iter().all(|runs| *runs > 5), "{outcomes:?}");
    Ok(())
}

fn gives_up(world: &mut World, owner: usize) -> Held {
    world.give_standby_up(owner, GUEST, Reason::DestinationLost);
    Ok(())
}

fn shrinks(world: &mut World, owner: usize) -> Held {
    world.ask_for_set(owner, GUEST, &[owner])
}

#[test]
fn a_fence_races_a_backup_that_is_given_up() -> Held {
    race(|_| {}, gives_up)
}

#[test]
fn a_fence_races_a_set_that_shrinks() -> Held {
    race(|_| {}, shrinks)
}

#[test]
fn an_owner_without_a_lease_does_not_give_its_backup_up() -> Held {
    let mut tried = 0;
    for seed in 0..20 {
        let mut world = cluster(seed, 3, |_| {})?;
        let (owner, _) = backed(&mut world)?;
        (0..3).for_each(|from| world.cut[from][owner] = true);
        world.run_to(world.now + Timing::DEFAULT.lease().0 + 10_000)?;
        let gate = world.machines[owner].copies[0].and_then(|it| it.gate);
        if gate.is_some_and(|it| !it.is_given_up) {
            gives_up(&mut world, owner)?;
            world.run_to(world.now + 2 * SECOND)?;
            assert!(went_on(&world), "seed {seed}");
            tried += 1;
        }
    }
    assert!(tried > 5, "{tried} runs");
    Ok(())
}

/// Two boards are lost at once. The other guest, which is to stay apart, has nowhere to go but to the standby.
#[test]
fn the_first_of_two_fences_takes_no_backup_that_the_second_needs() -> Held {
    for seed in 0..20 {
        let mut world = cluster(seed, 5, |it| {
            it.packed.iter_mut().for_each(|package| package.guests = 2)
        })?;
        let (owner, kept) = backed(&mut world)?;
        let other = world.started[1].1;
        for board in (0..5).filter(|it| ![owner, kept, other].contains(it)) {
            settle(&mut world, drain(board, true))?;
        }
        world.crash(other);
        world.crash(owner);
        world.run_to(world.now + 2 * SECOND)?;
        let mut events = world.machines[kept].node.cluster_state().events.iter();
        assert!(
            events.any(|it| it.what == EventKind::Continued),
            "seed {seed}"
        );
    }
    Ok(())
}

#[track_caller]
fn demand(property: &str, prepare: impl Fn(&mut World)) {
    assert_eq!(
        race(prepare, gives_up).map_err(|it| it.property),
        Err(property)
    );
}

#[test]
fn output_before_its_checkpoint_is_safe_is_seen() {
    demand("output", |it| it.slip = Some(InjectedBug::OutputEarly));
}

#[test]
fn a_checkpoint_that_is_not_staged_is_seen() {
    demand("whole checkpoint", |it| {
        it.slip = Some(InjectedBug::NotStaged)
    });
}

#[test]
fn a_start_before_the_last_checkpoint_is_applied_is_seen() {
    let seen = (0..20).find_map(|seed| {
        let mut world = cluster(seed, 3, |it| it.slip = Some(InjectedBug::StartsUnapplied)).ok()?;
        let boards = backed(&mut world).ok()?;
        strike(&mut world, boards, (Who::Owner, Loss::Dies)).err()
    });
    assert_eq!(seen.map(|it| it.property), Some("output"));
}

#[test]
fn a_backup_that_is_ready_too_soon_is_seen() {
    demand("whole checkpoint", |it| {
        it.cast.mutation = Some(Mutation::BackedAtOnce)
    });
}

#[test]
fn output_before_the_backup_is_agreed_to_be_gone_is_seen() {
    demand("output", |it| {
        it.cast.mutation = Some(Mutation::UnbackedAtOnce)
    });
}

#[test]
fn a_backup_that_is_out_of_step_is_seen() {
    let fault = Fault(Some(fault::Mutation::BackupOutOfStep));
    let result = race(|it| it.cluster_state_fault = fault, shrinks);
    assert_eq!(result.map_err(|it| it.property), Err("one moment"));
}
