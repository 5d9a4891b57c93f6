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
use el2_hyp::device::virtio::block::disk::DmaSegment;
use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::checksums::Sum;
use hearth_convert::extents::metadata::PAYLOAD_BYTES;
use hearth_convert::extents::table::BLOCK_SECTORS;
use platform::disk::{Flush, SubmitError};

use super::access::{ExtentAccess, MetadataPayload};
use crate::disk::ReplicaIo;
use crate::replication::{
    DeliverRead, MAX_STORE_REQUESTS, Store, StoreCompletion, StoreRequest, VolumeSizes,
    newest_metadata,
};

const _: () = assert!(ReplicaMetadata::BYTES + IntentRecord::BYTES <= PAYLOAD_BYTES);

/// An update of the replica metadata in progress: one sector for each volume, then a flush.
struct MetadataWrite {
    /// The protocol's tag for the update; `None` if only the write intents have changed.
    tag: Option<Tag>,
    payload: MetadataPayload,
    /// How many sectors were submitted. `written` counts the completions, the flush's included.
    submitted: usize,
    written: usize,
    is_flushing: bool,
    has_failed: bool,
}

/// The volumes of one replica group on extents.
pub struct ExtentStore<A> {
    access: A,
    metadata_write: Option<MetadataWrite>,
    changes: Changes<Box<[u64]>>,
    intents: WriteIntents,
    completions: VecDeque<StoreCompletion>,
    /// A metadata update has ended since the last poll. Writes may have been waiting for their intents.
    has_written_metadata: bool,
}

/// Each volume's index and extent.
fn volumes(access: &impl ExtentAccess) -> impl Iterator<Item = (u8, Extent)> {
    (0..).map_while(|volume| Some((volume, access.extent(volume)?)))
}

impl<A: ExtentAccess> ExtentStore<A> {
    /// Opens the volumes, with the write intents that their metadata has.
    #[cold]
    pub fn open(access: A) -> Self {
        let extents: Vec<_> = volumes(&access)
            .map(|(_, it)| (it.first().0, it.sectors()))
            .collect();
        let sizes: VolumeSizes = extents.iter().map(|it| it.1).collect();
        let records = volumes(&access).map(|(volume, _)| {
            IntentRecord::read(&access.metadata(volume)?[ReplicaMetadata::BYTES..])
        });
        Self {
            intents: WriteIntents::new(&extents, records),
            access,
            metadata_write: None,
            changes: Changes::new(Regions::of(&sizes), |words| {
                alloc::vec![0; words].into_boxed_slice()
            }),
            completions: VecDeque::with_capacity(MAX_STORE_REQUESTS),
            has_written_metadata: false,
        }
    }

    /// Returns what the store was opened with.
    pub fn close(self) -> A {
        self.access
    }

    /// What the store was opened with.
    pub fn access(&self) -> &A {
        &self.access
    }

    /// The same, to change it.
    pub fn access_mut(&mut self) -> &mut A {
        &mut self.access
    }

    /// Unsettles all checksums, because the volumes have been or will be written without them.
    pub fn distrust_checksums(&mut self) {
        self.intents.unsettle();
    }

    /// Whether the protocol waits for an update of the metadata.
    pub fn is_writing_metadata(&self) -> bool {
        self.metadata_write
            .as_ref()
            .is_some_and(|it| it.tag.is_some())
    }

    /// The disk sector at which a range starts; `None` if the range exceeds its volume.
    fn first(&self, range: SectorRange) -> Option<Sector> {
        let extent = self.access.extent(range.volume)?;
        Some(extent.part(range.first, range.sectors.into())?.first())
    }

