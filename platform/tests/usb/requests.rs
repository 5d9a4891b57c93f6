//! Requests to disks that work, however oddly.

use platform::disk::usb::{MOST_SEGMENTS, SLOTS};
use platform::disk::{Disk as _, Operation, Sector, Segment, SubmitError, Tag};
use platform::usb::Options;

use crate::model::bridge::{Bridge, Shortfall};
use crate::model::device::{Device, Speed};
use crate::model::{MS, drive};
use crate::rig::{DIRECT, Disk, HIGH, Rig, SERIAL, SOCKETS, Stepping, pattern};

/// Writes from and reads into the segments with these offsets and lengths.
fn round_trip_through(rig: &Rig, disk: &mut Disk, layout: &[(u64, usize)]) {
    let segments: Vec<_> = layout
        .iter()
        .map(|&(at, bytes)| rig.segment(at, bytes))
        .collect();
    let data = pattern(rig.now(), layout.iter().map(|(_, bytes)| bytes).sum());
    rig.transfer(disk, Operation::Write, 9, &segments, &data)
        .unwrap()
        .unwrap();
    assert_eq!(rig.flush(disk), Ok(Ok(())));
    assert!(
        rig.medium(9, data.len() as u64 / 512) == data,
        "{layout:x?}"
    );

    rig.submit(
        disk,
        Tag(0),
        Operation::Read,
        9,
        &segments,
        &vec![0; data.len()],
    );
    disk.kick();
    // A core writes right behind the buffer during the transfer.
    let neighbour = segments[0].address + u64::from(segments[0].bytes);
    rig.machine().memory().store(neighbour, &data[..4]);
    assert_eq!(rig.finish(disk), Ok(Ok(())));
    assert!(rig.reclaim(&segments) == data, "{layout:x?}");
    assert_eq!(rig.machine().memory().load(neighbour, 4), &data[..4]);
}

#[test]
fn buffers_may_be_anywhere() {
    let scattered: Vec<_> = (1..=MOST_SEGMENTS as u64)
        .map(|index| (index * 0x8000 - 128, 384))
        .collect();
    for stepping in [Stepping::B0, Stepping::C0] {
        let rig = Rig::on(stepping, DIRECT);
        let mut disk = rig.disk();
        for layout in [
            &[(0xff80, 0x11_0000)][..],
            &[(3, 1), (77, 510), (0xffff, 513)],
            &[(HIGH - 4096, 4096)],
            &[(HIGH - 512, 1024)],
            &[(0, 4096), (HIGH, 0x3_0000)],
            &scattered,
        ] {
            round_trip_through(&rig, &mut disk, layout);
        }
    }
}

/// Queues reads of that size.
fn start_reads(rig: &Rig, disk: &mut Disk, count: u64, bytes: usize) {
    for index in 0..count {
        let segment = rig.segment(index * bytes as u64, bytes);
        rig.submit(
            disk,
            Tag(index),
            Operation::Read,
            0,
            &[segment],
            &vec![0; bytes],
        );
    }
    disk.kick();
}

#[test]
fn only_a_deep_queue_of_small_reads_is_coalesced() {
    for (count, bytes, batch) in [(5, 4096, 1), (8, 4096, 6), (20, 4096, 14), (8, 32 << 10, 1)] {
        let rig = Rig::new(DIRECT);
        let mut disk = rig.disk();
        start_reads(&rig, &mut disk, count, bytes);
        let mut done = rig.wait(|| rig.serve(&mut disk)).unwrap();
        assert_eq!(done.len(), batch);
        while disk.room() < SLOTS {
            done.extend(rig.wait(|| rig.serve(&mut disk)).unwrap());
        }
        assert!(done.into_iter().eq((0..count).map(|it| (Tag(it), Ok(())))));
    }
}

#[test]
fn a_flush_or_a_fault_ends_the_coalescing() {
    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    start_reads(&rig, &mut disk, 16, 4096);
    assert!(disk.coalesce());
    disk.flush(Tag(16)).unwrap();
    assert!(!disk.coalesce());

    let rig = Rig::new(DIRECT);
    let mut disk = rig.disk();
    start_reads(&rig, &mut disk, 16, 4096);
    rig.unplug();
    let unplugged_at = rig.now();
    assert!(rig.wait(|| rig.serve(&mut disk)).is_err());
    assert!(rig.now() - unplugged_at < 50 * MS);
}

#[test]
fn asm1053_gets_short_commands() {
    let rig = Rig::new(DIRECT);
    rig.machine().device(DIRECT.0).ids = [0x174c, 0x55aa];
    rig.bridge(|it| it.max_transfer_bytes = Some(120 << 10));
    round_trip_through(&rig, &mut rig.disk(), &[(0, 256 << 10)]);
}

