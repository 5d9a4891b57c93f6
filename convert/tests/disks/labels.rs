//! How a disk with a pool is recognised.

use disk_layout::{CHECKSUMS, checksum};
use hearth_convert::extents::table::TableError;
use storage::dataset_info::{Metadata, Role};
use storage::label::{MIN_DISK_BYTES, PoolLabel};
use storage::{Device, Kind};

use crate::disk::Disk;
use crate::old_disk::{MIB, NewDisk, lose_erase_block, read_table, write_table};
use crate::old_format::TableBuilder;

fn format(mut disk: Disk, first_sector: u64, id: u64) -> NewDisk {
    PoolLabel::new(disk.bytes, first_sector * 512, id)
        .unwrap()
        .format(&mut disk, checksum)
        .unwrap();
    NewDisk::open(disk)
}

fn used(first_sector: u64) -> NewDisk {
    let mut new = format(Disk::new(MIN_DISK_BYTES, true), first_sector, 1);
    let properties = Role::Volume("data").properties(Kind::Thin, 1 << 16, &Metadata::NEW);
    new.requests
        .with_pool(|pool, _| pool.create(properties, None))
        .unwrap();
    // Enough leaves for several slabs.
    (0..64).for_each(|it| new.write("data", it * 1000, &[7; 4096]).unwrap());
    assert_eq!(new.audit(), Default::default());
    new
}

#[test]
fn metadata_survives_any_erase_block_wherever_the_partition_starts() {
    for first_sector in [0, 63, 2048, 7168] {
        let original = used(first_sector);
        assert_eq!(
            original
                .label
                .journal_offsets()
                .map(|it| (it + first_sector * 512) % (4 * MIB)),
            [0; 2]
        );
        for number in 0..=16 {
            let mut disk = original.disk.clone();
            lose_erase_block(&mut disk, first_sector, number);
            assert!(read_table(&mut disk).is_err());
            let mut new = NewDisk::open(disk);
            assert!(matches!(new.read("data", 0), Some(7) | None));
            assert_eq!(new.audit().damaged_nodes, 0, "{first_sector} {number}");
        }
    }
}

#[test]
fn a_full_pool_leaves_the_label_and_the_journal_alone() {
    let mut new = used(63);
    let full = (0..4096).find_map(|chunk| new.write("data", 16 * chunk, &[9; 64 << 10]).err());
    assert_eq!(
        (full, new.audit()),
        (Some(storage::Error::Full), Default::default())
    );
    assert_eq!(new.label.bad_copies(&mut new.disk, checksum), 0);
    let mut journal = vec![1; 8 << 20];
    new.disk
        .read(new.label.journal_offsets()[0], &mut journal)
        .unwrap();
    assert!(journal == vec![0; 8 << 20]);
}

#[test]
fn earlier_releases_see_a_table_of_an_unknown_version_in_either_copy() {
    for lost in [0, MIB / 2] {
        let mut disk = used(0).disk;
        disk.corrupt(lost, &[0; 512]);
        assert_eq!(read_table(&mut disk), Err(TableError::Version(2)));
    }
}

#[test]
fn an_old_pool_does_not_return() {
    let old = used(0).disk;
    let mut again = format(old.clone(), 0, 2).disk;
    lose_erase_block(&mut again, 0, 0);
    assert_eq!(NewDisk::open(again).requests.pool().datasets().count(), 0);

    // An earlier release knows nothing of the third label.
    let (mut table, mut disk) = (TableBuilder::new(old.bytes / 512).build(), old);
    write_table(&mut disk, &mut table);
    assert!(PoolLabel::find(&mut disk, checksum).is_none());
    hearth_convert::extents::erase_stale_label(&mut disk, &table).unwrap();
    lose_erase_block(&mut disk, 0, 0);
    assert!(PoolLabel::find(&mut disk, checksum).is_none());
}

#[test]
fn the_third_label_follows_the_end_of_a_larger_disk_and_a_smaller_one_is_refused() {
    let mut disk = used(0).disk;
    disk.bytes *= 2;
    let mut disk = NewDisk::open(disk).disk;
    lose_erase_block(&mut disk, 0, 0);
    let NewDisk {
        mut disk, label, ..
    } = NewDisk::open(disk);
    disk.bytes = MIN_DISK_BYTES - MIB;
    assert_eq!(
        label.open(&mut disk, CHECKSUMS).err(),
        Some(storage::Error::Damaged)
    );
    assert_eq!(
        label.repair(&mut disk, checksum),
        Err(storage::Error::Damaged)
    );
}

#[test]
fn formatting_writes_little_and_the_label_foretells_the_memory() {
    for bytes in [MIN_DISK_BYTES, 32_000_000_000, 5 << 40] {
        let new = format(Disk::new(bytes, true), 0, 1);
        assert!(new.disk.counts.written <= 96 << 10);
        let (pool, sizes) = (
            new.requests.pool(),
            Vec::from_iter(new.label.large_allocations()),
        );
        assert!(pool.memory_bytes() - sizes.iter().sum::<usize>() < 512 << 10);
        assert!(
            sizes.iter().all(|it| *it <= 32 << 20),
            "the largest block of a board's heap"
        );
        assert_eq!(pool.usage().capacity, new.label.capacity_bytes());
    }
}

#[test]
fn the_label_has_the_documented_bytes() {
    let label = PoolLabel::new(MIN_DISK_BYTES, 0, 0x1122).unwrap();
    let [(offset, sector), ..] = label.copies(MIN_DISK_BYTES, checksum);
    let numbers = [64 * MIB - 512, 0x1122, 4 * MIB, 64 * MIB - (64 << 10)].map(u64::to_le_bytes);
    let mut body = [
        b"HEARTHLB",
        numbers.as_flattened(),
        &[0, 4, 0, 0, 0, 1, 0, 0, 32, 1],
    ]
    .concat();
    body.resize(508, 0);
    assert_eq!(
        (offset, sector),
        (
            64 * MIB - 512,
            [&checksum(&body).to_le_bytes(), &body[..]].concat()
        )
    );
}

#[test]
fn a_blank_label_at_the_end_does_not_get_a_disk_formatted() {
    let mut disk = Disk::new(MIN_DISK_BYTES, true);
    let [(offset, tail), ..] = PoolLabel::blank(disk.bytes, 0)
        .unwrap()
        .copies(disk.bytes, checksum);
    disk.corrupt(offset, &tail);
    assert!(PoolLabel::find(&mut disk, checksum).is_none());
}
