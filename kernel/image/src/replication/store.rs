//! What a set has of the board: memory for what is under way, the extents of its volumes, and their marks.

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
use platform::disk::{Flush, SubmitError};

use super::checksums;
use crate::disk::{self, BoardDisk, DmaBuffer, Holder, ReplicaIo, VolumeError};
use crate::{damage, warn};

/// This many errors of the disk are each told on the console, and then ever fewer.
const ERRORS_ALWAYS_LOGGED: u64 = 16;
const _: () = assert!(ReplicaMetadata::BYTES + IntentRecord::BYTES <= PAYLOAD_BYTES);

/// A replicated volume, as this board's disk has it.
pub struct Volume {
    pub name: Label,
    pub extent: Extent,
}

/// Marks that are being written: one for each volume, and then a flush.
struct MetadataWrite {
    /// None if it is written only for the sake of its write intents.
    tag: Option<Tag>,
    payload: [u8; PAYLOAD_BYTES],
    /// Where the next lies that the disk is to be given, if it is made.
    next: Option<Sector>,
    /// How many the disk has been given, and how many it has written.
    submitted: usize,
    written: usize,
    is_flushing: bool,
    has_failed: bool,
}

/// What a set has of the board.
pub struct Store {
    /// The number of its set.
    group: usize,
    pub volumes: Vec<Volume>,
    ring: DmaBuffer,
    sectors: DmaBuffer,
    metadata_write: Option<MetadataWrite>,
    changes: Changes<Box<[u64]>>,
    intents: WriteIntents,
    /// The save of the disk's checksums for which the intents wait.
    save: u64,
    /// Requests that ended without the disk.
    completed_early: heapless::Deque<(Tag, bool), 16>,
}

/// The write intents that the marks of these volumes hold.
fn read_intents(disk: &BoardDisk, volumes: &[Volume]) -> WriteIntents {
    let extents = volumes
        .iter()
        .map(|it| (it.extent.first().0, it.extent.sectors()));
    let marks = disk.metadata();
    let record = |it: &Volume| IntentRecord::read(&marks.find(&it.name)?[ReplicaMetadata::BYTES..]);
    WriteIntents::new(&extents.collect::<Vec<_>>(), volumes.iter().map(record))
}

impl Store {
    /// For the volumes of these names, which nobody has; or which are all that the guest of the place `from` has.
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

    /// Gives back what it has.
    pub fn free(self) {
        if let Some(disk) = disk::disk() {
            disk.holders().release(Holder::Group(self.group));
        }
        self.ring.free();
        self.sectors.free();
    }

    /// What the disk says of the replica: the newest that its volumes say, or nothing if they are of several. One that
    /// was added says nothing yet.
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

    /// Where sectors of a volume begin, if it has them.
    fn first(&self, run: SectorRange) -> Option<Sector> {
        let volume = self.volumes.get(usize::from(run.volume))?;
        Some(volume.extent.part(run.first, run.sectors.into())?.first())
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
    fn clear_damage(&self, run: SectorRange) {
        let first = run.first.div_ceil(BLOCK_SECTORS);
        let end = (run.first + u64::from(run.sectors)) / BLOCK_SECTORS;
        if let Some(volume) = self.volumes.get(usize::from(run.volume)) {
            damage::blocks_written(volume.name.as_str(), first, end.saturating_sub(first));
        }
    }

    /// Whether a request may end without the disk, and there is still a place for a mark.
    fn can_complete_early(&self) -> bool {
        self.completed_early.len() + 1 < self.completed_early.capacity()
    }

    /// The next request that has ended without the disk.
    pub fn next_early_completion(&mut self) -> Option<(Tag, bool)> {
        self.completed_early.pop_front()
    }

    /// The disk does nothing any more.
    pub fn lose_disk(&mut self) {
        self.metadata_write = None;
        self.intents.end_record(false);
        self.completed_early.clear();
    }

    /// Whether the disk has none of its marks to write.
    pub fn is_idle(&self) -> bool {
        self.metadata_write.is_none()
    }

    /// The disk has written a mark, or made them durable.
    pub fn complete_metadata_request(&mut self, succeeded: bool) {
        if let Some(write) = &mut self.metadata_write {
            write.written += 1;
            write.has_failed |= !succeeded;
        }
        self.poll_metadata_write();
    }

    /// Has the checksums and the marks written that the write intents want.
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

    /// Gives the disk what it takes now of the marks.
    fn poll_metadata_write(&mut self) {
        let (Some(write), Some(disk)) = (&mut self.metadata_write, disk::disk()) else {
            return;
        };
        let all = self.volumes.len();
        let tag = disk::replica_tag(self.group, ReplicaIo::Metadata, 0);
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
            match disk.submit_segment(tag, Operation::Write, sector, segment) {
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
            assert!(kept, "others leave a place for it");
            // Writes may have waited for it.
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

    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool {
        let Some(disk) =
            disk::disk().filter(|_| self.can_complete_early() && checksums::can_update())
        else {
            return false;
        };
        let Some(first) = self.first(run) else {
            return self.completed_early.push_back((tag, false)).is_ok();
        };
        if operation == Operation::Write {
            match self.intents.may_write(&run) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return self.completed_early.push_back((tag, false)).is_ok(),
                Poll::Pending => {
                    self.poll();
                    return false;
                }
            }
        }
        let segment = self.ring.segment(at, run.bytes());
        let its = disk::replica_tag(self.group, ReplicaIo::Log, tag.0);
        match disk.submit_segment(its, operation, first, segment) {
            Ok(()) => {
                match operation {
                    Operation::Write => {
                        checksums::update(first, self.ring.read(at, run.bytes()));
                        self.clear_damage(run);
                    }
                    // They are here by the time that the sectors are.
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
        match disk.flush_replica(disk::replica_tag(self.group, ReplicaIo::Log, tag.0)) {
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

    fn accept(&mut self, run: SectorRange, at: usize) -> bool {
        let has_room = checksums::can_update();
        if let Some(first) = self.first(run).filter(|_| has_room) {
            checksums::update(first, self.ring.read(at, run.bytes()));
            self.clear_damage(run);
        }
        has_room
    }

    fn verify(&mut self, run: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        let blocks = self.ring.read(at, run.bytes()).chunks_exact(BLOCK);
        let sectors = (self.first(run)?.0..).step_by(BLOCK_SECTORS as usize);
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
                damage::block_damaged(name, number);
                "is not repaired so far"
            }
            Damage::Repaired => {
                damage::block_repaired(name, number);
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
