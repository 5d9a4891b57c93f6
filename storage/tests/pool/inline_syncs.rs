//! A commit on a card takes two commands, and its records still survive any one fault.

use fastrand::Rng;
use storage::requests::CommandKind;
use storage::{Audit, DiskError, ERASE_BYTES, Geometry};

use crate::card::{Card, User};
use crate::damage::containing;
use crate::disk::{BLOCK, Disk};
use crate::host::{Host, SMALL, Value, block_of, checksum};

const BLOCKS: u32 = 48;
const ROOMY: Geometry = Geometry {
    log_blocks: 1024,
    journal_sectors: 1024,
    ..SMALL
};
/// Several runs of the journal fit before a checkpoint.
const LARGE: Geometry = Geometry {
    bytes: 256 << 20,
    log_blocks: 4096,
    ..ROOMY
};

fn card(geometry: Geometry) -> (Card, User) {
    let mut card = Card::new(geometry, &["data"], BLOCKS);
    let user = card.user("data");
    (card, user)
}

fn contents(host: &mut Host) -> Vec<Value> {
    host.read(host.id("data"), 0..BLOCKS)
}

/// The first two hold the copies of the journal, and the third the staging ring.
fn lose_erase_block(disk: &mut Disk, number: u64) {
    disk.current.0.retain(|it, _| it / ERASE_BYTES != number);
}

#[test]
fn commits_are_two_sequential_streams_once_inline_syncs_are_allowed() {
    let (mut card, user) = card(ROOMY);
    (1..=40).for_each(|it| card.commit(user, it, it));
    assert_eq!(card.executed.len(), 2 * 40);
    for (one, next) in card.executed.iter().zip(&card.executed[2..]) {
        assert_eq!(one.offset + one.buffer.len() as u64, next.offset);
    }
    card.executed.clear();
    card.queue.allow_inline_syncs(false);
    card.commit(user, 0, 41);
    assert_eq!(card.executed.len(), 3);
    assert_eq!(card.reopened().pool.health(), Default::default());
}

/// Commits block 0 until a flush goes to the journal's second copy, and returns the value of that commit.
fn commit_to_end_of_run(card: &mut Card, user: User) -> u32 {
    let ends_run = |value: &u32| {
        card.commit(user, 0, *value);
        card.executed.last().unwrap().offset / ERASE_BYTES == 1
    };
    (1..=64).find(ends_run).unwrap()
}

#[test]
fn a_commit_at_the_end_of_a_run_takes_two_commands_and_survives_any_erase_block() {
    let (mut card, user) = card(LARGE);
    for value in 1..=130 {
        card.commit(user, 0, value);
        assert_eq!(card.executed.len(), 2 * value as usize);
        for number in 0..3 {
            let mut disk = card.disk.clone();
            lose_erase_block(&mut disk, number);
            let host = Host::open(disk, 1, checksum).unwrap();
            assert_eq!(host.pool.end(), card.queue.pool().end());
        }
    }
}

#[test]
fn the_first_copy_gets_the_end_of_a_run_with_a_sync_of_any_length() {
    for chunks in [0, 1, 90] {
        let (mut card, user) = card(LARGE);
        commit_to_end_of_run(&mut card, user);
        for _ in 0..chunks {
            card.write(user, 16..32, 99);
            card.wait(user);
        }
        card.queue.with_pool(|pool, _| pool.seal(pool.end()));
        while card.step() {}
        assert_eq!(card.queue.pool().sealed(), card.queue.pool().end());
        let longest = card
            .executed
            .iter()
            .filter(|it| it.offset < ERASE_BYTES)
            .map(|it| it.buffer.len())
            .max();
        assert_eq!(longest == Some(64 * 512), chunks == 90);
        assert_eq!(card.reopened().pool.health(), Default::default());
    }
}

#[test]
fn a_flush_to_the_second_copy_is_neither_reported_as_damage_nor_dropped() {
    let (mut card, user) = card(ROOMY);
    let value = commit_to_end_of_run(&mut card, user);
    let (flush, mut disk) = (card.executed.last().unwrap().clone(), card.disk.clone());
    card.write(user, 1..2, 99);
    card.wait(user);
    assert_eq!(card.reopened().pool.lost_copies(), 0);

    let data = containing(&disk, &block_of(value))[0];
    disk.unreadable
        .extend([data, flush.offset + flush.buffer.len() as u64 - 512]);
    assert_eq!(
        contents(&mut Host::open(disk.clone(), 1, checksum).unwrap())[0],
        None
    );
    disk.unreadable.insert(data - BLOCK);
    assert_eq!(
        Host::open(disk, 1, checksum).err(),
        Some(storage::Error::Damaged)
    );
}