    /// Whether a mismatch of the block at that sector proves damage. None if none of its volumes has the sector.
    pub fn is_checksum_settled(&self, at: Sector) -> Option<bool> {
        let mut volumes = volumes(&self.access);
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

    /// Takes the completion of the request with this purpose and ID: the protocol's tag, or the slot of a guest's read.
    pub fn complete(&mut self, io: ReplicaIo, id: u32, succeeded: bool) {
        let request = match (io, &mut self.metadata_write) {
            (ReplicaIo::Protocol, _) => StoreRequest::Protocol(Tag(id)),
            (ReplicaIo::GuestRead, _) => StoreRequest::GuestRead(id as u8),
            (ReplicaIo::Metadata, Some(write)) => {
                write.written += 1;
                write.has_failed |= !succeeded;
                return;
            }
            (ReplicaIo::Metadata, None) => return,
        };
        self.completions.push_back(StoreCompletion {
            request,
            outcome: succeeded.into(),
        });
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
            submitted: 0,
            written: 0,
            is_flushing: false,
            has_failed: false,
        });
    }

    /// Submits as much of the metadata update as the disk's queue takes.
    #[cold]
    fn poll_metadata_write(&mut self) {
        let Some(write) = &mut self.metadata_write else {
            return;
        };
        let all = volumes(&self.access).count();
        while write.submitted < all {
            match self
                .access
                .write_metadata(write.submitted as u8, &write.payload)
            {
                Ok(()) => {}
                Err(SubmitError::Full) => return,
                Err(_) => (write.written, write.has_failed) = (write.written + 1, true),
            }
            write.submitted += 1;
        }
        if write.written < all {
            return;
        }
        if !write.is_flushing && !write.has_failed {
            match self.access.flush(ReplicaIo::Metadata, 0) {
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

impl<A: ExtentAccess> Store for ExtentStore<A> {
    fn sizes(&self) -> VolumeSizes {
        volumes(&self.access).map(|it| it.1.sectors()).collect()
    }

    #[cold]
    fn metadata(&self) -> ReplicaMetadata {
        let read = |(volume, _)| ReplicaMetadata::read(&self.access.metadata(volume)?);
        newest_metadata(volumes(&self.access).filter_map(read))
    }

    fn acquire_ring(&mut self) -> bool {
        self.access.acquire_ring()
    }

    fn release_ring(&mut self) {
        self.access.release_ring();
    }

    fn read_for_guest(&mut self, slot: u8, range: SectorRange, buffers: &[DmaSegment]) -> bool {
        self.first(range).is_some_and(|first| {
            // Prefetches the checksums, so that they are cached when the data arrives.
            let _ = self.access.find_checksum(first);
            self.access.read_for_guest(slot, first, buffers)
        })
    }

    fn checksum_of(&self, block: &[u8; BLOCK]) -> u32 {
        A::checksum_of(block).to_bits()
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
            self.access.save_checksums();
        }
        if self.intents.awaits_checksums()
            && let Poll::Ready(succeeded) = self.access.poll_save()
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
        self.metadata_write = None;
        self.intents.end_record(false);
        self.completions.clear();
        self.access.lose_disk();
    }
}

impl<A: ExtentAccess> Board for ExtentStore<A> {
    type Map = Box<[u64]>;

    fn changes(&mut self) -> &mut Changes<Box<[u64]>> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        self.access.ring_mut(at, bytes)
    }

    fn submit(&mut self, tag: Tag, operation: Operation, range: SectorRange, at: usize) -> bool {
        if !self.access.can_update_checksums() {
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
        match self
            .access
            .transfer(tag, operation, first, at, range.bytes())
        {
            Ok(()) => {
                match operation {
                    Operation::Write => {
                        self.access.update_checksums(first, at, range.bytes());
                        self.access.clear_damage(range);
                    }
                    // Prefetches the checksums, so that they are cached when the data arrives.
                    Operation::Read => _ = self.access.find_checksum(first),
                }
                true
            }
            Err(SubmitError::Full) => false,
            Err(_) => self.complete_early(tag, false),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        match self.access.flush(ReplicaIo::Protocol, tag.0) {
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
        let has_room = self.access.can_update_checksums();
        if let Some(first) = self.first(range).filter(|_| has_room) {
            self.access.update_checksums(first, at, range.bytes());
            self.access.clear_damage(range);
        }
        has_room
    }

    fn verify(&mut self, range: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        let sectors = (self.first(range)?.0..).step_by(BLOCK_SECTORS as usize);
        for (bit, sector) in sectors.take(range.bytes() / BLOCK).enumerate() {
            match self.access.find_checksum(Sector(sector)) {
                Poll::Pending => return None,
                Poll::Ready(None) => {}
                Poll::Ready(Some(sum))
                    if sum == A::checksum_of(self.access.ring(at + bit * BLOCK, BLOCK)) =>
                {
                    verified.right |= 1 << bit
                }
                Poll::Ready(Some(_)) => verified.wrong |= 1 << bit,
            }
        }
        Some(verified)
    }

    fn checksum(&mut self, block: SectorRange) -> Poll<u32> {
        let sum = self
            .first(block)
            .map_or(Poll::Ready(None), |it| self.access.find_checksum(it));
        sum.map(|it| it.map_or(NO_CHECKSUM, Sum::to_bits))
    }

    fn set_checksum(&mut self, block: SectorRange, checksum: u32) -> bool {
        let has_room = self.access.can_update_checksums();
        if let Some(first) = self.first(block).filter(|_| has_room) {
            self.access.set_checksum(first, Sum::from_bits(checksum));
        }
        has_room
    }

    fn intents(&mut self) -> Option<&mut WriteIntents> {
        Some(&mut self.intents)
    }

    fn report(&mut self, block: SectorRange, found: Damage) {
        self.access.report_damage(block, found);
    }
}
