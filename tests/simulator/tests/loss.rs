//! A cable that loses some of what a board sends, to everybody at once: nobody takes the board for dead, and no guest
//! is started anew.

use cluster_proto::state::types::Operation;
use simulator::dice::Dice;
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::steps::three_boards;
use simulator::world::World;

/// Between two heartbeats, microseconds.
const HEARTBEAT: u64 = cluster_proto::limits::HEARTBEAT.0;
/// After so long without an answer a word is sent again, microseconds.
const APPEND_RETRY: u64 = cluster_proto::limits::APPEND_RETRY.0;
/// When all guests run, microseconds.
const SETTLED: u64 = 5_000_000;
/// For how long frames are lost, microseconds: an hour.
const LOSES: u64 = 3_600_000_000;

/// The term, and the epoch of each guest.
fn history(world: &World) -> (u64, Vec<u64>) {
    let node = &world.machines[leader(world).expect("a leader")].node;
    let epochs = node.cluster_state().guests().map(|(_, epoch, _)| epoch.0);
    (node.term().0, epochs.collect())
}

/// Each board's cable is dead for one heartbeat in so many, by chance.
fn loses(one_in: u64, seed: u64) -> Result<(), Violation> {
    let (mut world, _) = three_boards(seed, None)?;
    world.run_to(SETTLED)?;
    let before = history(&world);
    let mut dice = Dice::new(seed);
    while world.now < SETTLED + LOSES {
        for cut in &mut world.cut[..3] {
            let lost = dice.below(one_in) == 0;
            cut.fill(lost);
        }
        world.run_to(world.now + HEARTBEAT)?;
    }
    assert_eq!(history(&world), before, "one in {one_in}, seed {seed}");
    Ok(())
}

/// Whether some disk takes longer for what it writes now than a word takes to be sent again.
fn disk_is_slow(world: &World) -> bool {
    let mut writing = world.machines.iter().flat_map(|it| &it.writing);
    writing.any(|record| record.at - record.since > APPEND_RETRY)
}

/// Of three voters one is off, one word of the leader to the other is lost, and the leader has more to say every 20 ms.
/// Whether that was all that held it up.
fn loses_one_word(seed: u64) -> Result<bool, Violation> {
    let (mut world, leads) = three_boards(seed, None)?;
    let (off, other) = ((leads + 1) % 3, (leads + 2) % 3);
    world.crash(off);
    world.run_to(SETTLED)?;
    let order = |world: &mut World| world.order(leads, Operation::DisarmAll { on: false });
    world.cut[leads][other] = true;
    order(&mut world)?;
    let lost = world.machines[leads].node.log_end().1;
    // A journal is written first.
    world.run_to(world.now + 5_000)?;
    world.cut[leads][other] = false;
    let end = world.now + 100_000;
    while world.machines[leads].node.commit() < lost {
        if disk_is_slow(&world) {
            return Ok(false);
        }
        assert!(world.now < end, "seed {seed}: not agreed");
        order(&mut world)?;
        world.run_to(world.now + 20_000)?;
    }
    Ok(true)
}

#[test]
fn a_lost_entry_is_sent_again_however_much_follows_it() {
    let mut runs = 0;
    for seed in 1..=40 {
        let run = loses_one_word(seed);
        assert!(run.is_ok(), "seed {seed}: {run:?}");
        runs += u32::from(run == Ok(true));
    }
    assert!(runs >= 30, "{runs} runs");
}

#[test]
fn one_lost_heartbeat_in_twenty_costs_nobody_anything_in_an_hour() {
    for seed in 1..=3 {
        let lost = loses(20, seed);
        assert!(lost.is_ok(), "{lost:?}");
    }
}
