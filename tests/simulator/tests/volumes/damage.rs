//! Replicated volumes on disks that rot, lose writes, cannot be read, go back in time or change boards: the guest gets
//! the bytes that it wrote or an error, and each deliberate fault against that is seen.

use cluster_proto::replication::fault::Mutation;
use simulator::dice::Dice;
use simulator::volumes::damage::Decay;
use simulator::volumes::scenes::{design, reform_after_rollback};
use simulator::volumes::{Plan, Strike, Strikes, run, run_plan};

use crate::sample::{campaign, seed};

/// Seeds for each scene in a usual run, and in the whole campaign.
const SEEDS: (u64, u64) = (8, 300);
/// Seeds after which a fault that was not seen counts as missed.
const FAULT_SEEDS: u64 = 300;
/// Microseconds in which the guest writes a good deal, and in which a resync ends.
const BUSY: u64 = 600_000;
/// Microseconds without a write after which the last barrier has ended.
const QUIET: u64 = 6_500_000;

type Scene = fn(&mut Dice, usize) -> Strikes;

fn plan(seed: u64, scene: Scene) -> Plan {
    let mut dice = Dice::new(seed);
    let copies = 2 + dice.pick(2);
    Plan {
        copies: copies as u8,
        idle_ratio: [4, 16][dice.pick(2)],
        strikes: scene(&mut dice, copies),
    }
}

fn holds(scene: Scene) {
    let first = seed();
    for seed in first..first + campaign(SEEDS.0, SEEDS.1) {
        let failure = run_plan(seed, plan(seed, scene)).1;
        assert!(failure.is_none(), "{failure:#?}");
    }
}

fn is_seen(mutation: Mutation, scene: Scene) {
    let seen = (1..FAULT_SEEDS).find_map(|seed| {
        let plan = plan(seed, scene);
        let violation = run(seed, &plan, Some(mutation)).1.err()?;
        (violation.property != "wholeness").then(|| {
            let faultless = run(seed, &plan, None).1;
            assert!(faultless.is_ok(), "without the fault: {faultless:?}");
            (seed, violation)
        })
    });
    println!("{mutation:?}: {seen:?}");
    assert!(seen.is_some(), "{mutation:?} was not seen");
}

fn any_decay(dice: &mut Dice) -> Decay {
    [Decay::Rot, Decay::LostWrites, Decay::Unreadable][dice.pick(3)]
}

/// The guest writes, and then rests until everything is durable. The next strike comes after `QUIET`.
fn work_and_rest() -> Strikes {
    vec![(1, Strike::Idle(false)), (BUSY, Strike::Idle(true))]
}

fn boot_all(copies: usize) -> impl Iterator<Item = (u64, Strike)> {
    (0..copies).map(|at| (1, Strike::Boot(at)))
}

/// The strikes, after the guest has written blocks whose versions all have the same checksum.
fn colliding(strikes: Strikes) -> Strikes {
    let start = [(1, Strike::Collide), (BUSY / 4, Strike::Idle(false))];
    start.into_iter().chain(strikes).collect()
}

/// One disk is damaged, and all boards lose their power, at rest or under load.
fn damage_and_outage(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = work_and_rest();
    strikes.extend([
        (QUIET, Strike::Damage(dice.pick(copies), any_decay(dice), 3)),
        (1, Strike::ExpectRepair),
        (1, Strike::Idle(dice.below(2) == 0)),
        (dice.below(BUSY), Strike::Outage),
        (1, Strike::Idle(false)),
    ]);
    strikes.extend(boot_all(copies));
    strikes.push((BUSY, Strike::Kill(dice.pick(copies))));
    strikes
}

/// The same while the guest rests, so that the copies can prove their versions.
fn damage_and_outage_at_rest(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = work_and_rest();
    strikes.extend([
        (BUSY, Strike::Snapshot),
        (QUIET, Strike::Damage(dice.pick(copies), any_decay(dice), 3)),
        (1, Strike::ExpectRepair),
        (1, Strike::Outage),
    ]);
    strikes.extend(boot_all(copies));
    strikes.push((QUIET, Strike::Idle(false)));
    strikes
}

