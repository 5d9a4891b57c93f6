//! A replica's storage: implements the protocol's [`Board`] trait on the board's disk.
//!
//! The store maps volume offsets to disk sectors, owns the DMA ring for data in flight, keeps the block checksums
//! current, and writes the replica metadata. That metadata includes the *write intents*: the regions whose checksums
//! may be stale after a power cut. A write waits until its region is recorded there.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::replication::changes::{Changes, Regions};
use cluster_proto::replication::intents::{IntentRecord, WriteIntents};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{
    BLOCK, Board, Damage, NO_CHECKSUM, Operation, RING, ReplicaMetadata, Tag, Verified,
};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::volume::checksums::Sum;
use el2_hyp::volume::metadata::{self, PAYLOAD_BYTES};
use el2_hyp::volume::table::BLOCK_SECTORS;
use el2_hyp::volume::{Extent, Label, SECTOR_BYTES, Sector};
use kernel::warn;
use platform::disk::{self as driver, Flush, SubmitError};

use super::checksums;
use crate::disk::{self, BoardDisk, DAMAGE, DmaBuffer, Holder, ReplicaIo, Requester, VolumeError};
use crate::volumes::snapshot;

/// After this many disk errors, only those whose number is a power of two are logged.
const ERRORS_ALWAYS_LOGGED: u64 = 16;
const _: () = assert!(ReplicaMetadata::BYTES + IntentRecord::BYTES <= PAYLOAD_BYTES);

/// A replicated volume on this board's disk.
pub struct Volume {
    pub name: Label,
    pub extent: Extent,
}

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
pub struct Store {
    /// The group's index.
    group: usize,
    pub volumes: Vec<Volume>,
    ring: DmaBuffer,
    sectors: DmaBuffer,
    metadata_write: Option<MetadataWrite>,
    changes: Changes<Box<[u64]>>,
    intents: WriteIntents,
    /// The number of the checksum write-back that the intents are waiting for.
    save: u64,
    /// Requests whose result is known without a further completion from the disk, and whether they succeeded.
    completed_early: heapless::Deque<(Tag, bool), 16>,
}

/// Loads the write intents from the volumes' metadata.
fn read_intents(disk: &BoardDisk, volumes: &[Volume]) -> WriteIntents {
    let extents = volumes
        .iter()
        .map(|it| (it.extent.first().0, it.extent.sectors()));
    let marks = disk.metadata();
    let record = |it: &Volume| IntentRecord::read(&marks.find(&it.name)?[ReplicaMetadata::BYTES..]);
    WriteIntents::new(&extents.collect::<Vec<_>>(), volumes.iter().map(record))
}

