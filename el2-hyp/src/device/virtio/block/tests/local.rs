//! Requests that the board's disk has.

use super::scene::*;
use crate::addr::{BLOCK_2M, Ipa, PAGE_SIZE};
use crate::device::virtio::Served;
use crate::device::virtio::block::config::feature;
use crate::device::virtio::block::disk::{BoardDisk, Limits, NoDisk, Operation, Tag};
use crate::device::virtio::block::record::Parts;
use crate::device::virtio::block::{Block, IN_FLIGHT, Serial};
use crate::record::codec::{Decoder, Encoder};
use crate::vgic::Width;
use crate::volume::{Extent, Sector};
use std::vec::Vec;

const SECTORS: u64 = 2048;

#[test]
fn completions_come_in_any_order() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(DATA);
    for (n, byte) in scene.disk.bytes.chunks_mut(512).zip(0_u8..4) {
        n.fill(byte);
    }
    let place = |n: u64| Ipa(data.0 + 512 * n);
    let statuses: Vec<Ipa> = (0..4)
        .map(|n| scene.ask(IN, n, &[(place(n), 512)]))
        .collect();
    assert_eq!(scene.serve(), Served::Rest);
    assert_eq!(scene.block.in_flight(), 4);
    for (pending, n) in [(2, 2), (0, 0), (1, 3), (0, 1)] {
        assert_eq!(scene.bytes(statuses[n], 1), [UNTOLD]);
        scene.complete(pending, true);
        assert_eq!(scene.bytes(statuses[n], 1), [OK]);
        assert_eq!(scene.bytes(place(n as u64), 512), [n as u8; 512]);
    }
    assert_eq!(scene.block.in_flight(), 0);
}

#[test]
fn a_buffer_across_blocks_is_two_pieces() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(BLOCK_2M - 4096);
    scene.ask(OUT, 0, &[(data, 12288)]);
    assert_eq!(scene.serve(), Served::Rest);
    let lengths: Vec<u32> = scene.disk.pending[0]
        .pieces
        .iter()
        .map(|piece| piece.bytes)
        .collect();
    assert_eq!(lengths, [4096, 8192]);
}

#[test]
fn no_more_is_taken_than_there_is_room_for() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(DATA);
    for _ in 0..IN_FLIGHT + 3 {
        scene.ask(IN, 0, &[(data, 512)]);
    }
    assert_eq!(scene.serve(), Served::Full);
    assert_eq!(scene.disk.pending.len(), IN_FLIGHT);
    // There is no use in trying again before one of them is done, whatever room the disk has.
    assert!(scene.disk.room() > 0 && !scene.block.has_room(&mut scene.disk));
    scene.complete(5, true);
    assert!(scene.block.has_room(&mut scene.disk));
    assert_eq!(scene.serve(), Served::Full);
    assert_eq!(scene.disk.pending.len(), IN_FLIGHT);
    // The disk's own room.
    scene.disk.depth = scene.disk.pending.len();
    scene.complete(0, true);
    scene.disk.depth = scene.disk.pending.len();
    assert_eq!(scene.serve(), Served::Full);
    assert!(!scene.block.has_room(&mut scene.disk));
    scene.disk.depth = 1000;
    scene.complete_all();
    assert_eq!(scene.serve(), Served::Rest);
    scene.complete_all();
    assert_eq!(scene.block.counters().reads, IN_FLIGHT as u64 + 3);
}

#[test]
fn a_budget_is_kept() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(DATA);
    for _ in 0..3 {
        scene.ask(IN, 0, &[(data, 512)]);
    }
    let served = scene
        .block
        .serve(&scene.ram, &scene.signals, &mut scene.disk, 2);
    assert_eq!((served, scene.disk.pending.len()), (Served::More, 2));
    assert_eq!(scene.serve(), Served::Rest);
    assert_eq!(scene.disk.pending.len(), 3);
}

#[test]
fn what_fails_is_told() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(DATA);
    let status = scene.ask(IN, 0, &[(data, 512)]);
    scene.serve_all();
    scene.complete(0, false);
    assert_eq!(scene.bytes(status, 1), [FAILED]);
    scene.disk.refuses = true;
    for (kind, data) in [
        (IN, &[(data, 512)][..]),
        (OUT, &[(data, 512)]),
        (FLUSH, &[]),
    ] {
        assert_eq!(scene.exchange(kind, 0, data).0, FAILED);
    }
    assert_eq!(scene.block.counters().failed, 4);
    assert_eq!(scene.block.in_flight(), 0);
}