/// The only copy is damaged. The others are made from it, and take over.
fn damage_of_the_only_copy(dice: &mut Dice, copies: usize) -> Strikes {
    let only = dice.pick(copies);
    let others = || (0..copies).filter(move |at| *at != only);
    let mut strikes = work_and_rest();
    strikes.extend(others().map(|at| (1, Strike::Replace(at))));
    strikes.extend(work_and_rest());
    strikes.push((QUIET, Strike::Damage(only, any_decay(dice), 2)));
    strikes.push((1, Strike::Idle(false)));
    strikes.extend(others().map(|at| (BUSY / 4, Strike::Boot(at))));
    strikes.push((2 * BUSY, Strike::Kill(only)));
    strikes.push((BUSY, Strike::Boot(only)));
    strikes
}

/// A board goes on alone and loses its power under load.
fn outage_of_the_only_copy(dice: &mut Dice, copies: usize) -> Strikes {
    let only = dice.pick(copies);
    let others = (0..copies).filter(|at| *at != only);
    let mut strikes: Strikes = others.map(|at| (1, Strike::Kill(at))).collect();
    strikes.push((BUSY + dice.below(BUSY), Strike::Outage));
    strikes.extend(boot_all(copies));
    strikes
}

/// Any disk is damaged at any time, among everything else that may happen.
fn damage_among_anything(dice: &mut Dice, copies: usize) -> Strikes {
    let mut plans = std::iter::repeat_with(|| design(dice.roll()));
    let plan = plans.find(|it| usize::from(it.copies) == copies);
    let mut strikes = plan.expect("there is no end of them").strikes;
    for _ in 0..3 {
        let damage = Strike::Damage(dice.pick(copies), any_decay(dice), 4);
        strikes.insert(dice.pick(strikes.len() + 1), (dice.below(BUSY), damage));
    }
    strikes
}

/// A disk goes back to an earlier state when its board restarts. The others run on, and are lost afterwards.
fn one_board_goes_back(dice: &mut Dice, copies: usize) -> Strikes {
    let old = dice.pick(copies);
    let mut strikes = vec![(BUSY, Strike::KeepNothing(old))];
    strikes.extend(work_and_rest());
    strikes.extend([
        (QUIET, Strike::Kill(old)),
        (1, Strike::Idle(false)),
        (dice.below(BUSY), Strike::Boot(old)),
        (3 * BUSY, Strike::Kill((old + 1) % copies)),
    ]);
    strikes
}

/// A disk keeps nothing, all boards lose their power, and all come back together.
fn outage_of_a_disk_that_kept_nothing(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = work_and_rest();
    strikes.push((QUIET, Strike::KeepNothing(dice.pick(copies))));
    strikes.extend(work_and_rest());
    strikes.extend([(QUIET, Strike::Outage), (1, Strike::Idle(false))]);
    strikes.extend(boot_all(copies));
    strikes
}

/// The same within one barrier. The disk lacks a few writes, or only a snapshot.
fn outage_of_a_disk_that_lacks_a_moment(dice: &mut Dice, copies: usize) -> Strikes {
    let is_idle = dice.below(3) == 0;
    let mut strikes = vec![
        (BUSY / 8, Strike::Idle(is_idle)),
        // This makes all writes durable.
        (BUSY / 8, Strike::Snapshot),
        (BUSY / 8, Strike::KeepNothing(dice.pick(copies))),
    ];
    strikes.extend(is_idle.then_some((1, Strike::Snapshot)));
    strikes.push((dice.below(BUSY / 4), Strike::Outage));
    strikes.extend(boot_all(copies));
    strikes.extend((dice.below(3) == 0).then_some((1, Strike::Reform)));
    strikes
}

/// The only current copy is damaged, and the others return with older data.
fn damage_beside_old_copies(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes: Strikes = (1..copies).map(|at| (1, Strike::Kill(at))).collect();
    strikes.push((2 * BUSY, Strike::Idle(true)));
    strikes.push((QUIET, Strike::Damage(0, any_decay(dice), 2)));
    strikes
}

