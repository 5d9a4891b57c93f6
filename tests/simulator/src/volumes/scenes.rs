//! What goes wrong in a run: scenes that lead to where one rule matters, and then anything. A scene strikes the first
//! two boards, or all three.

use cluster_proto::ids::Span;
use cluster_proto::state::types::ReplicaRules;

use super::{Plan, Strike, Strikes};
use crate::dice::Dice;

/// How long an owner waits for a board that is not heard.
const TIMEOUT: Span = ReplicaRules::DEFAULT.timeout();
/// Strikes of a run, at most, beside those of its scene.
const STRIKES: u64 = 16;
/// Further strikes of a run with pools, at most.
const POOL_STRIKES: u64 = 10;
/// How seldom guests write. With a lazy one replicas are often level when something strikes, and a life takes little
/// time.
const IDLE_RATIOS: [u64; 8] = [1, 4, 4, 16, 16, 16, 64, 64];

fn any_strike(dice: &mut Dice, copies: u8) -> Strike {
    let at = dice.pick(copies.into());
    match dice.below(26) {
        25 => Strike::Resize(at),
        24 => Strike::Deaf(at, dice.below(2) == 0),
        23 => Strike::Relocate(at),
        20.. => Strike::Move,
        0..4 => Strike::Kill(at),
        4 => Strike::Outage,
        5..9 => Strike::Boot(at),
        9 | 10 => Strike::Cut(at, dice.below(2) == 0),
        11 => Strike::Loss(dice.below(30)),
        12 => Strike::Late([20_000, 300_000, 3_000_000][dice.pick(3)]),
        13 => Strike::Slow(at, [500, 500, 20_000, 200_000][dice.pick(4)]),
        14 | 15 => Strike::Restart,
        16 => Strike::Fence(at),
        17 => Strike::Reform,
        18 => Strike::Replace(at),
        _ => Strike::Replay,
    }
}

fn any_pool_strike(dice: &mut Dice, copies: u8) -> Strike {
    match dice.below(12) {
        0..5 => Strike::Snapshot,
        5 | 6 => Strike::DeleteSnapshot,
        7 => Strike::Grow(dice.below(2) as u8, [8, 128][dice.pick(2)]),
        8 | 9 => Strike::Rollback,
        _ => Strike::Full(dice.pick(copies.into()), dice.below(3) != 0),
    }
}

/// What goes wrong beside a disk that fails. No board is lost then: one trouble at a time is what two replicas are for.
fn any_strike_with_all_boards(dice: &mut Dice, broken: usize) -> Strike {
    let failures = [0, 1, 30][dice.pick(3)];
    match dice.below(9) {
        8 => Strike::Move,
        0..3 => Strike::Fail(broken, failures),
        3..6 => Strike::Restart,
        6 => Strike::Late([20_000, 300_000][dice.pick(2)]),
        _ => Strike::Loss(dice.below(30)),
    }
}

/// A board is lost and let in again by a cluster state that is slow, and goes in the middle of that; so does the other
/// one.
#[must_use]
pub fn late_questions(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    let late = [400_000, 2_000_000][dice.pick(2)];
    let second = [Strike::Fence(at), Strike::Cut(at, true)][dice.pick(2)];
    vec![
        (1, Strike::Late(late)),
        (dice.below(20_000), Strike::Kill(at)),
        (dice.below(20_000), Strike::Boot(at)),
        (dice.below(3 * late), second),
        (dice.below(late), Strike::Kill(1 - at)),
        (dice.below(late), Strike::Cut(at, false)),
    ]
}

/// A board is lost again while the request to let it in waits. The owner is lost as soon as that is agreed.
#[must_use]
pub fn stalled_question(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(20_000), Strike::Kill(at)),
        (500_000, Strike::Stall(true)),
        (1, Strike::Boot(at)),
        (700_000, Strike::Cut(at, true)),
        (1, Strike::Fence(at)),
        (700_000, Strike::Stall(false)),
        (1, Strike::Kill(1 - at)),
        (1, Strike::Cut(at, false)),
    ]
}

