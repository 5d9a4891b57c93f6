//! Opens a disk's pool at boot.

use cluster_proto::service::damage::Subject;
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::record::checksum::update;
use storage::label::PoolLabel;
use storage::{Device, Pool};

use crate::damage::DamageReports;
use crate::{alert, memory, warn};

pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    !update(!0, bytes)
}

/// The sizes of the blocks that the heap, a buddy allocator, needs for a pool's tables.
pub(crate) fn heap_blocks(label: &PoolLabel) -> impl Iterator<Item = usize> {
    let sizes = label.large_allocations();
    sizes.map(|bytes| bytes.next_power_of_two().max(PAGE_SIZE as usize))
}

/// Adds the memory for a pool to the heap. Returns false, with an alert, if the board has too little.
pub(crate) fn grow_heap(label: &PoolLabel) -> bool {
    let mib = heap_blocks(label).sum::<usize>().div_ceil(1 << 20);
    let has_grown =
        mib < memory::free_mib() && heap_blocks(label).all(|it| memory::grow_heap(it).is_some());
    if !has_grown {
        alert!(
            DiskErrors,
            "disk: its pool needs {mib} MiB of memory, which this board lacks"
        );
    }
    has_grown
}

/// Opens the pool, for which the heap has been [grown](grow_heap), repairs its label, and reports any damage.
#[cold]
pub(super) fn open(
    label: &PoolLabel,
    device: &mut dyn Device,
    damage: &DamageReports,
) -> Option<Pool> {
    let pool = label.open(device, checksum).inspect_err(|error| {
        alert!(
            DiskErrors,
            "disk: no volumes: {error} (hearth volume check DISK)"
        );
        damage.metadata_damaged(Subject::Table);
    });
    let pool = pool.ok()?;
    match label.repair(device, checksum) {
        Ok(false) => {}
        Ok(true) => {
            warn!("disk: a copy of its label was damaged or missing, and is repaired");
            damage.metadata_repaired(Subject::TableCopy);
        }
        Err(_) => {
            warn!("disk: a copy of its label is damaged, and cannot be repaired");
            damage.metadata_damaged(Subject::TableCopy);
        }
    }
    Some(pool)
}

#[cfg(test)]
mod tests {
    use crate::testing::FakeDisk;

    #[test]
    fn a_pool_whose_first_erase_block_is_lost_opens_and_gets_its_label_back() {
        let fake = FakeDisk::with_pool();
        let label = fake.read(0, 16);
        fake.write(0, &vec![0xff; 4 << 20]);
        let disk = fake.boot();
        assert!(disk.can_hold_journal() && disk.has_large_journal() && disk.table().is_none());
        assert_eq!(fake.read(0, 16), label);
    }

    #[test]
    fn a_pool_that_does_not_open_is_left_alone() {
        let fake = FakeDisk::with_pool();
        for mib in [0, 12, 16] {
            fake.write(mib * 2048, &vec![0xff; 1 << 20]);
        }
        assert!(!fake.boot().can_hold_journal());
        assert_eq!(fake.read(0, 1), [0xff; 512]);
    }
}
