//! A replica's [`Store`] on a disk with extents.
//!
//! The store maps volume offsets to disk sectors, keeps the block checksums current, and writes the replica metadata.
//! That metadata includes the *write intents*: the regions whose checksums may be stale after a power cut.
//! A write waits until its region is recorded there.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::replication::changes::{Changes, Regions};
use cluster_proto::replication::intents::{IntentRecord, WriteIntents};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{
    BLOCK, Board, Damage, NO_CHECKSUM, Operation, ReplicaMetadata, Tag, Verified,
};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::volume::checksums::Sum;
use el2_hyp::volume::metadata::{self, PAYLOAD_BYTES};
use el2_hyp::volume::table::BLOCK_SECTORS;
use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::{self as driver, Flush, SubmitError};

use super::checksums::ChecksumCache;
use super::parts::ReplicaParts;
use super::store::{
    DeliverRead, MAX_STORE_REQUESTS, Store, StoreCompletion, StoreRequest, VolumeSizes,
    newest_metadata,
};
use super::volumes::{GroupDisk, Volume};
use crate::disk::{
    BoardDisk, Completion, DiskDriver, DmaBuffer, ReplicaIo, Requester, VolumeError,
};

const _: () = assert!(ReplicaMetadata::BYTES + IntentRecord::BYTES <= PAYLOAD_BYTES);

/// An update of the replica metadata in progress: one sector for each volume, then a flush.
struct MetadataWrite {
    /// The protocol's tag for the update; `None` if only the write intents have changed.
    tag: Option<Tag>,
    payload: [u8; PAYLOAD_BYTES],
    /// The destination of a sector that is prepared, but has not fitted into the disk's queue yet.
    next: Option<Sector>,
    /// How many sectors were submitted. `written` counts the completions, the flush's included.
    submitted: usize,
    written: usize,
    is_flushing: bool,
    has_failed: bool,
}

/// The volumes and buffers of one replica group.
pub struct ExtentStore<D: 'static> {
    disk: GroupDisk<D>,
    checksums: &'static ChecksumCache,
    /// The sectors of a metadata update; `None` once the disk is broken.
    sectors: Option<DmaBuffer>,
    metadata_write: Option<MetadataWrite>,
    changes: Changes<Box<[u64]>>,
    intents: WriteIntents,
    /// The number of the checksum write-back that the intents are waiting for.
    save: u64,
    completions: VecDeque<StoreCompletion>,
    /// A metadata update has ended since the last poll. Writes may have been waiting for their intents.
    has_written_metadata: bool,
}

/// Loads the write intents from the volumes' metadata.
fn read_intents(disk: &BoardDisk<impl DiskDriver>, volumes: &[Volume]) -> WriteIntents {
    let extents = volumes
        .iter()
        .map(|it| (it.extent.first().0, it.extent.sectors()));
    let marks = disk.metadata();
    let record = |it: &Volume| IntentRecord::read(&marks.find(&it.name)?[ReplicaMetadata::BYTES..]);
    WriteIntents::new(&extents.collect::<Vec<_>>(), volumes.iter().map(record))
}

impl<D: DiskDriver> ExtentStore<D> {
    /// Opens the volumes. `was_local` means that a running guest has written to them without checksums.
    #[cold]
    pub fn new(
        disk: GroupDisk<D>,
        checksums: &'static ChecksumCache,
        was_local: bool,
    ) -> Result<Self, VolumeError> {
        let board_disk = disk.parts.disk;
        if board_disk.holders().replicas() + disk.volumes.len() > metadata::SECTORS {
            return Err(VolumeError::TooManyReplicas);
        }
        let sectors = DmaBuffer::new(PAGE_SIZE as u32).ok_or(VolumeError::Memory)?;
        checksums.enable(board_disk);
        let sizes: VolumeSizes = disk.volumes.iter().map(|it| it.extent.sectors()).collect();
        let mut intents = read_intents(board_disk, &disk.volumes);
        if was_local || !checksums.are_enabled() {
            intents.unsettle();
        }
        Ok(Self {
            disk,
            checksums,
            sectors: Some(sectors),
            metadata_write: None,
            changes: Changes::new(Regions::of(&sizes), |words| {
                alloc::vec![0; words].into_boxed_slice()
            }),
            intents,
            save: 0,
            completions: VecDeque::with_capacity(MAX_STORE_REQUESTS),
            has_written_metadata: false,
        })
    }