#[test]
fn a_lost_disk_fails_all_that_it_had() {
    let mut scene = Scene::local(0, SECTORS);
    let data = scene.at(DATA);
    let statuses = [IN, OUT].map(|kind| scene.ask(kind, 0, &[(data, 512)]));
    scene.serve_all();
    scene.disk.pending.clear();
    scene.block.lose_disk(&scene.ram, &scene.signals);
    for status in statuses {
        assert_eq!(scene.bytes(status, 1), [FAILED]);
    }
    assert_eq!(scene.block.in_flight(), 0);
    assert_eq!(scene.signals.take_line_change(), Some(true));
}

#[test]
fn a_tag_of_nobody_is_ignored() {
    let mut scene = Scene::local(0, SECTORS);
    for tag in [0, 15, 16, 32, u32::MAX] {
        scene
            .block
            .complete(&scene.ram, &scene.signals, (Tag(tag), true), &mut NoDisk);
    }
    assert!(scene.driver.take(&scene.ram).is_none());
    let mut scene = Scene::ephemeral(&[], 8);
    scene
        .block
        .complete(&scene.ram, &scene.signals, (Tag(0), true), &mut NoDisk);
    assert!(scene.driver.take(&scene.ram).is_none());
}

#[test]
fn a_flush_passes_through() {
    let mut scene = Scene::local(0, SECTORS);
    let status = scene.ask(FLUSH, 0, &[]);
    scene.serve_all();
    assert!(scene.disk.pending[0].operation.is_none());
    assert_eq!(scene.bytes(status, 1), [UNTOLD]);
    scene.complete(0, true);
    assert_eq!(scene.bytes(status, 1), [OK]);
    scene.disk.needless = true;
    assert_eq!(scene.exchange(FLUSH, 0, &[]), (OK, 1));
    assert_eq!(scene.block.counters().flushes, 2);
}

/// Section 5.2.5.1: a driver that does not flush by itself has a disk that writes through.
#[test]
fn writes_of_a_driver_without_flush_are_made_safe_at_once() {
    let mut scene = Scene::local(0, SECTORS);
    scene.up(ALL_FEATURES & !feature::FLUSH);
    let data = scene.at(DATA);
    let status = scene.ask(OUT, 0, &[(data, 512)]);
    scene.serve_all();
    assert_eq!(scene.disk.pending[0].operation, Some(Operation::Write));
    scene.complete(0, true);
    assert_eq!(scene.bytes(status, 1), [UNTOLD]);
    assert_eq!(scene.disk.pending[0].operation, None);
    scene.complete(0, true);
    assert_eq!(scene.bytes(status, 1), [OK]);
    // A flush that fails fails the write; a write that failed is not flushed; a read needs none.
    let status = scene.ask(OUT, 0, &[(data, 512)]);
    scene.serve_all();
    scene.complete(0, true);
    scene.complete(0, false);
    assert_eq!(scene.bytes(status, 1), [FAILED]);
    let status = scene.ask(OUT, 0, &[(data, 512)]);
    scene.serve_all();
    scene.complete(0, false);
    assert_eq!(scene.bytes(status, 1), [FAILED]);
    scene.ask(IN, 0, &[(data, 512)]);
    scene.serve_all();
    scene.complete(0, true);
    assert_eq!(scene.block.in_flight(), 0);
}

#[test]
fn what_the_disk_wrote_is_in_the_dirty_log() {
    let mut scene = Scene::local(0, SECTORS);
    let pages = |scene: &Scene| {
        let log = scene.ram.dirty();
        let mut pages = Vec::new();
        for (word, bits) in log.take(0..log.words()) {
            let set = (0..64).filter(|bit| bits & 1 << bit != 0);
            pages.extend(set.map(|bit| word as u64 * 64 + bit));
        }
        pages
    };
    let [rings, statuses] = [RINGS, STATUSES].map(|at| at / PAGE_SIZE);
    let first = BLOCK_2M / PAGE_SIZE - 1;
    let data = scene.at(BLOCK_2M - PAGE_SIZE);
    scene.ask(IN, 0, &[(data, 8192)]);
    scene.serve_all();
    scene.ram.dirty().set_on(true);
    let tag = scene.disk.perform(0).tag;
    scene
        .block
        .complete(&scene.ram, &scene.signals, (tag, true), &mut scene.disk);
    assert_eq!(pages(&scene), [rings, statuses, first, first + 1]);
    // What the disk only reads is not dirty.
    let buffers = [(data, 8192)];
    scene.ask(OUT, 0, &buffers);
    pages(&scene);
    scene.serve_all();
    scene.complete_all();
    assert_eq!(pages(&scene), [rings, statuses]);
}