/// A disk is copied while all boards are off, and put back after a later outage. Its board is the first to return.
fn cold_standby_put_back(dice: &mut Dice, copies: usize) -> Strikes {
    let old = dice.pick(copies);
    let mut strikes = vec![(BUSY, Strike::Outage), (1, Strike::TakeImage(old))];
    strikes.extend(boot_all(copies));
    strikes.push((BUSY, Strike::Idle(false)));
    strikes.extend(work_and_rest());
    strikes.extend([
        (QUIET, Strike::Outage),
        (1, Strike::PutBack(old)),
        (1, Strike::Idle(false)),
        (1, Strike::Boot(old)),
        (3 * BUSY, Strike::Idle(false)),
    ]);
    strikes
}

/// Two disks change boards while one is behind, perhaps with a reform, and change back later.
fn swapped_disks(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = vec![
        (BUSY, Strike::Kill(dice.pick(2))),
        (BUSY, Strike::Outage),
        (1, Strike::Swap(0, 1)),
    ];
    let reform = (dice.below(2) == 0).then_some((1, Strike::Reform));
    strikes.extend(boot_all(copies).chain(reform));
    // A reform may accept the disks where they are. To change them back before both are in sync would need an operator.
    strikes.push((QUIET, Strike::Swap(0, 1)));
    strikes.extend(boot_all(copies).chain(reform));
    strikes
}

/// The disk of a dropped member comes back in the board of one that stayed.
fn stale_disk_in_a_members_board(dice: &mut Dice, copies: usize) -> Strikes {
    if copies == 2 {
        return swapped_disks(dice, copies);
    }
    let mut strikes = vec![
        (BUSY, Strike::Kill(1)),
        (BUSY, Strike::Outage),
        (1, Strike::Swap(0, 1)),
    ];
    strikes.extend(boot_all(copies));
    strikes.extend((dice.below(2) == 0).then_some((1, Strike::Reform)));
    strikes
}

/// A damaged follower restarts, so that the final check comes just as it joins the set again.
fn damage_of_a_returning_copy(_: &mut Dice, _: usize) -> Strikes {
    vec![
        (BUSY / 8, Strike::Idle(true)),
        (BUSY / 8, Strike::Damage(1, Decay::Rot, 1)),
        (1, Strike::ExpectRepair),
        (1, Strike::Kill(1)),
    ]
}

/// A copy is made from a damaged one, so it has lost blocks. After an outage it meets a third with older data there.
fn lost_blocks_beside_an_old_copy(dice: &mut Dice, copies: usize) -> Strikes {
    let mut strikes = damage_beside_old_copies(dice, copies);
    strikes.extend([(1, Strike::Boot(1)), (QUIET, Strike::Outage)]);
    strikes.extend(boot_all(copies).skip(1));
    strikes.push((QUIET, Strike::Boot(0)));
    strikes
}

/// The owner's copy rots under the guest. A pool loses each rotten block that is then written in part.
fn damage_of_the_owner_under_load(dice: &mut Dice, _: usize) -> Strikes {
    vec![
        (BUSY / 16, Strike::Damage(0, Decay::Rot, 1)),
        (dice.below(3_000), Strike::ExpectRepair),
    ]
}

#[test]
fn a_check_under_load_keeps_the_good_copy_of_a_lost_block() {
    holds(damage_of_the_owner_under_load);
}

#[test]
fn an_old_version_with_the_same_checksum_repairs_nothing() {
    let scene: Scene = |dice, copies| colliding(damage_beside_old_copies(dice, copies));
    holds(scene);
    is_seen(Mutation::RepairFromAnyCopy, scene);
    is_seen(Mutation::LostBlockKept, scene);
}

#[test]
fn colliding_versions_never_reach_the_guest_whatever_else_happens() {
    holds(|dice, copies| colliding(damage_among_anything(dice, copies)));
}

#[test]
fn colliding_versions_are_repaired_from_a_copy_in_sync() {
    holds(|dice, copies| colliding(damage_and_outage_at_rest(dice, copies)));
    holds(|dice, copies| colliding(damage_of_the_owner_under_load(dice, copies)));
}

#[test]
fn a_check_covers_a_copy_that_has_just_joined() {
    const SEED: u64 = 436_882_278;
    let failure = run_plan(SEED, plan(SEED, damage_and_outage)).1;
    assert!(failure.is_none(), "{failure:#?}");
    holds(damage_of_a_returning_copy);
    is_seen(Mutation::CheckSkipsJoiningCopy, damage_of_a_returning_copy);
}