#[test]
fn a_pool_opens_if_a_torn_inline_sync_is_followed_by_the_loss_of_a_journal_copy() {
    let (mut card, user) = card(LARGE);
    for value in 1..=66 {
        let (mut disk, commands) = (card.disk.clone(), card.executed.len());
        card.commit(user, 0, value);
        if value < 60 {
            continue;
        }
        let torn = card.executed[commands].offset;
        disk.unreadable.insert(torn);
        let recovered = Host::open(disk, 1, checksum).unwrap().io.disk;
        for start in [0, ERASE_BYTES] {
            let mut disk = recovered.clone();
            disk.unreadable
                .extend((start..start + ERASE_BYTES).step_by(512));
            let mut host = Host::open(disk, 1, checksum).unwrap();
            assert_eq!(contents(&mut host)[0], Some(value - 1));
        }
    }
}

#[test]
fn a_writer_that_does_not_flush_soon_stops_paying_for_them() {
    let (mut card, user) = card(ROOMY);
    for value in 1..=100 {
        card.write(user, 0..1, value);
        card.wait(user);
    }
    assert!(
        card.executed[20..]
            .iter()
            .all(|it| it.buffer.len() as u64 == BLOCK)
    );
}

#[test]
fn opening_restores_both_copies_and_reports_no_damage() {
    let (mut card, user) = card(ROOMY);
    (1..=100).for_each(|it| card.commit(user, 0, it));
    let mut host = card.reopened();
    assert_eq!(
        (host.pool.lost_copies(), host.pool.health().dropped_sync),
        (0, false)
    );
    for number in [0, 2] {
        lose_erase_block(&mut host.io.disk, number);
    }
    host.restart();
    assert_eq!(host.pool.end(), card.queue.pool().end());
}

#[test]
fn a_sealed_log_is_in_both_copies() {
    let (mut card, user) = card(ROOMY);
    card.commit(user, 0, 1);
    card.write(user, 1..2, 2);
    card.wait(user);
    card.queue.with_pool(|pool, _| pool.seal(pool.end()));
    while card.step() {}
    assert_eq!(card.queue.pool().sealed(), card.queue.pool().end());
    assert_eq!(card.reopened().pool.health(), Default::default());
}

#[test]
fn a_sync_behind_a_damaged_one_does_not_return_later() {
    let (mut card, user) = card(ROOMY);
    for value in [7, 8] {
        card.write(user, 0..1, value);
        card.wait(user);
    }
    card.disk
        .corrupt(containing(&card.disk, &block_of(7))[0] - BLOCK, b"rot");
    let mut card = Card::open(card.disk);
    assert!(card.queue.pool().health().dropped_sync);
    let user = card.user("data");
    card.commit(user, 0, 9);
    assert_eq!(contents(&mut card.reopened())[0], Some(9));
}

#[test]
fn a_sync_that_an_earlier_release_has_left_behind_does_not_continue_its_journal() {
    for is_applied in [false, true] {
        let [(mut new, user), (mut old, _)] = [card(ROOMY), card(ROOMY)];
        for value in [7, 8] {
            new.write(user, 0..1, value);
            new.wait(user);
        }
        old.disk = new.disk;
        old.queue.allow_inline_syncs(false);
        old.write(user, 1..2, 9);
        old.commit(user, 0, 9);
        if is_applied {
            old.settle();
        }
        assert_eq!(contents(&mut old.reopened())[0], Some(9));
    }
}

#[test]
fn an_unreadable_block_is_an_error_if_it_was_flushed_and_is_dropped_otherwise() {
    let (mut card, user) = card(ROOMY);
    card.commit(user, 0, 7);
    card.write(user, 0..1, 8);
    card.wait(user);
    let data = containing(&card.disk, &block_of(8))[0];
    card.disk.unreadable.insert(data);
    assert_eq!(contents(&mut card.reopened())[0], Some(7));
    card.queue.flush(user.client, 0).unwrap();
    card.wait(user);
    assert_eq!(contents(&mut card.reopened())[0], None);

    let both_copies = [data - BLOCK, card.executed.last().unwrap().offset];
    card.disk.unreadable.extend(both_copies);
    assert_eq!(
        Host::open(card.disk, 1, checksum).err(),
        Some(storage::Error::Damaged)
    );
}

