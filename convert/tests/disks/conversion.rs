//! Extents become a pool.

use cluster_proto::ids::BoardSet;
use cluster_proto::replication::ReplicaMetadata;
use disk_layout::checksum;
use fastrand::Rng;
use hearth_convert::extents::ConvertObstacle;
use hearth_convert::extents::table::{Condition, JOURNAL_START, TableError, Volume};
use hearth_convert::extents::{Plan, layout_hash, needed_bytes};
use storage::label::PoolLabel;
use storage::{Device, Kind};

use crate::old_disk::{MIB, NewDisk, OldDisk, lose_erase_block, read_table};

const JOURNAL_BYTES: usize = 992 * 512;

/// Makes `volumes` a replica whose first region is unsettled.
pub fn replicate(old: &mut OldDisk, volumes: &[&Volume], name: u32, members: BoardSet) {
    let layout = layout_hash(&mut volumes.iter().map(|it| it.extent()));
    let mut payload = [0; 32];
    payload[..16].copy_from_slice(
        &ReplicaMetadata {
            name,
            generation: 9,
            members,
        }
        .to_bytes(),
    );
    payload[16..20].copy_from_slice(&(layout | 1 << 24).to_le_bytes());
    payload[24..].copy_from_slice(&1_u64.to_le_bytes());
    for volume in volumes {
        old.set_replica_metadata(volume, payload);
    }
}

/// A disk whose only large free run lies between its volumes. In each, blocks 0 and 200 fail their checksums, and the
/// last one is good.
pub fn used_disk(first_sector: u64) -> OldDisk {
    let mut old = OldDisk::new(160, first_sector);
    let first = old.create("first", 3, false);
    let [local, logs, gap, data] = [("local", 50), ("logs", 1), ("gap", 60), ("data", 7)]
        .map(|(name, mib)| old.create(name, mib, false));
    let [snapshot, alone] = [
        old.create("snapshot", 2, true),
        old.create("alone", 1, false),
    ];
    [first, gap].iter().for_each(|it| old.remove(it));
    for volume in [&local, &logs, &data, &snapshot, &alone] {
        old.write(volume, 0, 1, 0xee);
        old.write(volume, 200, 2, 0xee);
        old.write(volume, volume.extent().sectors() / 8 - 1, 3, 3);
    }
    replicate(&mut old, &[&data, &logs], 77, BoardSet(0b11));
    replicate(&mut old, &[&alone], 78, BoardSet(0b1));
    old.stamp(&snapshot);
    for (byte, start) in (1..).zip(JOURNAL_START) {
        old.disk.corrupt(start.0 * 512, &vec![byte; JOURNAL_BYTES]);
    }
    old
}

fn assert_converted(old: &OldDisk) -> NewDisk {
    let mut new = NewDisk::open(old.disk.clone());
    assert_eq!(new.requests.pool().datasets().count(), 5);
    for volume in old.table.volumes() {
        let (name, blocks) = (volume.name().as_str(), volume.extent().sectors() / 8);
        let found = new.requests.pool().find(name).unwrap();
        assert_eq!(
            (found.properties.kind, found.properties.blocks.into()),
            (Kind::Reserved, blocks)
        );
        assert_eq!(found.metadata().is_read_only, volume.is_read_only());
        assert_eq!(
            found.metadata().replication[..32],
            *old.replicas.find(volume.name()).unwrap_or(&[0; 32])
        );
        let expected = match name {
            "logs" | "snapshot" => [None, None, Some(3)],
            "data" | "alone" => [Some(1), None, Some(3)],
            _ => [Some(1), Some(2), Some(3)],
        };
        assert_eq!(
            [0, 200, blocks - 1].map(|it| new.read(name, it)),
            expected,
            "{name}"
        );
    }
    assert_eq!(new.requests.pool().unverified_bytes(), 61 * MIB - 10 * 4096);
    for (byte, offset) in (1..).zip(new.label.journal_offsets()) {
        let mut area = vec![9; JOURNAL_BYTES + 512];
        new.disk.read(offset, &mut area).unwrap();
        assert!(area == [vec![byte; JOURNAL_BYTES], vec![0; 512]].concat());
    }
    assert_eq!(new.audit(), Default::default());
    assert_eq!(read_table(&mut new.disk), Err(TableError::Version(2)));
    new
}