#[test]
fn a_disk_that_takes_few_pieces_has_short_requests() {
    for (pieces, segments) in [(2, 1), (3, 1), (16, 8), (126, 63), (1000, 63)] {
        let extent = Extent::new(Sector(0), SECTORS).unwrap();
        let limits = Limits {
            pieces,
            flush: false,
        };
        let block = Block::local(extent, limits, false, Serial::new("x"));
        let mut scene = Scene::new(block, None);
        let seg_max = scene.block.read(0x10c, Width::Word, &scene.signals);
        assert_eq!(seg_max, segments);
        let data = scene.at(DATA);
        let buffers: Vec<_> = (0..4).map(|n| (Ipa(data.0 + 8192 * n), 512)).collect();
        let answer = scene.exchange(IN, 0, &buffers).0;
        assert_eq!(answer, if pieces < 4 { FAILED } else { OK });
        // This one keeps nothing back: no write and no flush waits for it.
        scene.up(ALL_FEATURES & !feature::FLUSH);
        assert_eq!(scene.exchange(OUT, 0, &[(data, 512)]).0, OK);
        scene.ask(FLUSH, 0, &[]);
        scene.serve_all();
        assert!(scene.disk.pending.is_empty() && scene.block.in_flight() == 0);
    }
}

/// A disk that takes two segments, and an unaligned buffer that lies in four.
fn with_long_buffer() -> (Scene, (Ipa, u32)) {
    let extent = Extent::new(Sector(8), 12_000).unwrap();
    let limits = Limits {
        pieces: 2,
        flush: true,
    };
    let mut scene = Scene::new(Block::local(extent, limits, false, Serial::new("x")), None);
    scene.ram = crate::device::virtio::testing::Ram::new(4);
    scene.up(ALL_FEATURES & !feature::FLUSH);
    let buffer = (scene.at(DATA + 3), (5 << 20) + 512);
    (scene, buffer)
}

#[test]
fn one_long_buffer_is_submitted_in_parts() {
    let (mut scene, buffer @ (at, length)) = with_long_buffer();
    let data = Vec::from_iter((0..length / 512).map(|sector| [(sector % 251) as u8; 512]))
        .into_flattened();
    scene.ram.write(at, &data).unwrap();
    let status = scene.ask(OUT, 5, &[buffer]);
    scene.serve_all();
    // Three parts, and one flush.
    for first in [13, 13 + 4096, 13 + 8192, 0] {
        assert_eq!(
            (scene.disk.pending[0].first, scene.driver.take(&scene.ram)),
            (Sector(first), None)
        );
        scene.complete(0, true);
    }
    assert!(scene.driver.take(&scene.ram).is_some() && scene.bytes(status, 1) == [OK]);
    assert!(scene.disk.bytes[13 * 512..][..data.len()] == data);
    let elsewhere = Ipa(at.0 + 1000);
    assert_eq!(
        scene.exchange(IN, 5, &[(elsewhere, length)]),
        (OK, length + 1)
    );
    assert!(scene.bytes(elsewhere, data.len()) == data);
}

#[test]
fn the_next_part_waits_for_room_and_holds_up_no_reboot() {
    let (mut scene, buffer) = with_long_buffer();
    scene.ask(IN, 0, &[buffer]);
    for first in [8, 8 + 4096] {
        scene.disk.depth = 1;
        scene.serve_all();
        assert_eq!(scene.disk.pending[0].first, Sector(first));
        scene.disk.depth = 0;
        scene.complete(0, true);
        assert_eq!((scene.serve(), scene.block.in_flight()), (Served::Full, 0));
        assert_eq!(scene.driver.take(&scene.ram), None);
    }
    scene.block.restart(&scene.signals);
    scene.up(ALL_FEATURES);
    scene.disk.depth = 1;
    assert_eq!(scene.exchange(IN, 0, &[(buffer.0, 512)]), (OK, 513));
}

#[test]
fn a_request_fails_if_the_disk_breaks_between_its_parts() {
    let (mut scene, buffer) = with_long_buffer();
    let status = scene.ask(IN, 0, &[buffer]);
    scene.serve_all();
    scene.disk.depth = 0;
    scene.complete(0, true);
    scene.block.lose_disk(&scene.ram, &scene.signals);
    assert!(scene.driver.take(&scene.ram).is_some() && scene.bytes(status, 1) == [FAILED]);
}

#[test]
fn a_part_dirties_only_its_own_pages() {
    let (mut scene, buffer) = with_long_buffer();
    scene.ask(IN, 0, &[buffer]);
    scene.serve_all();
    scene.complete(0, true);
    scene.ram.dirty().set_on(true);
    scene.complete(0, true);
    // Word 0 has the rings. The second part starts just after 3 MiB, which is word 12.
    let log = scene.ram.dirty();
    assert_eq!((log.count(1..12), log.count(12..log.words())), (0, 513));
}