/// A board is not heard for so long that the other one asks to go on without it, and is lost before that is agreed.
#[must_use]
pub fn silence(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Late(400_000)),
        (dice.below(20_000), Strike::Cut(at, true)),
        (TIMEOUT.0 + dice.below(400_000), Strike::Kill(1 - at)),
        (dice.below(100_000), Strike::Cut(at, false)),
    ]
}

/// A guest is to move to a board that is not heard, and has left the set by the time at which it could.
#[must_use]
pub fn silent_destination(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(20_000), Strike::Cut(at, true)),
        (dice.below(TIMEOUT.0), Strike::Move),
        (TIMEOUT.0 + dice.below(400_000), Strike::Cut(at, false)),
    ]
}

/// A board is lost while its slow disk flushes what it got before it was in step, or soon after.
#[must_use]
fn slow_flush(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(at, 200_000)),
        (dice.below(20_000), Strike::Restart),
        (dice.below(400_000), Strike::Kill(at)),
        (dice.below(100_000), Strike::Boot(at)),
    ]
}

/// All power is lost, and one board is back long before the other.
#[must_use]
pub fn outage(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(at, 5_000)),
        (dice.below(100_000), Strike::Outage),
        (dice.below(100_000), Strike::Boot(at)),
        (2_000_000, Strike::Boot(1 - at)),
    ]
}

/// A guest's board is not heard any more, and lost soon after.
#[must_use]
pub fn unheard(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(100_000), Strike::Cut(at, true)),
        (dice.below(20_000), Strike::Kill(at)),
        (dice.below(200_000), Strike::Boot(at)),
        (1, Strike::Cut(at, false)),
    ]
}

/// A board goes on alone, and is lost while its disk has yet to say so; then the cluster state is lost, too.
#[must_use]
pub fn unmarked(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Slow(1 - at, 100_000)),
        (1, Strike::Trap(1 - at)),
        (dice.below(20_000), Strike::Kill(at)),
        (1_000_000 + dice.below(1_000_000), Strike::Kill(1 - at)),
        (dice.below(5_000), Strike::Boot(at)),
        (dice.below(5_000), Strike::Reform),
        (dice.below(5_000), Strike::Boot(1 - at)),
    ]
}

/// The owner has done a flush that its lost follower has not. It is lost while its slow disk records that it goes on
/// alone, and then the cluster state is lost, too.
#[must_use]
pub fn unmarked_after_flush(dice: &mut Dice) -> Strikes {
    vec![
        (50_000 + dice.below(20_000), Strike::Stall(true)),
        (1, Strike::Kill(1)),
        (1, Strike::Fence(1)),
        (200_000, Strike::Slow(0, 2_000_000)),
        (1, Strike::Stall(false)),
        (100_000, Strike::Kill(0)),
        (1, Strike::Slow(0, 500)),
        (1, Strike::Boot(1)),
        (1, Strike::Reform),
        (300_000, Strike::Boot(0)),
    ]
}

/// A board is lost, and the other one given up that has gone on alone.
#[must_use]
pub fn given_up(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(100_000), Strike::Kill(at)),
        (1_000_000, Strike::Outage),
        (1, Strike::Boot(at)),
        (dice.below(20_000), Strike::Relocate(1 - at)),
    ]
}

/// A board is lost of a guest that may not go on with one copy.
#[must_use]
pub fn too_few(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::MinCopies(2)),
        (100_000, Strike::Kill(at)),
        (1_000_000, Strike::Boot(at)),
    ]
}

/// An owner asks to go on without a silent board, and is lost while the leader is stalled.
#[must_use]
pub fn stalled_exclusion(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Timeout(2)),
        (50_000, Strike::Stall(true)),
        (1, Strike::Cut(at, true)),
        (2_200_000, Strike::Kill(1 - at)),
        (1, Strike::Fence(1 - at)),
        (1, Strike::Stall(false)),
    ]
}

/// All power is lost, and the first board to return has a new disk.
#[must_use]
pub fn blank_disk_first(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(100_000), Strike::Outage),
        (1, Strike::Replace(at)),
        (1, Strike::Boot(at)),
        (3_000_000, Strike::Boot(1 - at)),
    ]
}