impl Store {
    /// Claims the named volumes. They must be free, or be all the local volumes of the guest in slot `from`.
    pub fn new<'a>(
        at: usize,
        names: impl Iterator<Item = &'a str>,
        from: Option<usize>,
    ) -> Result<Self, VolumeError> {
        let disk = disk::disk().ok_or(VolumeError::NoTable)?;
        let mut volumes = Vec::new();
        for name in names {
            let name = Label::new(name).ok_or(VolumeError::Unknown)?;
            match disk.find(&name)? {
                _ if disk.holders().of(&name) != from.map(Holder::Guest) => {
                    return Err(VolumeError::Taken);
                }
                (_, true) => return Err(VolumeError::ReadOnly),
                (extent, false) => volumes.push(Volume { name, extent }),
            }
        }
        if disk.holders().replicas() + volumes.len() > metadata::SECTORS {
            return Err(VolumeError::TooManyReplicas);
        }
        let sectors = DmaBuffer::new(PAGE_SIZE as u32).ok_or(VolumeError::Memory)?;
        let Some(ring) = DmaBuffer::new(RING as u32) else {
            sectors.free();
            return Err(VolumeError::Memory);
        };
        let mut holders = disk.holders();
        match from {
            Some(place) => holders.transfer(Holder::Guest(place), Holder::Group(at)),
            None => volumes
                .iter()
                .for_each(|it| holders.add(it.name.clone(), Holder::Group(at))),
        }
        drop(holders);
        checksums::enable(disk);
        let sizes: Vec<u64> = volumes.iter().map(|it| it.extent.sectors()).collect();
        let map = |words| alloc::vec![0; words].into_boxed_slice();
        let mut intents = read_intents(disk, &volumes);
        if from.is_some() || !checksums::are_enabled() {
            intents.unsettle();
        }
        Ok(Self {
            group: at,
            intents,
            save: 0,
            changes: Changes::new(Regions::of(&sizes), map),
            volumes,
            ring,
            sectors,
            metadata_write: None,
            completed_early: heapless::Deque::new(),
        })
    }

    /// Releases the volumes and frees the buffers.
    pub fn free(self) {
        if let Some(disk) = disk::disk() {
            disk.holders().release(Holder::Group(self.group));
        }
        self.ring.free();
        self.sectors.free();
    }

    /// The newest metadata among the volumes, without an identity if they come from different replicas. A volume that
    /// was just added has no metadata yet, and is ignored.
    pub fn metadata(&self) -> ReplicaMetadata {
        let Some(disk) = disk::disk() else {
            return ReplicaMetadata::NONE;
        };
        let marks = self.volumes.iter().filter_map(|volume| {
            let payload = *disk.metadata().find(&volume.name)?;
            ReplicaMetadata::read(&payload)
        });
        let newest = |one: ReplicaMetadata, other: ReplicaMetadata| {
            let is_newer = other.generation > one.generation;
            let newest = if is_newer { other } else { one };
            match one.name == other.name {
                true => newest,
                false => ReplicaMetadata { name: 0, ..newest },
            }
        };
        marks.reduce(newest).unwrap_or(ReplicaMetadata::NONE)
    }

    /// The disk sector at which a range starts; `None` if the range exceeds its volume.
    fn first(&self, range: SectorRange) -> Option<Sector> {
        let volume = self.volumes.get(usize::from(range.volume))?;
        Some(
            volume
                .extent
                .part(range.first, range.sectors.into())?
                .first(),
        )
    }

    /// Whether a mismatch of the block at that sector proves damage. None if none of its volumes has the sector.
    pub fn is_checksum_settled(&self, at: Sector) -> Option<bool> {
        let mut volumes = (0..).zip(self.volumes.iter().map(|it| it.extent));
        let (volume, extent) = volumes.find(|it| (it.1.first()..it.1.end()).contains(&at))?;
        Some(self.intents.is_settled(&SectorRange {
            volume,
            first: at.0 - extent.first().0,
            sectors: 1,
        }))
    }

    /// These sectors hold good bytes now, so damage that was reported for their whole blocks is past.
    fn clear_damage(&self, range: SectorRange) {
        let first = range.first.div_ceil(BLOCK_SECTORS);
        let end = (range.first + u64::from(range.sectors)) / BLOCK_SECTORS;
        if let Some(volume) = self.volumes.get(usize::from(range.volume)) {
            DAMAGE.blocks_written(volume.name.as_str(), first, end.saturating_sub(first));
        }
    }

    /// Returns true if one more early completion fits, besides the entry that is reserved for a metadata update.
    fn can_complete_early(&self) -> bool {
        self.completed_early.len() + 1 < self.completed_early.capacity()
    }

    /// Takes the oldest early completion.
    pub fn next_early_completion(&mut self) -> Option<(Tag, bool)> {
        self.completed_early.pop_front()
    }

    /// Forgets all requests because the disk is broken.
    pub fn lose_disk(&mut self) {
        self.metadata_write = None;
        self.intents.end_record(false);
        self.completed_early.clear();
    }

    /// Returns true if no metadata update is in progress.
    pub fn is_idle(&self) -> bool {
        self.metadata_write.is_none()
    }

    /// Takes the completion of a metadata write or of the flush after it.
    pub fn complete_metadata_request(&mut self, succeeded: bool) {
        if let Some(write) = &mut self.metadata_write {
            write.written += 1;
            write.has_failed |= !succeeded;
        }
        self.poll_metadata_write();
    }

    /// Writes the checksums and the metadata that the write intents need.
    pub fn poll(&mut self) {
        if self.intents.take_save_request() {
            self.save = checksums::request_save();
        }
        if self.intents.awaits_checksums()
            && let Poll::Ready(succeeded) = checksums::poll_save(self.save)
        {
            self.intents.checksums_written(succeeded);
        }
        if self.metadata_write.is_none() && self.intents.is_due() {
            self.begin_metadata_write(None, &self.metadata());
        }
        self.poll_metadata_write();
    }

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
    fn poll_metadata_write(&mut self) {
        let (Some(write), Some(disk)) = (&mut self.metadata_write, disk::disk()) else {
            return;
        };
        let all = self.volumes.len();
        let tag = Requester::Replica(self.group, ReplicaIo::Metadata).tag(0);
        while write.submitted < all {
            let at = write.submitted;
            let offset = at * SECTOR_BYTES as usize;
            if write.next.is_none() {
                let made = disk.update_metadata(&self.volumes[at].name, &write.payload);
                let Some((sector, bytes)) = made else {
                    (write.submitted, write.written, write.has_failed) = (all, all, true);
                    break;
                };
                self.sectors
                    .part(offset, bytes.len())
                    .copy_from_slice(&bytes);
                write.next = Some(sector);
            }
            let Some(sector) = write.next else { break };
            let segment = self.sectors.segment(offset, SECTOR_BYTES as usize);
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
            let ended = write.tag.map(|tag| (tag, !write.has_failed));
            self.intents.end_record(!write.has_failed);
            self.metadata_write = None;
            let kept = ended.is_none_or(|it| self.completed_early.push_back(it).is_ok());
            assert!(kept, "an entry is reserved for the metadata");
            // Writes may have been waiting for their intents.
            super::request_poll();
        }
    }
}

impl Board for Store {
    type Map = Box<[u64]>;

