//! How guests, background jobs, checkpoints and discards share a card.

use storage::requests::{CommandKind, Sectors};
use storage::{Audit, CHUNK_BYTES, ERASE_BYTES, Geometry};

use crate::card::{Card, User};

const BLOCKS: u32 = 8192;
const SECOND_US: u64 = 1_000_000;

fn card() -> (Card, [User; 2]) {
    let mut card = Card::new(Geometry::for_disk(4 << 30), &["a", "b"], BLOCKS);
    let users = ["a", "b"].map(|it| card.user(it));
    (card, users)
}

fn fill(card: &mut Card, user: User, blocks: u32, value: u32) {
    for first in (0..blocks).step_by(16) {
        card.write(user, first..first + 16, value);
        card.wait(user);
    }
    card.settle();
    card.executed.clear();
}

/// Lets each user keep so many writes of whole chunks in flight for a second. Returns how many complete.
fn race(card: &mut Card, users: [User; 2], depths: [usize; 2]) -> [usize; 2] {
    let (end, mut done) = (card.now_us + SECOND_US, [0; 2]);
    while card.now_us < end {
        for at in 0..2 {
            done[at] += card.collect(users[at]);
            while card.queue.outstanding(users[at].client) < depths[at] {
                card.write(users[at], 0..16, 0);
            }
        }
        assert!(card.step());
    }
    done
}

#[test]
fn a_deeper_queue_gains_a_guest_nothing() {
    let (mut card, users) = card();
    let [greedy, modest] = race(&mut card, users, [9, 4]);
    assert!(greedy.abs_diff(modest) <= 4, "{greedy} and {modest}");
}

#[test]
fn a_background_job_gets_a_fifth_beside_a_guest_and_everything_alone() {
    let [beside, alone] = [2, 0].map(|depth| {
        let (mut card, users) = card();
        card.queue.set_background(users[1].client, true);
        race(&mut card, users, [depth, 8])
    });
    assert!(alone[1] * CHUNK_BYTES > 20_000_000, "{alone:?}");
    assert!(
        beside[0] * 10 >= alone[1] * 6 && beside[1] * 5 >= alone[1],
        "{beside:?} {alone:?}"
    );
}

#[test]
fn a_guests_write_does_not_wait_for_the_turn_of_a_resync_before_it() {
    let (mut card, [guest, follower]) = card();
    card.queue.set_background(follower.client, true);
    card.commit(guest, 0, 1);
    card.write(follower, 0..16, 1);
    card.wait(follower);
    card.write(follower, 16..32, 1);
    card.poll();
    assert!(card.in_flight.is_empty());
    card.queue.set_background(follower.client, false);
    card.write(follower, 40..41, 2);
    card.poll();
    assert_eq!(card.in_flight.len(), 2);
}

#[test]
fn a_checkpoint_reads_many_scattered_blocks_at_once_and_writes_a_busy_chunk_whole() {
    let (mut card, [user, _]) = card();
    card.queue.allow_inline_syncs(false);
    fill(&mut card, user, 17 * 16, 1);
    let blocks = Vec::from_iter((1..=16).rev().map(|it| it * 16).chain([0, 2, 4, 6, 8]));
    blocks
        .iter()
        .for_each(|it| card.write(user, *it..it + 1, 2));
    card.wait(user);
    card.settle();
    let whole = card
        .executed
        .iter()
        .filter(|it| it.buffer.len() == CHUNK_BYTES);
    assert_eq!(
        Vec::from_iter(whole.map(|it| it.kind)),
        [CommandKind::Write, CommandKind::Read]
    );
    let expected = (0..17 * 16).map(|it| Some(1 + u32::from(blocks.contains(&it))));
    assert_eq!(
        card.reopened().read(user.volume, 0..17 * 16),
        Vec::from_iter(expected)
    );
}

#[test]
fn no_commit_waits_for_a_whole_checkpoint_whether_the_journal_or_space_is_short() {
    for (bytes, blocks) in [(4 << 30, BLOCKS), (200 << 20, 40_000)] {
        let mut card = Card::new(
            Geometry {
                bytes,
                ..Geometry::for_disk(4 << 30)
            },
            &["a"],
            blocks,
        );
        let (user, mut longest) = (card.user("a"), 0);
        let start = card.queue.pool().applied();
        for block in (0..).step_by(17) {
            let before = card.now_us;
            card.commit(user, block % blocks, 0);
            longest = longest.max(card.now_us - before);
            if card.queue.pool().applied() > start {
                break;
            }
        }
        assert!(longest < SECOND_US / 10, "{longest} µs on {bytes} bytes");
    }
}

#[test]
fn only_whole_erase_blocks_are_discarded_once_a_checkpoint_has_freed_them() {
    let (mut card, [user, _]) = card();
    fill(&mut card, user, 4096, 1);
    let middle = Sectors::of_blocks(user.volume, 1..3500);
    card.queue.discard(user.client, 0, middle, 2).unwrap();
    while card.step() {}
    assert_eq!(card.discarded, []);
    card.settle();
    assert_eq!(card.discarded.len(), 2);
    for bytes in &card.discarded {
        assert_eq!(
            (bytes.start % ERASE_BYTES, bytes.end - bytes.start),
            (0, ERASE_BYTES)
        );
    }
    let mut host = card.reopened();
    let expected = (0..4096).map(|it| Some(u32::from(!(1..3500).contains(&it))));
    assert_eq!(host.read(user.volume, 0..4096), Vec::from_iter(expected));
    assert_eq!(host.audit(), Audit::default());
}

#[test]
fn no_chunk_is_written_while_free_space_is_being_discarded() {
    let (mut card, [user, other]) = card();
    fill(&mut card, user, 2048, 0);
    card.queue
        .with_pool(|pool, _| pool.delete(user.volume))
        .unwrap();
    card.queue.run(&mut card.disk);
    card.queue.set_time(card.now_us + SECOND_US);
    let (tag, _) = card.queue.next_discard().unwrap();
    card.write(other, 0..16, 1);
    assert!(!card.step());
    card.queue.complete(tag, Err(storage::DiskError));
    card.wait(other);
}