/// A follower that has more than its owner takes over, and is lost before a new set is agreed.
#[must_use]
pub fn brief_takeover(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Late(30_000_000)),
        (dice.below(50_000), Strike::Cut(at, true)),
        (20_000, Strike::Fence(1 - at)),
        (500_000, Strike::Cut(at, false)),
        (dice.below(3_000_000), Strike::Kill(at)),
        (1, Strike::Late(20_000)),
        (3_000_000, Strike::Boot(at)),
    ]
}

/// A member reboots, and the guest restarts before the set has changed.
#[must_use]
pub fn restart_after_reboot(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(50_000), Strike::Stall(true)),
        (1, Strike::Kill(at)),
        (1, Strike::Boot(at)),
        (1, Strike::Restart),
        (3_000_000, Strike::Stall(false)),
    ]
}

/// Snapshots come and go while a board is away, and then the guest is rolled back.
#[must_use]
pub fn missed_snapshots(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(200_000), Strike::Snapshot),
        (100_000, Strike::Kill(at)),
        (500_000, Strike::Snapshot),
        (100_000, Strike::DeleteSnapshot),
        (100_000, Strike::Snapshot),
        (100_000, Strike::Boot(at)),
        (dice.below(800_000), Strike::Rollback),
    ]
}

/// The cluster state is lost between a rollback and the guest's next start.
#[must_use]
pub fn reform_after_rollback(dice: &mut Dice) -> Strikes {
    vec![
        (dice.below(100_000), Strike::Snapshot),
        (200_000, Strike::Stall(true)),
        (1, Strike::Rollback),
        (500_000, Strike::Reform),
        (1, Strike::Stall(false)),
    ]
}

/// An earlier owner's stream arrives again, and then a board is lost.
#[must_use]
pub fn replayed_stream(dice: &mut Dice) -> Strikes {
    vec![
        (dice.below(100_000), Strike::Restart),
        (200_000, Strike::Restart),
        (200_000, Strike::Replay),
        (20_000, Strike::Kill(dice.pick(2))),
    ]
}

/// A pool runs full after a snapshot, when every first write needs space.
#[must_use]
pub fn full_pool(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (dice.below(200_000), Strike::Full(at, true)),
        (1, Strike::Snapshot),
        (dice.below(3_000_000), Strike::Full(at, false)),
    ]
}

/// A resync is so slow that it records its progress, and is interrupted.
#[must_use]
pub fn interrupted_resync(dice: &mut Dice) -> Strikes {
    let at = dice.pick(2);
    vec![
        (1, Strike::Timeout(60)),
        (1, Strike::Kill(at)),
        (500_000, Strike::Grow(0, 1024)),
        (2_000_000, Strike::Idle(true)),
        (100_000, Strike::Slow(at, 3_000_000)),
        (1, Strike::Boot(at)),
        (15_000_000 + dice.below(25_000_000), Strike::Kill(at)),
        (1, Strike::Slow(at, 500)),
        (1, Strike::Boot(at)),
    ]
}

/// Three boards in some order.
fn three(dice: &mut Dice) -> [usize; 3] {
    let (first, step) = (dice.pick(3), 1 + dice.pick(2));
    [0, 1, 2].map(|at| (first + at * step) % 3)
}

/// Of three boards one gets nothing for a moment, and another one is lost in that: the third has more than the first.
#[must_use]
pub fn uneven(dice: &mut Dice) -> Strikes {
    let [deaf, lost, _] = three(dice);
    vec![
        (dice.below(200_000), Strike::Deaf(deaf, true)),
        (dice.below(20_000), Strike::Kill(lost)),
        (1, Strike::Deaf(deaf, false)),
    ]
}

/// Of three boards one is lost, and then a second one, while the slow disk of the third has yet to say that the first
/// is out. The second is given up, and the cluster state is lost.
#[must_use]
pub fn third_unmarked(dice: &mut Dice) -> Strikes {
    let [first, second, third] = three(dice);
    vec![
        (100_000 + dice.below(20_000), Strike::Stall(true)),
        (1, Strike::Kill(first)),
        // By now the third has done a flush that the first has not. It would do later ones only after its mark.
        (200_000, Strike::Slow(third, 200_000)),
        (1, Strike::Stall(false)),
        // Long enough for the second's mark, and too short for the third's.
        (30_000, Strike::Stall(true)),
        (1, Strike::Kill(second)),
        (1, Strike::Kill(third)),
        (1, Strike::Slow(third, 500)),
        (1, Strike::Boot(third)),
        (1_000_000, Strike::Resize(second)),
        (1, Strike::Boot(first)),
        (dice.below(5_000), Strike::Reform),
        (1_000_000, Strike::Stall(false)),
    ]
}

