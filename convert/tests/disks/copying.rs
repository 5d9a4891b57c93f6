//! Extents are read offline, and copied to a pool on another disk.

use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::CopyPlan;
use storage::label::PoolLabel;

use crate::conversion::used_disk;
use crate::disk::Disk;
use crate::old_disk::{MIB, NewDisk};

/// The blocks among 0 and 200 whose checksums count, and which fail them.
fn damaged_blocks(volume: &str) -> &'static [u64] {
    match volume {
        "logs" | "snapshot" => &[0, 200],
        "data" | "alone" => &[200],
        _ => &[],
    }
}

#[test]
fn an_export_finds_the_blocks_that_fail_a_trusted_checksum() {
    let mut old = used_disk(0);
    let extents = old.extents();
    for (entry, volume) in extents.table.volumes().iter().enumerate() {
        let (mut bytes, mut damaged) = (0, Vec::new());
        let Ok(()) = extents.read_volume(&mut old.disk, entry, &mut |segment| {
            bytes += segment.bytes.len() as u64;
            damaged.extend(segment.mismatches.iter().map(|it| it / 4096));
            Ok::<_, std::convert::Infallible>(())
        });
        assert_eq!(bytes, volume.extent().sectors() * 512);
        assert_eq!(damaged, damaged_blocks(volume.name().as_str()));
    }
}

#[test]
fn a_copy_fits_its_smallest_target_and_inherits_the_trusted_checksums() {
    let mut old = used_disk(0);
    let extents = old.extents();
    let bytes = CopyPlan::target_bytes(&extents.table, 0).unwrap();
    let partition = |bytes| Extent::new(Sector(63), bytes / 512).unwrap();
    assert!(CopyPlan::new(&extents, partition(bytes - 4 * MIB)).is_none());
    let mut target = Disk::new(bytes, true);
    let former = PoolLabel::new(bytes, 0, 5).unwrap();
    former.format(&mut target, disk_layout::checksum).unwrap();
    let plan = CopyPlan::new(&extents, partition(bytes)).unwrap();
    plan.execute(&mut old.disk, &mut target, old.stale, 7, &mut |_| {})
        .unwrap();

    let mut new = NewDisk::open(target);
    for volume in old.table.volumes() {
        let (name, last) = (volume.name().as_str(), volume.extent().sectors() / 8 - 1);
        for (block, byte) in [(0, 1), (200, 2), (last, 3)] {
            let expected = (!damaged_blocks(name).contains(&block)).then_some(byte);
            assert_eq!(new.read(name, block), expected, "{name}");
        }
    }
    new.write("local", 1, &[9; 4096]).unwrap();
    assert_eq!(new.audit(), Default::default());
}