    /// The disk sector at which a range starts; `None` if the range exceeds its volume.
    fn first(&self, range: SectorRange) -> Option<Sector> {
        let volume = self.disk.volumes.get(usize::from(range.volume))?;
        Some(
            volume
                .extent
                .part(range.first, range.sectors.into())?
                .first(),
        )
    }

    /// Whether a mismatch of the block at that sector proves damage. None if none of its volumes has the sector.
    pub fn is_checksum_settled(&self, at: Sector) -> Option<bool> {
        let mut volumes = (0..).zip(self.disk.volumes.iter().map(|it| it.extent));
        let (volume, extent) = volumes.find(|it| (it.1.first()..it.1.end()).contains(&at))?;
        Some(self.intents.is_settled(&SectorRange {
            volume,
            first: at.0 - extent.first().0,
            sectors: 1,
        }))
    }

    /// Completes a request whose result is known without a further completion from the disk. Returns true.
    fn complete_early(&mut self, tag: Tag, succeeded: bool) -> bool {
        self.completions.push_back(StoreCompletion {
            request: StoreRequest::Protocol(tag),
            outcome: succeeded.into(),
        });
        true
    }

    /// Takes the disk's completions.
    pub fn complete(&mut self, io: ReplicaIo, completions: &[Completion]) {
        for done in completions {
            let succeeded = done.result.is_ok();
            let request = match (io, &mut self.metadata_write) {
                (ReplicaIo::Protocol, _) => StoreRequest::Protocol(Tag(done.id())),
                (ReplicaIo::GuestRead, _) => StoreRequest::GuestRead(done.id() as u8),
                (ReplicaIo::Metadata, Some(write)) => {
                    write.written += 1;
                    write.has_failed |= !succeeded;
                    continue;
                }
                (ReplicaIo::Metadata, None) => continue,
            };
            self.completions.push_back(StoreCompletion {
                request,
                outcome: succeeded.into(),
            });
        }
    }

    #[cold]
    fn begin_metadata_write(&mut self, tag: Option<Tag>, mark: &ReplicaMetadata) {
        let mut payload = [0; PAYLOAD_BYTES];
        payload[..ReplicaMetadata::BYTES].copy_from_slice(&mark.to_bytes());
        payload[ReplicaMetadata::BYTES..][..IntentRecord::BYTES]
            .copy_from_slice(&self.intents.begin_record().to_bytes());
        self.metadata_write = Some(MetadataWrite {
            tag,
            payload,
            next: None,
            submitted: 0,
            written: 0,
            is_flushing: false,
            has_failed: false,
        });
    }

    /// Submits as much of the metadata update as the disk's queue takes.
    #[cold]
    fn poll_metadata_write(&mut self) {
        let (Some(write), disk) = (&mut self.metadata_write, self.disk.parts.disk) else {
            return;
        };
        let Some(sectors) = &mut self.sectors else {
            return self.end_metadata_write(false);
        };
        let all = self.disk.volumes.len();
        let tag = Requester::Replica(self.disk.group, ReplicaIo::Metadata).tag(0);
        while write.submitted < all {
            let at = write.submitted;
            let offset = at * SECTOR_BYTES as usize;
            if write.next.is_none() {
                let made = disk.update_metadata(&self.disk.volumes[at].name, &write.payload);
                let Some((sector, bytes)) = made else {
                    (write.submitted, write.written, write.has_failed) = (all, all, true);
                    break;
                };
                sectors.part(offset, bytes.len()).copy_from_slice(&bytes);
                write.next = Some(sector);
            }
            let Some(sector) = write.next else { break };
            let segment = sectors.segment(offset, SECTOR_BYTES as usize);
            // SAFETY: the buffer is neither rewritten nor freed before this metadata update has ended.
            match unsafe { disk.submit_segment(tag, driver::Operation::Write, sector, segment) } {
                Ok(()) => {}
                Err(SubmitError::Full) => return,
                Err(_) => (write.written, write.has_failed) = (write.written + 1, true),
            }
            (write.submitted, write.next) = (at + 1, None);
        }
        if write.written < all {
            return;
        }
        if !write.is_flushing && !write.has_failed {
            match disk.flush_replica(tag) {
                Ok(Flush::Underway) => write.is_flushing = true,
                Ok(Flush::Needless) => write.written = all + 1,
                Err(SubmitError::Full) => return,
                Err(_) => write.has_failed = true,
            }
        }
        if write.has_failed || write.written > all {
            let succeeded = !write.has_failed;
            self.end_metadata_write(succeeded);
        }
    }