#[test]
fn a_power_cut_after_any_write_leaves_the_extents_or_the_whole_pool() {
    let (original, mut rng) = (used_disk(63), Rng::with_seed(1));
    let (mut kept, mut converted) = (0, 0);
    for writes in 0.. {
        let mut cut = original.clone();
        cut.disk.writes_left = Some(writes);
        let is_complete = cut.convert(5).is_ok();
        // Once a label is being written, it matters how the write is torn.
        let is_at_label = cut.disk.counts.flushes > 0;
        for _ in 0..if is_at_label { 12 } else { 1 } {
            let mut old = OldDisk {
                disk: cut.disk.after_power_cut([].into_iter(), &mut rng),
                ..original.clone()
            };
            let table = read_table(&mut old.disk);
            if PoolLabel::find(&mut old.disk, checksum).is_some() {
                assert_eq!(table, Err(TableError::Version(2)));
                converted += 1;
            } else {
                let (table, condition) = table.unwrap();
                assert!(
                    table == original.table
                        && condition != Condition::MaybeOutdated
                        && !is_complete
                );
                let mut blocks = original.disk.current.0.range(8 << 10..);
                assert!(blocks.all(|(at, bytes)| old.disk.current.0.get(at) == Some(bytes)));
                old.convert(6).unwrap();
                kept += 1;
            }
            assert_converted(&old);
        }
        // The cut may also take the whole erase block in which the first label was being written.
        if read_table(&mut cut.disk).is_err() {
            cut.disk = cut.disk.after_power_cut([].into_iter(), &mut rng);
            lose_erase_block(&mut cut.disk, 63, 0);
            assert_converted(&cut);
        }
        if is_complete {
            break;
        }
    }
    assert!(kept > 30 && converted > 20, "{kept} {converted}");
}

#[test]
fn converted_volumes_are_overwritten_and_deleted_without_a_leak() {
    let mut old = used_disk(0);
    old.convert(5).unwrap();
    let mut new = assert_converted(&old);
    new.write("data", 200, &[8; 4096]).unwrap();
    new.write("local", 16, &[8; 64 << 10]).unwrap();
    assert_eq!(new.audit(), Default::default());
    assert_eq!(
        [
            new.read("data", 200),
            new.read("local", 31),
            new.read("local", 0)
        ],
        [8, 8, 1].map(Some)
    );
    for id in Vec::from_iter(new.requests.pool().datasets().map(|it| it.id)) {
        new.requests.with_pool(|pool, _| pool.delete(id)).unwrap();
    }
    assert_eq!(
        (new.audit(), new.requests.pool().usage().used),
        Default::default()
    );
}

#[test]
fn a_page_of_checksums_that_is_damaged_or_in_another_place_holds_none() {
    for damaged_byte in [0, 5, 8, 4095] {
        let mut old = used_disk(0);
        let mut volumes = old.table.volumes().iter();
        let logs = volumes.find(|it| it.name().as_str() == "logs").unwrap();
        let offset = old.checksum_page(logs.extent().first().0 / 8 + 200);
        let mut page = [0; 4096];
        old.disk.read(offset, &mut page).unwrap();
        page[damaged_byte] ^= 1;
        // These pass the CRC, and are no page of checksums or another one.
        if matches!(damaged_byte, 5 | 8) {
            let crc = checksum(&page[4..]);
            page[..4].copy_from_slice(&crc.to_le_bytes());
        }
        old.disk.corrupt(offset, &page);
        old.convert(5).unwrap();
        assert_eq!(NewDisk::open(old.disk).read("logs", 200), Some(2));
    }
}

#[test]
fn the_stated_space_is_enough_and_no_data_is_copied() {
    for (mib, first_sector) in [(64, 0), (70, 63), (257, 2048), (1500, 8191)] {
        let with_volume = |size| {
            let mut old = OldDisk::new(mib, first_sector);
            old.create("data", size, false);
            old
        };
        let full = with_volume(mib - 1);
        assert_eq!(
            Plan::new(&full.table, full.partition).err(),
            Some(ConvertObstacle::NoSpace)
        );
        let mut old = with_volume(mib - 1 - needed_bytes(&full.table, full.partition) / MIB);
        old.convert(5).unwrap();
        assert!(old.disk.counts.written < 2 * MIB + mib * MIB / 300);
        let mut new = NewDisk::open(old.disk);
        let usage = new.requests.pool().usage();
        assert!(usage.used + usage.reserved <= usage.capacity, "{usage:?}");
        assert_eq!(new.audit(), Default::default());
    }
}

#[test]
fn a_small_disk_and_a_volume_at_the_end_are_obstacles() {
    let obstacle = |old: &OldDisk| Plan::new(&old.table, old.partition).err();
    assert_eq!(
        obstacle(&OldDisk::new(63, 0)),
        Some(ConvertObstacle::TooSmall)
    );
    let mut old = OldDisk::new(128, 0);
    let gap = old.create("gap", 120, false);
    old.create("last", 4, false);
    old.remove(&gap);
    assert_eq!(obstacle(&old), Some(ConvertObstacle::EndInUse));
}

#[test]
fn what_is_lost_with_the_labels_or_in_the_journal_does_not_pass_for_good() {
    let mut old = OldDisk::new(64, 0);
    old.create("data", 4, false);
    old.disk.unreadable.insert((JOURNAL_START[0].0 + 1) * 512);
    old.convert(5).unwrap();
    lose_erase_block(&mut old.disk, 0, 0);
    let mut new = NewDisk::open(old.disk);
    assert_eq!(
        [0, 767, 768].map(|it| new.read("data", it)),
        [None, None, Some(0)]
    );
    let mut journal = [1; 1536];
    new.disk
        .read(new.label.journal_offsets()[0], &mut journal)
        .unwrap();
    assert_eq!([0, 512, 1024].map(|it| journal[it]), [0, 0xff, 0]);
}
