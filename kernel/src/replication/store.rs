//! What a set has of the board: memory for what is under way, the extents of its volumes, and their marks.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::task::Poll;

use cluster_proto::replication::changes::{Changes, Regions};
use cluster_proto::replication::intents::{IntentRecord, WriteIntents};
use cluster_proto::replication::order::Run;
use cluster_proto::replication::{
    BLOCK, Board, Damage, Mark, NO_CHECKSUM, Operation, RING, Tag, Verified,
};
use el2_hyp::addr::PAGE_SIZE;
use el2_hyp::volume::checksums::Sum;
use el2_hyp::volume::marks::{self, WORDS};
use el2_hyp::volume::table::BLOCK_SECTORS;
use el2_hyp::volume::{Extent, Label, SECTOR_BYTES, Sector};
use platform::disk::{Flush, NotTaken};

use super::checksums;
use crate::disk::{self, BoardDisk, Buffer, Holder, NoVolume, Purpose};
use crate::{damage, warn};

/// This many errors of the disk are each told on the console, and then ever fewer.
const ALL_TOLD: u64 = 16;
const _: () = assert!(Mark::BYTES + IntentRecord::BYTES <= WORDS);

/// A replicated volume, as this board's disk has it.
pub struct Volume {
    pub name: Label,
    pub extent: Extent,
}

/// Marks that are being written: one for each volume, and then a flush.
struct Marking {
    /// None if it is written only for the sake of its write intents.
    tag: Option<Tag>,
    says: [u8; WORDS],
    /// Where the next lies that the disk is to be given, if it is made.
    next: Option<Sector>,
    /// How many the disk has been given, and how many it has written.
    given: usize,
    written: usize,
    flushes: bool,
    has_failed: bool,
}

/// What a set has of the board.
pub struct Store {
    /// The number of its set.
    at: usize,
    pub volumes: Vec<Volume>,
    ring: Buffer,
    sectors: Buffer,
    marking: Option<Marking>,
    changes: Changes<Box<[u64]>>,
    intents: WriteIntents,
    /// The save of the disk's checksums for which the intents wait.
    save: u64,
    /// Requests that ended without the disk.
    ended: heapless::Deque<(Tag, bool), 16>,
}

/// The write intents that the marks of these volumes hold.
fn read_intents(disk: &BoardDisk, volumes: &[Volume]) -> WriteIntents {
    let extents = volumes
        .iter()
        .map(|it| (it.extent.first().0, it.extent.sectors()));
    let marks = disk.marks();
    let record = |it: &Volume| IntentRecord::read(&marks.find(&it.name)?[Mark::BYTES..]);
    WriteIntents::new(&extents.collect::<Vec<_>>(), volumes.iter().map(record))
}