#[test]
fn an_old_copy_does_not_replace_a_lost_block() {
    holds(lost_blocks_beside_an_old_copy);
    is_seen(Mutation::RepairFromAnyCopy, lost_blocks_beside_an_old_copy);
}

#[test]
fn damage_is_repaired_after_an_outage() {
    holds(damage_and_outage);
}

#[test]
fn a_damaged_block_that_is_partly_written_without_its_good_copy_stays_an_error() {
    const SEED: u64 = 20_007;
    let failure = run_plan(SEED, plan(SEED, damage_and_outage)).1;
    assert!(failure.is_none(), "{failure:#?}");
}

/// In this seed's plan the guest overwrites unreadable blocks of its board's pool, and all boards lose their power.
const OVERWRITTEN_DAMAGE: u64 = 951_705_806;

fn overwritten_damage() -> Plan {
    plan(OVERWRITTEN_DAMAGE, damage_and_outage)
}

#[test]
fn an_unflushed_version_of_a_damaged_block_is_kept_when_its_copy_returns_late() {
    let mut plan = overwritten_damage();
    let boot = plan
        .strikes
        .iter()
        .position(|it| matches!(it.1, Strike::Boot(1)));
    plan.strikes.truncate(boot.expect("all boards boot"));
    plan.strikes.push((15_000_000, Strike::Boot(1)));
    let failure = run_plan(964, plan).1;
    assert!(failure.is_none(), "{failure:#?}");
}

#[test]
fn a_checkpoint_does_not_undo_a_repair_on_a_pool_with_little_space() {
    // The damaged copy is the owner's, and then a follower's.
    for seed in [70, 134] {
        let failure = run_plan(seed, overwritten_damage()).1;
        assert!(failure.is_none(), "{failure:#?}");
    }
}

#[test]
fn damage_of_the_only_copy_is_an_error_on_every_later_copy() {
    holds(damage_of_the_only_copy);
}

#[test]
fn an_outage_of_the_only_copy_causes_neither_errors_nor_a_rollback() {
    holds(outage_of_the_only_copy);
}

#[test]
fn damage_never_reaches_the_guest_whatever_else_happens() {
    holds(damage_among_anything);
}

#[test]
fn a_disk_that_has_gone_back_is_resynced() {
    holds(one_board_goes_back);
}

#[test]
fn no_guest_starts_on_a_disk_that_is_behind_another() {
    holds(outage_of_a_disk_that_kept_nothing);
}

#[test]
fn no_guest_starts_on_a_disk_that_is_behind_the_cluster_state() {
    holds(cold_standby_put_back);
}

#[test]
fn disks_that_change_boards_lose_nothing() {
    holds(swapped_disks);
}

#[test]
fn a_stale_disk_in_a_members_board_repairs_nothing() {
    holds(stale_disk_in_a_members_board);
}

#[test]
fn a_bad_block_that_is_passed_on_is_seen() {
    for mutation in [
        Mutation::UnreadableIsSent,
        Mutation::LostBlockUntold,
        Mutation::ResyncUnverified,
        Mutation::LoneCopyTrusted,
    ] {
        is_seen(mutation, damage_of_the_only_copy);
    }
}

#[test]
fn a_start_on_an_old_disk_is_seen() {
    is_seen(
        Mutation::OwnBarrierIgnored,
        outage_of_a_disk_that_kept_nothing,
    );
    is_seen(Mutation::StaleMarkCounts, cold_standby_put_back);
}

#[test]
fn the_member_that_has_come_furthest_wins() {
    holds(outage_of_a_disk_that_lacks_a_moment);
    is_seen(
        Mutation::LaterWritesIgnored,
        outage_of_a_disk_that_lacks_a_moment,
    );
}

#[test]
fn an_old_copy_repairs_only_what_has_not_changed() {
    holds(damage_beside_old_copies);
    is_seen(Mutation::RepairUnverified, damage_beside_old_copies);
}

#[test]
fn a_reform_does_not_undo_a_rollback() {
    holds(|dice, _| reform_after_rollback(dice));
}
