//! Loads and repairs the volume table of a disk with extents, and converts that disk if a request says so.

use cluster_proto::service::damage::Subject;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::Request;
use hearth_convert::extents::metadata::{self, MetadataTable, REGION_BYTES};
use hearth_convert::extents::table::{COPY_BYTES, Condition, Copies, Table, TableError};
use platform::disk::Failure;
use storage::label::PoolLabel;

use super::{BlockingIo, BootError, DiskContents};
use crate::disk::{DiskDriver, IoResult, pool_boot};
use crate::{alert, info, warn};

impl DiskContents {
    /// Returns the label if the extents have become a pool.
    #[inline(never)]
    pub(super) fn convert_on_request(
        &mut self,
        io: &mut BlockingIo<'_, impl DiskDriver>,
        partition: Extent,
    ) -> Result<Option<PoolLabel>, BootError> {
        let Some(mut table) = self.table.take() else {
            return Ok(None);
        };
        // Neither the extents nor their journal may be used while it is unknown which format the disk has.
        self.partition = None;
        if io.with_device(partition, |it| {
            pool_boot::convert_on_request(it, partition, &table, &self.metadata)
        })? {
            if let Some(label) = io.find_label(partition)? {
                self.metadata = MetadataTable::NONE;
                return Ok(Some(label));
            }
            // A label that is on the medium but was not read back would outrank the table at a later boot.
            if io
                .write_both_copies(partition.first(), &mut table)?
                .is_err()
            {
                return Err(BootError::Unwritable);
            }
            // The new table has voided the request already, and each boot erases a stale label.
            let _ = io.with_device(partition, Request::withdraw)?;
            self.conversion_has_failed = true;
        }
        (self.partition, self.table) = (Some(partition), Some(table));
        Ok(None)
    }

    #[inline(never)]
    pub(super) fn load_extents(
        &mut self,
        io: &mut BlockingIo<'_, impl DiskDriver>,
        partition: Extent,
        is_readable: bool,
    ) -> Result<(), BootError> {
        let table = io.read_table(partition, is_readable)?;
        self.partition = Some(partition);
        let Some(table) = table else {
            warn!(
                "disk: no volumes: its table is damaged, and the other copy may be outdated \
                 (hearth volume repair-table)"
            );
            return Ok(());
        };
        info!("disk: {} MiB, {} volumes", io.mib(), table.volumes().len());
        let metadata = io.read_metadata(partition.first());
        self.table = Some(table);
        self.metadata = metadata.inspect_err(|error| {
            alert!(
                DiskErrors,
                "disk: the replica metadata was not loaded: {error}"
            )
        })?;
        Ok(())
    }
}

impl<D: DiskDriver> BlockingIo<'_, D> {
    /// Returns the table unless it may be outdated. Makes both copies equal.
    fn read_table(
        &mut self,
        partition: Extent,
        mut is_readable: bool,
    ) -> Result<Option<Table>, BootError> {
        let damage = self.hooks.damage;
        let start = partition.first();
        let mut copies = Copies::default();
        for (at, bytes) in copies.each_mut() {
            is_readable &= self.read_or_zero(Sector(start.0 + at.0), bytes)?.is_ok();
        }
        let (mut table, condition) =
            Table::inspect(&copies, partition.sectors()).map_err(|error| {
                if error != TableError::None || !is_readable {
                    damage.metadata_damaged(Subject::Table);
                }
                BootError::NoTable
            })?;
        if condition == Condition::MaybeOutdated {
            damage.metadata_damaged(Subject::Table);
            return Ok(None);
        }
        if condition != Condition::Paired {
            let (is_writable, was_damaged) = (
                !self.driver.is_read_only(),
                condition == Condition::OneDamaged,
            );
            let is_repaired = is_writable && self.write_both_copies(start, &mut table)?.is_ok();
            if is_repaired && was_damaged {
                warn!("disk: one copy of its table was damaged, and is repaired");
                damage.metadata_repaired(Subject::TableCopy);
            } else if !is_repaired && (was_damaged || is_writable) {
                warn!("disk: one copy of its table was damaged, and cannot be repaired");
                damage.metadata_damaged(Subject::TableCopy);
            }
        }
        Ok(Some(table))
    }

    /// The copy that is written second may be the only good one, so it is touched only after the first is verified.
    fn write_both_copies(
        &mut self,
        start: Sector,
        table: &mut Table,
    ) -> Result<IoResult, BootError> {
        let mut read_back = alloc::vec![0; COPY_BYTES];
        // `table` stays unchanged on failure, so that the next change starts with the same copy again.
        let mut next = table.clone();
        for copy in next.commit_pair() {
            let at = Sector(start.0 + copy.start.0);
            let written = self.write(at, &*copy.bytes)?;
            let flushed = self.flush()?;
            let read = self.read_or_zero(at, &mut read_back)?;
            if written.and(flushed).and(read).is_err() || read_back != *copy.bytes {
                return Ok(Err(Failure::Medium));
            }
        }
        *table = next;
        Ok(Ok(()))
    }

    fn read_metadata(&mut self, start: Sector) -> Result<MetadataTable, BootError> {
        let mut regions = [const { [0; REGION_BYTES] }; 2];
        for (region, first) in regions.iter_mut().zip(metadata::START) {
            let first = start.0 + first.0;
            if self.read_or_zero(Sector(first), region)?.is_ok() {
                continue;
            }
            // A power cut can leave the sector that was being written unreadable. Its twin in the other region counts.
            for (sector, at) in region.chunks_mut(SECTOR_BYTES as usize).zip(first..) {
                let _ = self.read_or_zero(Sector(at), sector)?;
            }
        }
        Ok(MetadataTable::read([&regions[0], &regions[1]]))
    }
}
