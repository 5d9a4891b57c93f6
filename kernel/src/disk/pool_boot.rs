//! Formats or opens a disk's pool at boot, and finds the memory for it.

use alloc::vec::Vec;

use cluster_proto::service::damage::Subject;
use disk_layout::{CHECKSUMS, checksum};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use storage::label::PoolLabel;
use storage::{Device, Error, Pool};

use super::DiskState;
use crate::damage::DamageReports;
use crate::{alert, memory, random, warn};

/// A conversion or growth lets a pool take at most this fraction of a board's memory.
const MEMORY_PER_POOL: usize = 2;

/// The size of the block that the heap, a buddy allocator, needs for one of a pool's tables.
fn heap_block(bytes: usize) -> usize {
    bytes.next_power_of_two().max(PAGE_SIZE as usize)
}

/// The memory by which the heap grows for these allocations.
fn heap_mib(allocations: &mut dyn Iterator<Item = usize>) -> usize {
    allocations.map(heap_block).sum::<usize>().div_ceil(1 << 20)
}

/// The memory by which the heap grows for a pool.
fn pool_heap_mib(label: &PoolLabel) -> usize {
    heap_mib(&mut label.large_allocations())
}

/// Adds the memory for these allocations to the heap. Returns false if the board has too little.
pub fn grow_heap_by(allocations: &[usize]) -> bool {
    let grow = |bytes: &usize| memory::grow_heap(heap_block(*bytes)).is_some();
    heap_mib(&mut allocations.iter().copied()) < memory::free_mib() && allocations.iter().all(grow)
}

/// True if the board can afford to get such a pool.
pub fn fits_in_memory(label: &PoolLabel) -> bool {
    MEMORY_PER_POOL * pool_heap_mib(label) * memory::FRAMES_PER_MIB <= memory::total_frames()
}

/// Adds the memory for a pool to the heap. Returns false, with an alert, if the board has too little.
pub fn grow_heap(label: &PoolLabel) -> bool {
    let mib = pool_heap_mib(label);
    let has_grown = grow_heap_by(&Vec::from_iter(label.large_allocations()));
    if !has_grown {
        alert!(
            Disk,
            "disk: its pool needs {mib} MiB of memory, which this board lacks"
        );
    }
    has_grown
}

/// Formats the pool of a partition whose label is blank.
#[cold]
pub fn format(device: &mut dyn Device, partition: Extent) -> Option<PoolLabel> {
    let id = u64::from_le_bytes(random::draw());
    let label = PoolLabel::new(device.bytes(), partition.first().0 * SECTOR_BYTES, id)?;
    label.format(device, checksum).ok().map(|()| label)
}

/// Opens the pool, for which the heap has been [grown](grow_heap), repairs its label, and reports any damage.
#[cold]
pub(super) fn open(
    label: &PoolLabel,
    device: &mut dyn Device,
    damage: &DamageReports,
) -> Result<Pool, DiskState> {
    let pool = label.open(device, CHECKSUMS).map_err(|error| {
        if error == Error::Unsupported {
            return DiskState::UnknownFormat;
        }
        alert!(
            DiskErrors,
            "disk: no volumes: {error} (`hearth volume check DISK`)"
        );
        damage.metadata_damaged(Subject::Table);
        DiskState::Damaged
    })?;
    match (pool.lost_copies(), pool.health().failure) {
        (0, _) => {}
        (_, None) => {
            warn!("disk: one copy of some of the pool's metadata was damaged, and is repaired");
            damage.metadata_repaired(Subject::TableCopy);
        }
        (_, Some(_)) => damage.metadata_damaged(Subject::TableCopy),
    }
    let is_enlarged = label.lacks_only_new_tail(device, checksum);
    match label.repair(device, checksum) {
        Ok(false) => {}
        Ok(true) if is_enlarged => {}
        Ok(true) => {
            warn!("disk: a copy of its label was damaged or missing, and is repaired");
            damage.metadata_repaired(Subject::TableCopy);
        }
        Err(_) if label.has_rival(device, checksum) => {
            alert!(
                DiskErrors,
                "disk: no volumes: its new label cannot be written; replace the disk"
            );
            damage.metadata_damaged(Subject::Table);
            return Err(DiskState::Damaged);
        }
        Err(_) => {
            warn!("disk: a copy of its label is damaged, and cannot be repaired");
            damage.metadata_damaged(Subject::TableCopy);
        }
    }
    Ok(pool)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FakeDisk;

    #[test]
    fn a_flashed_card_is_formatted_once_and_forgets_its_earlier_pool() {
        let mut fake = FakeDisk::with_pool().with_volume("old", storage::Kind::Thin, 1);
        let [_, at_start @ ..] = PoolLabel::blank(fake.bytes(), 0)
            .unwrap()
            .copies(fake.bytes(), checksum);
        at_start
            .iter()
            .for_each(|(offset, copy)| FakeDisk::write(&fake, offset / SECTOR_BYTES, copy));
        assert!(fake.boot().can_hold_journal());
        let formatted = FakeDisk::read(&fake, 0, 2);
        assert!(fake.boot().can_hold_journal() && FakeDisk::read(&fake, 0, 2) == formatted);
        let label = PoolLabel::find(&mut fake, checksum).unwrap();
        assert_eq!(
            label.open(&mut fake, CHECKSUMS).unwrap().datasets().count(),
            0
        );
    }

    #[test]
    fn a_pool_whose_first_erase_block_is_lost_opens_and_gets_its_label_back() {
        let fake = FakeDisk::with_pool();
        let label = fake.read(0, 16);
        fake.write(0, &vec![0xff; 4 << 20]);
        let disk = fake.boot();
        assert!(disk.can_hold_journal());
        assert_eq!(fake.read(0, 16), label);
    }

    #[test]
    fn a_pool_is_not_used_while_a_copy_of_the_old_table_cannot_be_replaced() {
        for (second_copy, is_used) in [
            (FakeDisk::with_extents(1 << 15).read(1024, 16), false),
            (vec![0; 512], true),
        ] {
            let fake = FakeDisk::with_pool();
            fake.write(1024, &second_copy);
            fake.state().worn = 1024..1040;
            assert_eq!(fake.boot().can_hold_journal(), is_used);
        }
    }

    #[test]
    fn a_pool_that_does_not_open_is_left_alone() {
        let fake = FakeDisk::with_pool();
        for mib in [0, 12, 16] {
            fake.write(mib * 2048, &vec![0xff; 1 << 20]);
        }
        assert_eq!(fake.boot().state(), DiskState::Damaged);
        assert_eq!(fake.read(0, 1), [0xff; 512]);
    }
}