#[test]
fn a_slot_that_was_given_up_stays_unused() {
    let mut scene = Scene::local(0, 8);
    scene.block.give_up_slot();
    for _ in 0..IN_FLIGHT {
        scene.ask(IN, 0, &[(scene.at(DATA), 512)]);
    }
    assert_eq!(
        (scene.serve(), scene.block.in_flight()),
        (Served::Full, IN_FLIGHT - 1)
    );
    scene.complete_all();
    assert_eq!((scene.serve(), scene.block.in_flight()), (Served::Rest, 1));
}

#[test]
fn no_part_follows_a_failure_or_a_reset() {
    let (mut scene, buffer) = with_long_buffer();
    let status = scene.ask(IN, 0, &[buffer]);
    scene.serve_all();
    scene.complete(0, false);
    assert!(scene.driver.take(&scene.ram).is_some() && scene.bytes(status, 1) == [FAILED]);
    assert_eq!(scene.exchange(IN, 0, &[(buffer.0, 512)]).0, OK);
    scene.ask(IN, 0, &[buffer]);
    scene.serve_all();
    scene.set_status(0);
    scene.complete(0, true);
    assert!(scene.disk.pending.is_empty() && scene.block.in_flight() == 0);
}

/// What a driver has read of its disk holds on the other board, whose volume may be larger.
#[test]
fn a_disk_of_two_boards_goes_from_one_to_the_other() {
    let disk = |sectors, pieces| {
        let extent = Extent::new(Sector(64), sectors).unwrap();
        let flush = true;
        Block::local(extent, Limits { pieces, flush }, false, Serial::new("x"))
    };
    let mut scene = Scene::new(disk(SECTORS, 16), None);
    let data = scene.at(DATA);
    assert_eq!(scene.exchange(OUT, 3, &[(data, 512)]).0, OK);
    let mut bytes = [0; 512];
    let mut to = Encoder::new(&mut bytes);
    scene.block.to_record(&mut to);
    let length = to.finish().unwrap();
    let parts = || {
        Parts::from_record(&mut Decoder::new(&bytes[..length]))
            .ok()
            .unwrap()
    };
    for (sectors, pieces) in [(SECTORS - 8, 16), (SECTORS, 8)] {
        assert!(disk(sectors, pieces).fits(&parts()).is_err());
    }
    let extent = Extent::new(Sector(64), SECTORS).unwrap();
    let only_read = Block::local(extent, LIMITS, true, Serial::new("x"));
    assert!(only_read.fits(&parts()).is_err());

    let registers = |scene: &Scene| {
        let read = |at| scene.block.read(at, Width::Word, &scene.signals);
        (0..0x140).step_by(4).map(read).collect::<Vec<_>>()
    };
    let before = registers(&scene);
    scene.block = disk(SECTORS + 8, 126);
    scene.block.adopt(parts());
    assert_eq!(registers(&scene), before);
    assert_eq!(scene.exchange(IN, 3, &[(data, 512)]).0, OK);
    // Its driver flushes by itself, as before.
    scene.ask(OUT, 0, &[(data, 512)]);
    scene.serve_all();
    scene.complete(0, true);
    assert_eq!(scene.block.in_flight(), 0);
}

#[test]
fn requests_in_flight_at_a_checkpoint_begin_anew_in_its_copy() {
    let extent = Extent::new(Sector(0), SECTORS).unwrap();
    let disk = || Block::local(extent, LIMITS, false, Serial::new("a-disk"));
    let mut scene = Scene::new(disk(), None);
    let data = [(scene.at(DATA), 512)];
    let statuses = [0, 1, 2].map(|sector| scene.ask(OUT, sector, &data));
    let told = |scene: &Scene| statuses.map(|status| scene.bytes(status, 1)[0]);
    scene.serve_all();
    scene.complete(1, true);
    scene.block.pause();
    scene.complete(1, false);
    assert_eq!(told(&scene), [UNTOLD, OK, UNTOLD]);
    let mut bytes = [0; 256];
    let mut to = Encoder::new(&mut bytes);
    scene.block.to_record(&mut to);
    let length = to.finish().unwrap();
    assert!(scene.block.unpause().eq([(Tag(2), false)]));

    scene.disk.pending.clear();
    scene.block = disk();
    let parts = Parts::from_record(&mut Decoder::new(&bytes[..length]));
    scene.block.adopt(parts.unwrap());
    scene.serve_all();
    assert!(scene.disk.pending.iter().map(|it| it.first.0).eq([2, 0]));
    scene.complete_all();
    assert_eq!(told(&scene), [OK; 3]);
    let answers = core::iter::from_fn(|| scene.driver.take(&scene.ram));
    assert_eq!(answers.count(), 3);
}
