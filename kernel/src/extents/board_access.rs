//! Connects an [`ExtentStore`] to the board's disk driver, metadata sectors and checksum cache.

use core::task::Poll;

use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{Damage, Operation, Tag};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::checksums::Sum;
use hearth_convert::extents::metadata;
use hearth_convert::extents::table::BLOCK_SECTORS;
use platform::disk::{self as driver, Flush, SubmitError};

use super::access::{ExtentAccess, MetadataPayload};
use super::checksums::ChecksumCache;
use super::store::ExtentStore;
use crate::disk::{DiskDriver, DmaBuffer, ReplicaIo, Requester, VolumeError};
use crate::replication::{GroupDisk, ReplicaParts, Store as _};

/// One group's share of a disk with extents.
pub struct BoardExtents<D: 'static> {
    disk: GroupDisk<D>,
    checksums: &'static ChecksumCache,
    /// A metadata sector for each volume; `None` once the disk is broken, since it may still read them.
    sectors: Option<DmaBuffer>,
    /// The destination of a sector that is prepared, but has not fitted into the disk's queue yet.
    prepared: Option<Sector>,
    /// The number of the last save of the checksums.
    save: u64,
}

impl<D: DiskDriver> BoardExtents<D> {
    /// Opens a store on the volumes. `was_local` means that a running guest has written to them without checksums.
    #[cold]
    pub fn open_store(
        disk: GroupDisk<D>,
        checksums: &'static ChecksumCache,
        was_local: bool,
    ) -> Result<ExtentStore<Self>, VolumeError> {
        if disk.parts.disk.holders().replicas() + disk.volumes.len() > metadata::SECTORS {
            return Err(VolumeError::TooManyReplicas);
        }
        let sectors = DmaBuffer::new(PAGE_SIZE as u32).ok_or(VolumeError::Memory)?;
        checksums.enable(disk.parts.disk);
        let mut store = ExtentStore::open(Self {
            disk,
            checksums,
            sectors: Some(sectors),
            prepared: None,
            save: 0,
        });
        if was_local || !checksums.are_enabled() {
            store.distrust_checksums();
        }
        Ok(store)
    }

    /// Closes a store, and frees its buffer unless the disk may be using it.
    #[cold]
    pub fn close_store(store: ExtentStore<Self>) {
        if store.is_idle()
            && let Some(sectors) = store.close().sectors
        {
            sectors.free();
        }
    }

    fn tag(&self, io: ReplicaIo, id: u32) -> driver::Tag {
        Requester::Replica(self.disk.group, io).tag(id)
    }
}

impl<D: DiskDriver> ExtentAccess for BoardExtents<D> {
    fn extent(&self, volume: u8) -> Option<Extent> {
        Some(self.disk.volumes.get(usize::from(volume))?.extent)
    }

    #[cold]
    fn metadata(&self, volume: u8) -> Option<MetadataPayload> {
        let name = &self.disk.volumes.get(usize::from(volume))?.name;
        self.disk.parts.disk.metadata().find(name).copied()
    }

    fn acquire_ring(&mut self) -> bool {
        self.disk.ring.acquire()
    }

    fn release_ring(&mut self) {
        self.disk.ring.release();
    }

    fn ring(&mut self, at: usize, bytes: usize) -> &[u8] {
        self.disk.ring.buffer().read(at, bytes)
    }

    fn ring_mut(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        self.disk.ring.buffer().part(at, bytes)
    }

    fn transfer(
        &mut self,
        tag: Tag,
        operation: Operation,
        first: Sector,
        at: usize,
        bytes: usize,
    ) -> Result<(), SubmitError> {
        let ReplicaParts { disk, .. } = self.disk.parts;
        let direction = match operation {
            Operation::Read => driver::Operation::Read,
            Operation::Write => driver::Operation::Write,
        };
        let tag = self.tag(ReplicaIo::Protocol, tag.0);
        let segment = self.disk.ring.buffer().segment(at, bytes);
        // SAFETY: the protocol reserves this range of the ring until the completion, and only an idle group is freed.
        unsafe { disk.submit_segment(tag, direction, first, segment) }
    }

    fn read_for_guest(&mut self, slot: u8, first: Sector, buffers: &[DmaSegment]) -> bool {
        let tag = self.tag(ReplicaIo::GuestRead, slot.into());
        // SAFETY: these are the buffers of the guest's read, which ends only after the disk's completion.
        unsafe { self.disk.parts.disk.read_for_guest(tag, first, buffers) }.is_ok()
    }

    #[cold]
    fn write_metadata(&mut self, volume: u8, payload: &MetadataPayload) -> Result<(), SubmitError> {
        let (disk, tag) = (self.disk.parts.disk, self.tag(ReplicaIo::Metadata, 0));
        let sectors = self.sectors.as_mut().ok_or(SubmitError::ReadOnly)?;
        let offset = usize::from(volume) * SECTOR_BYTES as usize;
        let sector = match self.prepared {
            Some(sector) => sector,
            None => {
                let name = &self.disk.volumes[usize::from(volume)].name;
                let (sector, bytes) = disk
                    .update_metadata(name, payload)
                    .ok_or(SubmitError::Beyond)?;
                sectors.part(offset, bytes.len()).copy_from_slice(&bytes);
                sector
            }
        };
        let segment = sectors.segment(offset, SECTOR_BYTES as usize);
        // SAFETY: this sector is not rewritten before the completion, and only an idle store's buffer is freed.
        let result = unsafe { disk.submit_segment(tag, driver::Operation::Write, sector, segment) };
        self.prepared = (result == Err(SubmitError::Full)).then_some(sector);
        result
    }

    fn flush(&mut self, io: ReplicaIo, id: u32) -> Result<Flush, SubmitError> {
        self.disk.parts.disk.flush_replica(self.tag(io, id))
    }

    fn lose_disk(&mut self) {
        self.sectors = None;
        self.disk.ring.quarantine();
    }

    fn checksum_of(block: &[u8]) -> Sum {
        Sum::of(block)
    }

    fn find_checksum(&mut self, block: Sector) -> Poll<Option<Sum>> {
        self.checksums.find(block)
    }

    fn can_update_checksums(&self) -> bool {
        self.checksums.can_update()
    }

    fn update_checksums(&mut self, first: Sector, at: usize, bytes: usize) {
        self.checksums.update(first, self.ring(at, bytes));
    }

    fn set_checksum(&mut self, block: Sector, checksum: Option<Sum>) {
        match checksum {
            Some(sum) => self.checksums.set(block, sum),
            None => self.checksums.clear(block),
        }
    }

    fn save_checksums(&mut self) {
        self.save = self.checksums.request_save();
    }

    fn poll_save(&mut self) -> Poll<bool> {
        self.checksums.poll_save(self.save)
    }

    fn report_damage(&mut self, block: SectorRange, damage: Damage) {
        if let Some(volume) = self.disk.volumes.get(usize::from(block.volume)) {
            self.disk
                .report_block(volume.name.as_str(), block.first / BLOCK_SECTORS, damage);
        }
    }

    fn clear_damage(&mut self, range: SectorRange) {
        self.disk.clear_damage(range);
    }
}