    fn changes(&mut self) -> &mut Changes<Box<[u64]>> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        self.ring.part(at, bytes)
    }

    fn submit(&mut self, tag: Tag, operation: Operation, range: SectorRange, at: usize) -> bool {
        let Some(disk) =
            disk::disk().filter(|_| self.can_complete_early() && checksums::can_update())
        else {
            return false;
        };
        let Some(first) = self.first(range) else {
            return self.completed_early.push_back((tag, false)).is_ok();
        };
        if operation == Operation::Write {
            match self.intents.may_write(&range) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return self.completed_early.push_back((tag, false)).is_ok(),
                Poll::Pending => {
                    self.poll();
                    return false;
                }
            }
        }
        let segment = self.ring.segment(at, range.bytes());
        let disk_tag = Requester::Replica(self.group, ReplicaIo::Protocol).tag(tag.0);
        let direction = match operation {
            Operation::Read => driver::Operation::Read,
            // A snapshot still needs the old contents, and asks for a poll when it has copied them.
            Operation::Write if !snapshot::allows(first, segment.bytes.into()) => return false,
            Operation::Write => driver::Operation::Write,
        };
        // SAFETY: the protocol reserves this range of the ring until the completion, and only an idle group is freed.
        match unsafe { disk.submit_segment(disk_tag, direction, first, segment) } {
            Ok(()) => {
                match operation {
                    Operation::Write => {
                        checksums::update(first, self.ring.read(at, range.bytes()));
                        self.clear_damage(range);
                    }
                    // Prefetches the checksums, so that they are cached when the data arrives.
                    Operation::Read => _ = checksums::find(first),
                }
                true
            }
            Err(SubmitError::Full) => false,
            Err(_) => self.completed_early.push_back((tag, false)).is_ok(),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        let Some(disk) = disk::disk().filter(|_| self.can_complete_early()) else {
            return false;
        };
        match disk.flush_replica(Requester::Replica(self.group, ReplicaIo::Protocol).tag(tag.0)) {
            Ok(Flush::Underway) => true,
            Err(SubmitError::Full) => false,
            needless => self
                .completed_early
                .push_back((tag, needless.is_ok()))
                .is_ok(),
        }
    }

    fn write_mark(&mut self, tag: Tag, mark: &ReplicaMetadata) -> bool {
        if self.metadata_write.is_some() || self.completed_early.is_full() {
            return false;
        }
        self.begin_metadata_write(Some(tag), mark);
        self.poll_metadata_write();
        true
    }

    fn accept(&mut self, range: SectorRange, at: usize) -> bool {
        let has_room = checksums::can_update();
        if let Some(first) = self.first(range).filter(|_| has_room) {
            checksums::update(first, self.ring.read(at, range.bytes()));
            self.clear_damage(range);
        }
        has_room
    }

    fn verify(&mut self, range: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        let blocks = self.ring.read(at, range.bytes()).chunks_exact(BLOCK);
        let sectors = (self.first(range)?.0..).step_by(BLOCK_SECTORS as usize);
        for (bit, (block, sector)) in blocks.zip(sectors).enumerate() {
            match checksums::find(Sector(sector)) {
                Poll::Pending => return None,
                Poll::Ready(None) => {}
                Poll::Ready(Some(sum)) if sum == Sum::of(block) => verified.right |= 1 << bit,
                Poll::Ready(Some(_)) => verified.wrong |= 1 << bit,
            }
        }
        Some(verified)
    }

    fn checksum(&mut self, block: SectorRange) -> Poll<u32> {
        let sum = self.first(block).map_or(Poll::Ready(None), checksums::find);
        sum.map(|it| it.map_or(NO_CHECKSUM, Sum::to_bits))
    }

    fn set_checksum(&mut self, block: SectorRange, checksum: u32) -> bool {
        let has_room = checksums::can_update();
        match (
            self.first(block).filter(|_| has_room),
            Sum::from_bits(checksum),
        ) {
            (Some(first), Some(sum)) => checksums::set(first, sum),
            (Some(first), None) => checksums::clear(first),
            (None, _) => {}
        }
        has_room
    }

    fn intents(&mut self) -> Option<&mut WriteIntents> {
        Some(&mut self.intents)
    }

    fn report(&mut self, block: SectorRange, found: Damage) {
        let (Some(volume), Some(disk)) =
            (self.volumes.get(usize::from(block.volume)), disk::disk())
        else {
            return;
        };
        let (name, number) = (volume.name.as_str(), block.first / BLOCK_SECTORS);
        let outcome = match found {
            Damage::Found => {
                DAMAGE.block_damaged(name, number);
                "is not repaired so far"
            }
            Damage::Repaired => {
                DAMAGE.block_repaired(name, number);
                "was repaired from another copy"
            }
        };
        let errors = disk.count_error();
        if errors <= ERRORS_ALWAYS_LOGGED || errors.is_power_of_two() {
            let byte = number * BLOCK as u64;
            warn!(
                "disk: error {errors}: the block at byte {byte} of volume {name} is damaged, and {outcome}"
            );
        }
    }
}