    fn end_metadata_write(&mut self, succeeded: bool) {
        self.intents.end_record(succeeded);
        self.has_written_metadata |= succeeded;
        if let Some(tag) = self.metadata_write.take().and_then(|it| it.tag) {
            self.complete_early(tag, succeeded);
        }
    }
}

impl<D> Drop for ExtentStore<D> {
    fn drop(&mut self) {
        if let Some(sectors) = self.sectors.take_if(|_| self.metadata_write.is_none()) {
            sectors.free();
        }
    }
}

impl<D: DiskDriver> Store for ExtentStore<D> {
    fn sizes(&self) -> VolumeSizes {
        self.disk
            .volumes
            .iter()
            .map(|it| it.extent.sectors())
            .collect()
    }

    #[cold]
    fn metadata(&self) -> ReplicaMetadata {
        let table = self.disk.parts.disk.metadata();
        newest_metadata(
            self.disk
                .volumes
                .iter()
                .filter_map(|it| ReplicaMetadata::read(table.find(&it.name)?)),
        )
    }

    fn acquire_ring(&mut self) -> bool {
        self.disk.ring.acquire()
    }

    fn release_ring(&mut self) {
        self.disk.ring.release();
    }

    fn read_for_guest(&mut self, slot: u8, range: SectorRange, buffers: &[DmaSegment]) -> bool {
        let tag = Requester::Replica(self.disk.group, ReplicaIo::GuestRead).tag(slot.into());
        self.first(range).is_some_and(|first| {
            // Prefetches the checksums, so that they are cached when the data arrives.
            let _ = self.checksums.find(first);
            // SAFETY: these are the buffers of the guest's read, which ends only after the disk's completion.
            unsafe { self.disk.parts.disk.read_for_guest(tag, first, buffers) }.is_ok()
        })
    }

    fn checksum_of(&self, block: &[u8; BLOCK]) -> u32 {
        Sum::of(block).to_bits()
    }

    fn collect(&mut self, _: &mut DeliverRead<'_>) {
        if !self.is_idle() {
            self.poll();
        }
    }

    /// Writes the checksums and the metadata that the write intents need.
    fn poll(&mut self) -> bool {
        if self.metadata_write.is_some() {
            self.poll_metadata_write();
        }
        if self.intents.take_save_request() {
            self.save = self.checksums.request_save();
        }
        if self.intents.awaits_checksums()
            && let Poll::Ready(succeeded) = self.checksums.poll_save(self.save)
        {
            self.intents.checksums_written(succeeded);
        }
        if self.metadata_write.is_none() && self.intents.is_due() {
            self.begin_metadata_write(None, &self.metadata());
            self.poll_metadata_write();
        }
        core::mem::take(&mut self.has_written_metadata) || !self.completions.is_empty()
    }

    fn next_completion(&mut self) -> Option<StoreCompletion> {
        self.completions.pop_front()
    }

    fn is_idle(&self) -> bool {
        self.metadata_write.is_none() && !self.intents.awaits_checksums()
    }

    fn lose_disk(&mut self) {
        (self.metadata_write, self.sectors) = (None, None);
        self.intents.end_record(false);
        self.completions.clear();
        self.disk.ring.quarantine();
    }
}

impl<D: DiskDriver> Board for ExtentStore<D> {
    type Map = Box<[u64]>;