#[test]
fn commits_continue_over_the_end_of_the_staging_ring() {
    let (mut card, user) = card(SMALL);
    card.write(user, 0..2, 1);
    card.wait(user);
    for value in 2..=SMALL.log_blocks {
        card.commit(user, 0, value);
        let mut disk = card.disk.clone();
        lose_erase_block(&mut disk, 0);
        assert_eq!(
            contents(&mut Host::open(disk, 1, checksum).unwrap())[0],
            Some(value)
        );
    }
}

#[test]
fn a_failed_write_is_recorded_in_both_copies() {
    let (mut card, user) = card(ROOMY);
    card.write(user, 0..1, 1);
    card.poll();
    while let Some(command) = card.in_flight.pop_front() {
        card.queue.complete(command.tag, Err(DiskError));
        card.poll();
    }
    assert!(
        card.queue
            .take_completion(user.client)
            .unwrap()
            .result
            .is_err()
    );
    card.commit(user, 1, 2);
    lose_erase_block(&mut card.disk, 0);
    assert_eq!(contents(&mut card.reopened())[..2], [None, Some(2)]);
}

/// Cuts the power during the next command, and checks that a prefix with all that was `flushed` is left.
fn check_power_cut(card: &mut Card, rng: &mut Rng, history: &[Vec<u32>], flushed: usize) -> Disk {
    let command = card
        .in_flight
        .front()
        .filter(|it| it.kind == CommandKind::Write);
    let write = command.map(|it| (it.offset, &*card.queue.buffer(it.buffer.clone())));
    let written = write.map(|it| it.0 / ERASE_BYTES);
    let cut = card.disk.after_power_cut(write.into_iter(), rng);
    let lost = rng.u64(..4);
    // Only the erase block that is being written can be lost together with a torn write.
    let mut disk = if lost == 3 || written == Some(lost) {
        cut.clone()
    } else {
        card.disk.clone()
    };
    if lost < 3 {
        lose_erase_block(&mut disk, lost);
    }
    let mut host = Host::open(disk, 1, checksum).unwrap();
    let position = host.pool.find("data").unwrap().position as usize;
    assert!(position >= flushed && host.audit() == Audit::default());
    for (block, found) in contents(&mut host).into_iter().enumerate() {
        // The last write may be there in part, unless it was flushed.
        let versions = &history[position.saturating_sub(1).max(flushed)..=position];
        assert!(
            found.map_or(lost == 2, |found| versions
                .iter()
                .any(|it| it[block] == found)),
            "block {block}"
        );
    }
    cut
}

#[test]
fn no_flushed_write_is_lost_to_a_power_cut_or_an_erase_block() {
    for seed in crate::seeds(4) {
        let rng = &mut Rng::with_seed(seed);
        let (mut card, mut user) = card([SMALL, ROOMY][seed as usize % 2]);
        let (mut history, mut flushed) = (vec![vec![0; BLOCKS as usize]], 0);
        for _ in 0..500 {
            if card.queue.outstanding(user.client) < rng.usize(1..=3) {
                let (value, mut next) = (history.len(), history.last().unwrap().clone());
                let (first, count) = match rng.u8(..20) {
                    0 => (16, 16),
                    _ => (rng.u32(..BLOCKS - 2), rng.u32(1..=3)),
                };
                next[first as usize..][..count as usize].fill(value as u32);
                history.push(next);
                card.write(user, first..first + count, value as u32);
                if rng.bool() {
                    card.queue.flush(user.client, value as u64).unwrap();
                }
            }
            card.poll();
            while let Some(done) = card.queue.take_completion(user.client) {
                flushed = flushed.max(done.result.map(|()| done.id).unwrap() as usize);
            }
            let cut = check_power_cut(&mut card, rng, &history, flushed);
            if rng.u8(..60) == 0 {
                card = Card::open(cut);
                user = card.user("data");
                flushed = card.queue.pool().get(user.volume).unwrap().position as usize;
                history.truncate(flushed);
                history.push(
                    contents(&mut card.reopened())
                        .into_iter()
                        .map(Option::unwrap)
                        .collect(),
                );
            }
            card.step();
        }
        assert!(flushed > 20);
    }
}