/// Of three boards two are lost, and come back one after the other. The first stalls just as it is up to date, and the
/// second becomes so meanwhile.
#[must_use]
pub fn two_return(dice: &mut Dice) -> Strikes {
    let [first, second, _] = three(dice);
    vec![
        (dice.below(100_000), Strike::Kill(first)),
        (dice.below(5_000), Strike::Kill(second)),
        (dice.below(300_000), Strike::Boot(first)),
        (dice.below(20_000), Strike::Boot(second)),
        (dice.below(300_000), Strike::Deaf(first, true)),
        (dice.below(300_000), Strike::Deaf(first, false)),
    ]
}

/// What goes wrong in the run of a seed: sometimes at once, sometimes after a second.
#[must_use]
pub fn design(seed: u64) -> Plan {
    let mut dice = Dice::new(seed ^ 0x0d15c);
    let (count, copies) = (1 + dice.below(STRIKES), 2 + dice.below(2) as u8);
    let broken = dice.pick(copies.into());
    let mut strikes = match seed % 4 {
        1 if seed % 16 == 5 => stalled_question(&mut dice),
        1 if seed % 16 == 9 => [
            stalled_exclusion,
            blank_disk_first,
            brief_takeover,
            restart_after_reboot,
        ][dice.pick(4)](&mut dice),
        1 => late_questions(&mut dice),
        2 if seed % 16 == 2 => silence(&mut dice),
        2 if seed % 16 == 10 => silent_destination(&mut dice),
        2 if seed % 32 == 6 => slow_flush(&mut dice),
        2 if seed % 32 == 22 => unheard(&mut dice),
        2 if seed % 64 == 30 => outage(&mut dice),
        2 if seed % 64 == 62 => given_up(&mut dice),
        2 => unmarked(&mut dice),
        3 if copies == 3 && seed % 8 == 3 => uneven(&mut dice),
        3 if copies == 3 && seed % 16 == 7 => third_unmarked(&mut dice),
        3 if copies == 3 && seed % 32 == 15 => two_return(&mut dice),
        3 if seed % 20 == 3 => interrupted_resync(&mut dice),
        3 if seed % 20 == 7 => full_pool(&mut dice),
        3 if seed % 40 == 11 => reform_after_rollback(&mut dice),
        3 if seed % 20 >= 15 => missed_snapshots(&mut dice),
        _ => Strikes::new(),
    };
    if seed % 7 == 4 {
        strikes.insert(0, (1, Strike::Timeout(2)));
    }
    if seed % 5 == 3 {
        strikes.insert(
            0,
            (
                1,
                Strike::MinCopies(2 + dice.below(u64::from(copies) - 1) as u8),
            ),
        );
    }
    for _ in 0..count {
        let pause = 1 + dice.roll() % (2 << dice.between(6, 19));
        let strike = match seed % 4 {
            0 => any_strike_with_all_boards(&mut dice, broken),
            _ => any_strike(&mut dice, copies),
        };
        strikes.push((pause, strike));
    }
    let idle_ratio = IDLE_RATIOS[dice.pick(IDLE_RATIOS.len())];
    // The seeds that tests pin depend on the number of rolls.
    dice.roll();
    dice.roll();
    for _ in 0..dice.below(POOL_STRIKES) {
        let strike = (dice.below(100_000), any_pool_strike(&mut dice, copies));
        // The scene's own timing is left alone.
        let at = if dice.below(4) == 0 {
            0
        } else {
            strikes.len() - dice.pick(count as usize)
        };
        strikes.insert(at, strike);
    }
    Plan {
        copies,
        idle_ratio,
        strikes,
    }
}