    fn changes(&mut self) -> &mut Changes<Box<[u64]>> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        self.disk.ring.buffer().part(at, bytes)
    }

    fn submit(&mut self, tag: Tag, operation: Operation, range: SectorRange, at: usize) -> bool {
        let ReplicaParts { disk, hooks, .. } = self.disk.parts;
        if !self.checksums.can_update() {
            return false;
        }
        let Some(first) = self.first(range) else {
            return self.complete_early(tag, false);
        };
        if operation == Operation::Write {
            match self.intents.may_write(&range) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return self.complete_early(tag, false),
                Poll::Pending => return false,
            }
        }
        let segment = self.disk.ring.buffer().segment(at, range.bytes());
        let disk_tag = Requester::Replica(self.disk.group, ReplicaIo::Protocol).tag(tag.0);
        let direction = match operation {
            Operation::Read => driver::Operation::Read,
            // A snapshot still needs the old contents, and asks for a poll when it has copied them.
            Operation::Write if !hooks.allows_write(first, segment.bytes.into()) => return false,
            Operation::Write => driver::Operation::Write,
        };
        // SAFETY: the protocol reserves this range of the ring until the completion, and only an idle group is freed.
        match unsafe { disk.submit_segment(disk_tag, direction, first, segment) } {
            Ok(()) => {
                match operation {
                    Operation::Write => {
                        self.checksums
                            .update(first, self.disk.ring.buffer().read(at, range.bytes()));
                        self.disk.clear_damage(range);
                    }
                    // Prefetches the checksums, so that they are cached when the data arrives.
                    Operation::Read => _ = self.checksums.find(first),
                }
                true
            }
            Err(SubmitError::Full) => false,
            Err(_) => self.complete_early(tag, false),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        let disk = self.disk.parts.disk;
        match disk
            .flush_replica(Requester::Replica(self.disk.group, ReplicaIo::Protocol).tag(tag.0))
        {
            Ok(Flush::Underway) => true,
            Err(SubmitError::Full) => false,
            needless => self.complete_early(tag, needless.is_ok()),
        }
    }

    fn write_mark(&mut self, tag: Tag, mark: &ReplicaMetadata) -> bool {
        if self.metadata_write.is_some() {
            return false;
        }
        self.begin_metadata_write(Some(tag), mark);
        self.poll_metadata_write();
        true
    }

    fn accept(&mut self, range: SectorRange, at: usize) -> bool {
        let has_room = self.checksums.can_update();
        if let Some(first) = self.first(range).filter(|_| has_room) {
            self.checksums
                .update(first, self.disk.ring.buffer().read(at, range.bytes()));
            self.disk.clear_damage(range);
        }
        has_room
    }

    fn verify(&mut self, range: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        let sectors = (self.first(range)?.0..).step_by(BLOCK_SECTORS as usize);
        let blocks = self
            .disk
            .ring
            .buffer()
            .read(at, range.bytes())
            .chunks_exact(BLOCK);
        for (bit, (block, sector)) in blocks.zip(sectors).enumerate() {
            match self.checksums.find(Sector(sector)) {
                Poll::Pending => return None,
                Poll::Ready(None) => {}
                Poll::Ready(Some(sum)) if sum == Sum::of(block) => verified.right |= 1 << bit,
                Poll::Ready(Some(_)) => verified.wrong |= 1 << bit,
            }
        }
        Some(verified)
    }

    fn checksum(&mut self, block: SectorRange) -> Poll<u32> {
        let sum = self
            .first(block)
            .map_or(Poll::Ready(None), |it| self.checksums.find(it));
        sum.map(|it| it.map_or(NO_CHECKSUM, Sum::to_bits))
    }

    fn set_checksum(&mut self, block: SectorRange, checksum: u32) -> bool {
        let has_room = self.checksums.can_update();
        match (
            self.first(block).filter(|_| has_room),
            Sum::from_bits(checksum),
        ) {
            (Some(first), Some(sum)) => self.checksums.set(first, sum),
            (Some(first), None) => self.checksums.clear(first),
            (None, _) => {}
        }
        has_room
    }

    fn intents(&mut self) -> Option<&mut WriteIntents> {
        Some(&mut self.intents)
    }

    fn report(&mut self, block: SectorRange, found: Damage) {
        if let Some(volume) = self.disk.volumes.get(usize::from(block.volume)) {
            self.disk
                .report_block(volume.name.as_str(), block.first / BLOCK_SECTORS, found);
        }
    }
}
