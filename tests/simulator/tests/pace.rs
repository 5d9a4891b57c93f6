//! How patient a cluster is follows its boards' packages, and at no moment is a lease longer than what voters promise.

use cluster_proto::node::Mutation;
use cluster_proto::timing::{LEASE_MS_MAX, Timing};
use simulator::campaign::{design, until_healthy};
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::world::World;

/// A cluster of the longest lease is whole after as many of them as one of the shortest.
const WHOLE: u64 = 200_000_000;

/// The leader sees that all are packed alike, and what follows is agreed, within so many microseconds.
const SETTLED: u64 = 10_000_000;

/// Three boards, which are packed anew one after another for a lease of so many milliseconds each time; what the lease
/// is then.
fn packed_again(seed: u64, leases: &[u16]) -> Result<Vec<u16>, Violation> {
    let (mut cast, _) = design(seed);
    (cast.boards, cast.witness, cast.seatless) = (3, seed.is_multiple_of(3), false);
    (cast.disks, cast.guests) = (if cast.witness { 0b100 } else { 0 }, 2);
    let mut world = World::new(cast, seed);
    (0..3).for_each(|board| world.boot(board));
    until_healthy(&mut world, WHOLE)?;
    let mut had = Vec::new();
    for (edition, lease_ms) in (2..).zip(leases) {
        for board in 0..3 {
            let package = &mut world.packed[board];
            package.edition = edition;
            package.pace = Timing::new(*lease_ms).expect("a pace");
            world.crash(board);
            world.boot(board);
            until_healthy(&mut world, WHOLE)?;
        }
        world.run_to(world.now + SETTLED)?;
        let leader = leader(&world).expect("a whole cluster has a leader");
        let settings = &world.machines[leader].node.cluster_state().settings;
        assert_eq!(settings.lease_ms, settings.promise_ms, "seed {seed}");
        had.push(settings.lease_ms);
    }
    Ok(had)
}

/// Two boards of the shortest leases put out the third, whose lease was to be as long as its own package says.
#[test]
fn a_lease_that_nobody_promised_is_seen() {
    let run = |seed, mutation| {
        let (mut cast, _) = design(seed);
        (cast.boards, cast.witness, cast.seatless) = (3, false, false);
        (cast.disks, cast.guests, cast.mutation) = (0, 2, mutation);
        let mut world = World::new(cast, seed);
        let package = &mut world.packed[0];
        package.edition = 2;
        package.pace = Timing::new(LEASE_MS_MAX).expect("a pace");
        (0..3).for_each(|board| world.boot(board));
        until_healthy(&mut world, WHOLE)?;
        let owner = (0..3).find(|at| world.machines[*at].copies[0].is_some());
        let owner = owner.expect("a whole cluster runs its guests");
        for other in 0..3 {
            (world.cut[owner][other], world.cut[other][owner]) = (true, true);
        }
        world.run_to(world.now + 20_000_000)
    };
    for seed in 1..=10 {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
    let mutation = Some(Mutation::PaceUnpromised);
    let seen = (1..=10).filter(|seed| run(*seed, mutation).is_err());
    assert!(seen.count() > 0, "it was not seen");
}

/// A patient voter holds a fence back for longer than the cluster's leases last: what stands in the log behind that
/// fence does not end its own.
#[test]
fn a_patient_voter_keeps_its_lease_while_it_holds_a_fence_back() {
    for seed in 1..=120 {
        let (mut cast, _) = design(seed);
        (cast.boards, cast.witness, cast.seatless) = (3, false, false);
        (cast.disks, cast.guests) = (0, 2);
        let mut world = World::new(cast, seed);
        (0..3).for_each(|board| world.boot(board));
        until_healthy(&mut world, WHOLE).expect("three boards found a cluster");
        let package = &mut world.packed[0];
        package.edition = 2;
        package.pace = Timing::new(2_000).expect("a pace");
        for board in [0, 1] {
            world.crash(board);
            world.boot(board);
            if board == 0 {
                until_healthy(&mut world, WHOLE).expect("it comes back");
            }
        }
        let end = world.now + 4_000_000;
        while world.now < end {
            world.run_to(world.now + 10_000).expect("nothing is unsafe");
            let patient = &world.machines[0];
            let holds = patient.node.lease().holds(patient.clock.local(world.now));
            assert!(holds, "seed {seed}: no lease at {} us", world.now);
        }
    }
}

#[test]
fn the_lease_is_what_all_packages_say() {
    let leases = [1_000, LEASE_MS_MAX, 250];
    for seed in 1..=12 {
        assert_eq!(
            packed_again(seed, &leases),
            Ok(leases.to_vec()),
            "seed {seed}"
        );
    }
}