#[test]
fn quirky_bridges_work() {
    let quirks: [fn(&mut Bridge); _] = [
        |it| it.has_wrong_residue = true,
        |it| it.sends_empty_packet = true,
        |it| it.drive.is_stopped = true,
        |it| it.drive.has_descriptor_sense = true,
        |it| it.drive.unsupported = &[drive::SYNCHRONIZE_CACHE, drive::MODE_SENSE],
        |it| it.drive.unsupported = &[drive::READ_CAPACITY_16, drive::READ_16, drive::WRITE_16],
    ];
    let rig = Rig::new(DIRECT);
    for shortfall in Shortfall::ALL {
        for quirk in quirks {
            rig.unplug();
            rig.plug(DIRECT, Device::disk(Speed::Super, SERIAL));
            rig.bridge(|it| it.shortfall = shortfall);
            rig.bridge(quirk);
            let mut disk = rig.disk();
            rig.round_trip(&mut disk, 1);
            assert_eq!(disk.take_error(), None);
        }
    }
}

#[test]
fn impossible_requests_are_refused() {
    let rig = Rig::new(DIRECT);
    rig.bridge(|it| (it.drive.sectors, it.drive.is_read_only) = (100, true));
    let mut disk = rig.disk();
    let mut submit = |operation, first, data: &[Segment]| {
        // SAFETY: the segments lie in the model's memory, which outlives the disk.
        unsafe { disk.submit(Tag(0), operation, Sector(first), data) }
    };
    let [empty, odd, sector] = [0, 511, 512].map(|bytes| rig.segment(0, bytes));
    for data in [
        &[][..],
        &[sector, empty],
        &[odd],
        &[sector; MOST_SEGMENTS + 1],
    ] {
        assert_eq!(submit(Operation::Read, 0, data), Err(SubmitError::Shape));
    }
    for first in [100, u64::MAX] {
        assert_eq!(
            submit(Operation::Read, first, &[sector]),
            Err(SubmitError::Beyond)
        );
    }
    assert_eq!(
        submit(Operation::Write, 0, &[sector]),
        Err(SubmitError::ReadOnly)
    );
    for _ in 0..SLOTS {
        assert_eq!(submit(Operation::Read, 99, &[sector]), Ok(()));
    }
    assert_eq!(
        submit(Operation::Read, 99, &[sector]),
        Err(SubmitError::Full)
    );
}

#[test]
fn unmap_is_sent_only_on_request_and_within_the_limit() {
    let rig = Rig::new(DIRECT);
    assert!(!rig.disk().can_discard());
    assert_eq!(
        rig.disk().discard(Tag(0), Sector(8), 8),
        Err(SubmitError::Shape)
    );

    rig.bridge(|it| it.drive.allows_unmap = true);
    let mut disk = rig.open(
        SERIAL,
        Options {
            unmap: true,
            ..Options::default()
        },
    );
    rig.reconnect(&mut disk);
    disk.discard(Tag(0), Sector(8), drive::MAX_UNMAP_SECTORS + 5)
        .unwrap();
    assert_eq!(rig.finish(&mut disk), Ok(Ok(())));
    let split = 8 + u64::from(drive::MAX_UNMAP_SECTORS);
    rig.bridge(|it| assert_eq!(it.drive.unmapped, [8..split, split..split + 5]));
}

#[test]
fn no_interrupt_is_lost_to_a_polled_disk_or_a_scan() {
    let rig = Rig::new(DIRECT);
    rig.plug(SOCKETS[1], Device::disk(Speed::High, "OTHER"));
    rig.machine().races = Some(fastrand::Rng::with_seed(1));
    let (mut disk, mut other) = (rig.disk(), rig.open("OTHER", Options::default()));
    rig.connect(&mut other).unwrap();
    let segments = [rig.segment(0, 512)];
    // Every ring wraps several times.
    for round in 0..300 {
        let start = rig.now();
        rig.submit(
            &mut disk,
            Tag(0),
            [Operation::Write, Operation::Read][round % 2],
            0,
            &segments,
            &[1; 512],
        );
        disk.kick();
        if round % 3 == 0 {
            other.flush(Tag(1)).unwrap();
        }
        let completions = rig.wait(|| {
            other
                .completions(SLOTS, |_, result| result.unwrap())
                .unwrap();
            if round % 5 == 0 {
                let _ = rig.usb.scan().poll();
            }
            rig.serve(&mut disk)
        });
        assert_eq!(completions, Ok(vec![(Tag(0), Ok(()))]));
        assert!(
            rig.now() < start + 2 * MS,
            "round {round} waited for the timer"
        );
        rig.reclaim(&segments);
    }
}

#[test]
fn closing_a_disk_lowers_its_interrupt_and_reopening_restores_it() {
    let rig = Rig::new(DIRECT);
    let disk = rig.disk();
    rig.scan().unwrap();
    assert!(rig.machine().is_interrupting());
    drop(disk);
    assert!(!rig.machine().is_interrupting());
    let (mut disk, start) = (rig.disk(), rig.now());
    rig.round_trip(&mut disk, 0);
    assert!(rig.now() < start + 2 * MS);
}
