//! Opening without writing, and getting data out of a pool that refuses to open.

use storage::*;

use crate::damage::{containing, is_data, used_disk};
use crate::disk::{Disk, SECTOR};
use crate::host::{Host, SMALL, checksum};

fn open(mut disk: Disk, mode: OpenMode) -> Result<Host> {
    Ok(Host::with_pool(
        Pool::open_as(&mut disk, Checksums::uniform(checksum), mode)?,
        disk,
        1,
        checksum,
    ))
}

#[test]
fn a_read_only_pool_serves_everything_and_repairs_nothing() {
    let (mut disk, model, _) = used_disk(1);
    let mut seen = std::collections::BTreeSet::new();
    // This damages the first of each pair of equal blocks.
    for (offset, block) in disk.current.0.clone().into_iter().rev() {
        if !is_data(&block)
            && !seen.insert(block.clone())
            && disk.current.0.values().filter(|it| **it == block).count() == 2
            && offset >= 2 * ERASE_BYTES
        {
            disk.corrupt(offset, b"rot");
        }
    }
    disk.corrupt(0, &vec![0; ERASE_BYTES as usize]);
    for mode in [OpenMode::ReadOnly, OpenMode::Salvage] {
        let mut host = open(disk.clone(), mode).unwrap();
        assert_eq!(model.verify(&mut host), 0);
        assert_eq!(host.create("new", Kind::Thin, 1), Err(Error::DiskFailed));
        host.settle();
        assert!(host.audit().degraded_nodes > 0);
        assert_eq!(
            (host.io.disk.counts.written, host.io.disk.counts.flushes),
            (0, 0)
        );
    }
}

/// `data` has 7 in the trees of the last two checkpoints. The log has 8, and then two more datasets.
fn disk() -> Disk {
    let mut host = Host::new(SMALL, 1, false);
    let volume = host.create("data", Kind::Thin, 32).unwrap();
    host.fill(volume, 0..2, 7).unwrap();
    host.settle();
    host.create("applied", Kind::Thin, 1).unwrap();
    host.settle();
    host.fill(volume, 0..1, 8).unwrap();
    for name in ["first", "second"] {
        host.sync();
        host.snapshot(volume, name).unwrap();
    }
    host.sync();
    host.power_cut()
}

#[test]
fn a_salvage_goes_without_what_is_damaged_in_both_copies_and_says_so() {
    for (text, lost_pages, lost_log) in [("first", 0, true), ("applied", 1, false)] {
        let mut disk = disk();
        for block in containing(&disk, text.as_bytes()) {
            let at = disk.current.0[&block]
                .windows(text.len())
                .position(|it| it == text.as_bytes())
                .unwrap();
            disk.corrupt(block + (at - at % SECTOR) as u64, b"rot");
        }
        assert_eq!(
            open(disk.clone(), OpenMode::ReadOnly).err(),
            Some(Error::Damaged)
        );
        let mut host = open(disk, OpenMode::Salvage).unwrap();
        assert_eq!(host.read(host.id("data"), 0..3), [8, 7, 0].map(Some));
        let health = host.pool.health();
        assert_eq!((health.lost_pages, health.lost_log), (lost_pages, lost_log));
        assert!(host.pool.find(text).is_none());
    }
}

#[test]
fn a_truncated_disk_gives_up_even_a_snapshot_that_has_no_tree_yet() {
    let mut disk = disk();
    (disk.bytes, disk.may_be_truncated) = (16 << 20, true);
    let mut host = open(disk, OpenMode::Salvage).unwrap();
    assert_eq!(host.read(host.id("second"), 0..3), [8, 7, 0].map(Some));
    let mut ranges = host.walk("second", Pool::next_data);
    ranges.retain(|it| matches!(it, Changed::ToData(_)));
    assert_eq!(ranges, [Changed::ToData(0..16)]);
}