impl Store {
    /// For the volumes of these names, which nobody has; or which are all that the guest of the place `from` has.
    pub fn new<'a>(
        at: usize,
        names: impl Iterator<Item = &'a str>,
        from: Option<usize>,
    ) -> Result<Self, NoVolume> {
        let disk = disk::disk().ok_or(NoVolume::NoTable)?;
        let mut volumes = Vec::new();
        for name in names {
            let name = Label::new(name).ok_or(NoVolume::Unknown)?;
            match disk.find(&name)? {
                _ if disk.holders().of(&name) != from.map(Holder::Guest) => {
                    return Err(NoVolume::Taken);
                }
                (_, true) => return Err(NoVolume::ReadOnly),
                (extent, false) => volumes.push(Volume { name, extent }),
            }
        }
        if disk.holders().replicas() + volumes.len() > marks::SECTORS {
            return Err(NoVolume::Sets);
        }
        let sectors = Buffer::new(PAGE_SIZE as u32).ok_or(NoVolume::Memory)?;
        let Some(ring) = Buffer::new(RING as u32) else {
            sectors.give_back();
            return Err(NoVolume::Memory);
        };
        let mut holders = disk.holders();
        match from {
            Some(place) => holders.pass(Holder::Guest(place), Holder::Set(at)),
            None => volumes
                .iter()
                .for_each(|it| holders.add(it.name.clone(), Holder::Set(at))),
        }
        drop(holders);
        checksums::begin(disk);
        let sizes: Vec<u64> = volumes.iter().map(|it| it.extent.sectors()).collect();
        let map = |words| alloc::vec![0; words].into_boxed_slice();
        let mut intents = read_intents(disk, &volumes);
        if from.is_some() || !checksums::are_kept() {
            intents.unsettle();
        }
        Ok(Self {
            at,
            intents,
            save: 0,
            changes: Changes::new(Regions::of(&sizes), map),
            volumes,
            ring,
            sectors,
            marking: None,
            ended: heapless::Deque::new(),
        })
    }

    /// Gives back what it has.
    pub fn give_back(self) {
        if let Some(disk) = disk::disk() {
            disk.holders().give_back(Holder::Set(self.at));
        }
        self.ring.give_back();
        self.sectors.give_back();
    }

    /// What the disk says of the replica: the newest that its volumes say, or nothing if they are of several. One that was added says nothing yet.
    pub fn mark(&self) -> Mark {
        let Some(disk) = disk::disk() else {
            return Mark::NONE;
        };
        let marks = self.volumes.iter().filter_map(|volume| {
            let says = *disk.marks().find(&volume.name)?;
            Mark::read(&says)
        });
        let newest = |one: Mark, other: Mark| {
            let is_newer = other.generation > one.generation;
            let newest = if is_newer { other } else { one };
            match one.name == other.name {
                true => newest,
                false => Mark { name: 0, ..newest },
            }
        };
        marks.reduce(newest).unwrap_or(Mark::NONE)
    }

    /// Where sectors of a volume begin, if it has them.
    fn first(&self, run: Run) -> Option<Sector> {
        let volume = self.volumes.get(usize::from(run.volume))?;
        Some(volume.extent.part(run.first, run.sectors.into())?.first())
    }

    /// Whether a mismatch of the block at that sector proves damage. None if none of its volumes has the sector.
    pub fn is_checksum_settled(&self, at: Sector) -> Option<bool> {
        let mut volumes = (0..).zip(self.volumes.iter().map(|it| it.extent));
        let (volume, extent) = volumes.find(|it| (it.1.first()..it.1.end()).contains(&at))?;
        Some(self.intents.is_settled(&Run {
            volume,
            first: at.0 - extent.first().0,
            sectors: 1,
        }))
    }

    /// These sectors hold good bytes now, so damage that was reported for their whole blocks is past.
    fn clear_damage(&self, run: Run) {
        let first = run.first.div_ceil(BLOCK_SECTORS);
        let end = (run.first + u64::from(run.sectors)) / BLOCK_SECTORS;
        if let Some(volume) = self.volumes.get(usize::from(run.volume)) {
            damage::blocks_written(volume.name.as_str(), first, end.saturating_sub(first));
        }
    }

    /// Whether a request may end without the disk, and there is still a place for a mark.
    fn has_place(&self) -> bool {
        self.ended.len() + 1 < self.ended.capacity()
    }

    /// The next request that has ended without the disk.
    pub fn next_ended(&mut self) -> Option<(Tag, bool)> {
        self.ended.pop_front()
    }

    /// The disk does nothing any more.
    pub fn lose_disk(&mut self) {
        self.marking = None;
        self.intents.end_record(false);
        self.ended.clear();
    }

    /// Whether the disk has none of its marks to write.
    pub fn is_idle(&self) -> bool {
        self.marking.is_none()
    }

    /// The disk has written a mark, or made them durable.
    pub fn marked(&mut self, well: bool) {
        if let Some(marking) = &mut self.marking {
            marking.written += 1;
            marking.has_failed |= !well;
        }
        self.go_on_marking();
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
        if self.marking.is_none() && self.intents.is_due() {
            self.begin_marking(None, &self.mark());
        }
        self.go_on_marking();
    }

    fn begin_marking(&mut self, tag: Option<Tag>, mark: &Mark) {
        let mut says = [0; WORDS];
        says[..Mark::BYTES].copy_from_slice(&mark.to_bytes());
        says[Mark::BYTES..][..IntentRecord::BYTES]
            .copy_from_slice(&self.intents.begin_record().to_bytes());
        self.marking = Some(Marking {
            tag,
            says,
            next: None,
            given: 0,
            written: 0,
            flushes: false,
            has_failed: false,
        });
    }

    /// Gives the disk what it takes now of the marks.
    fn go_on_marking(&mut self) {
        let (Some(marking), Some(disk)) = (&mut self.marking, disk::disk()) else {
            return;
        };
        let all = self.volumes.len();
        let tag = disk::replica_tag(self.at, Purpose::Marks, 0);
        while marking.given < all {
            let at = marking.given;
            let offset = at * SECTOR_BYTES as usize;
            if marking.next.is_none() {
                let made = disk.mark(&self.volumes[at].name, &marking.says);
                let Some((sector, bytes)) = made else {
                    (marking.given, marking.written, marking.has_failed) = (all, all, true);
                    break;
                };
                self.sectors
                    .part(offset, bytes.len())
                    .copy_from_slice(&bytes);
                marking.next = Some(sector);
            }
            let Some(sector) = marking.next else { break };
            let piece = self.sectors.piece(offset, SECTOR_BYTES as usize);
            match disk.submit_piece(tag, Operation::Write, sector, piece) {
                Ok(()) => {}
                Err(NotTaken::Full) => return,
                Err(_) => (marking.written, marking.has_failed) = (marking.written + 1, true),
            }
            (marking.given, marking.next) = (at + 1, None);
        }
        if marking.written < all {
            return;
        }
        if !marking.flushes && !marking.has_failed {
            match disk.flush_replica(tag) {
                Ok(Flush::Underway) => marking.flushes = true,
                Ok(Flush::Needless) => marking.written = all + 1,
                Err(NotTaken::Full) => return,
                Err(_) => marking.has_failed = true,
            }
        }
        if marking.has_failed || marking.written > all {
            let ended = marking.tag.map(|tag| (tag, !marking.has_failed));
            self.intents.end_record(!marking.has_failed);
            self.marking = None;
            let kept = ended.is_none_or(|it| self.ended.push_back(it).is_ok());
            assert!(kept, "others leave a place for it");
            // Writes may have waited for it.
            super::go_on();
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

    fn submit(&mut self, tag: Tag, operation: Operation, run: Run, at: usize) -> bool {
        let Some(disk) = disk::disk().filter(|_| self.has_place() && checksums::has_room()) else {
            return false;
        };
        let Some(first) = self.first(run) else {
            return self.ended.push_back((tag, false)).is_ok();
        };
        if operation == Operation::Write {
            match self.intents.may_write(&run) {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return self.ended.push_back((tag, false)).is_ok(),
                Poll::Pending => {
                    self.poll();
                    return false;
                }
            }
        }
        let piece = self.ring.piece(at, run.bytes());
        let its = disk::replica_tag(self.at, Purpose::Order, tag.0);
        match disk.submit_piece(its, operation, first, piece) {
            Ok(()) => {
                match operation {
                    Operation::Write => {
                        checksums::note(first, self.ring.read(at, run.bytes()));
                        self.clear_damage(run);
                    }
                    // They are here by the time that the sectors are.
                    Operation::Read => _ = checksums::find(first),
                }
                true
            }
            Err(NotTaken::Full) => false,
            Err(_) => self.ended.push_back((tag, false)).is_ok(),
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        let Some(disk) = disk::disk().filter(|_| self.has_place()) else {
            return false;
        };
        match disk.flush_replica(disk::replica_tag(self.at, Purpose::Order, tag.0)) {
            Ok(Flush::Underway) => true,
            Err(NotTaken::Full) => false,
            needless => self.ended.push_back((tag, needless.is_ok())).is_ok(),
        }
    }

    fn write_mark(&mut self, tag: Tag, mark: &Mark) -> bool {
        if self.marking.is_some() || self.ended.is_full() {
            return false;
        }
        self.begin_marking(Some(tag), mark);
        self.go_on_marking();
        true
    }

    fn accept(&mut self, run: Run, at: usize) -> bool {
        let has_room = checksums::has_room();
        if let Some(first) = self.first(run).filter(|_| has_room) {
            checksums::note(first, self.ring.read(at, run.bytes()));
            self.clear_damage(run);
        }
        has_room
    }

    fn verify(&mut self, run: Run, at: usize) -> Option<Verified> {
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

    fn checksum(&mut self, block: Run) -> Poll<u32> {
        let sum = self.first(block).map_or(Poll::Ready(None), checksums::find);
        sum.map(|it| it.map_or(NO_CHECKSUM, Sum::to_bits))
    }

    fn set_checksum(&mut self, block: Run, checksum: u32) -> bool {
        let has_room = checksums::has_room();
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

    fn report(&mut self, block: Run, found: Damage) {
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
        if errors <= ALL_TOLD || errors.is_power_of_two() {
            let byte = number * BLOCK as u64;
            warn!(
                "disk: error {errors}: the block at byte {byte} of volume {name} is damaged, and {outcome}"
            );
        }
    }
}
