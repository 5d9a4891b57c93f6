//! A model of a disk with extents, with its checksums and write intents.

use std::collections::{BTreeSet, VecDeque};
use std::task::Poll;

use cluster_proto::ids::Micros;
use cluster_proto::replication::changes::{Changes, Regions};
use cluster_proto::replication::intents::{IntentRecord, WriteIntents};
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::{
    BLOCK, Board, NO_CHECKSUM, Operation, RING, ReplicaMetadata, SECTOR, Tag, Verified,
};
use el2_hyp::device::virtio::block::disk::DmaSegment;
use kernel::replication::{DeliverRead, Store, StoreCompletion, StoreRequest, VolumeSizes};

use super::checksums::{
    BLOCK_SECTORS, BlockId, Checksums, Table, blocks_of, checksum, checksum_of_bytes,
};
use super::disk::{Contents, Decay, Disk, Drive, GARBAGE, QUEUE_DEPTH, fill, number};
use crate::violation::Violation;

/// The tags of what the board does for its write intents.
const SAVE: Tag = Tag(u32::MAX);
const RECORD: Tag = Tag(u32::MAX - 1);
/// The tag of the guest's read in slot 0.
const FIRST_GUEST_READ: u32 = 3 << 30;

enum Request {
    Transfer(Operation, SectorRange, usize),
    GuestRead(u8, SectorRange),
    /// Its number, and what the disk had when it began.
    Flush(u64, Vec<Vec<u64>>),
    Mark(ReplicaMetadata, IntentRecord),
    /// The checksums as they were when it began.
    Save(Table),
    /// A write whose intent could not be recorded.
    Refused,
}

/// What a disk held at one time.
#[derive(Clone)]
struct Image {
    sectors: Vec<Vec<u64>>,
    checksums: Table,
    mark: ReplicaMetadata,
    record: Option<IntentRecord>,
}

/// A disk with the volumes of one guest. Every sector is filled with one number.
pub struct ExtentDisk {
    /// What a read finds, and what a loss of power leaves at least.
    now: Vec<Vec<u64>>,
    safe: Vec<Vec<u64>>,
    /// How many flushes have begun, and the newest that has ended.
    flushes: (u64, u64),
    /// What it says of its replica.
    mark: ReplicaMetadata,
    record: Option<IntentRecord>,
    intents: WriteIntents,
    checksums: Checksums,
    /// Blocks that were damaged or declared lost, and not written as a whole since.
    damaged: BTreeSet<BlockId>,
    unreadable: BTreeSet<BlockId>,
    image: Option<Image>,
    restores_image: bool,
    completions: VecDeque<StoreCompletion>,
    in_flight: Vec<(Tag, Micros, Request)>,
    memory: Vec<u8>,
    has_ring: bool,
    drive: Drive,
    changes: Changes<Box<[u64]>>,
}

impl ExtentDisk {
    /// An empty one, whose volumes have so many sectors.
    pub fn new(sizes: &[u64], seed: u64) -> Self {
        let all: Vec<Vec<u64>> = sizes.iter().map(|it| vec![0; *it as usize]).collect();
        Self {
            now: all.clone(),
            safe: all,
            flushes: (0, 0),
            mark: ReplicaMetadata::NONE,
            record: None,
            intents: intents(sizes.iter().copied(), None),
            checksums: Checksums::new(sizes),
            damaged: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            image: None,
            restores_image: false,
            completions: VecDeque::new(),
            in_flight: Vec::new(),
            memory: vec![0; RING],
            has_ring: false,
            drive: Drive::new(seed),
            changes: Changes::new(Regions::of(sizes), |words| vec![0; words].into()),
        }
    }

    /// The disk as a new group finds it.
    pub fn reopened(mut self) -> Self {
        self.changes.forget();
        self.intents = intents(self.sizes().into_iter(), self.record);
        self
    }

    fn blocks(&self) -> impl Iterator<Item = BlockId> + use<> {
        let counts: Vec<_> = self.checksums.current.iter().map(Vec::len).collect();
        let volumes = counts.into_iter().enumerate();
        volumes.flat_map(|(volume, count)| (0..count).map(move |block| (volume, block)))
    }

    /// The blocks whose checksums on the disk are not those of their last writes, or may not be.
    pub fn recent_blocks(&self) -> Vec<BlockId> {
        let (sums, durable) = (&self.checksums.current, &self.checksums.durable);
        let is_recent = |&id @ (volume, block): &BlockId| {
            sums[volume][block] != durable[volume][block]
                || self.is_suspect(id) && !self.damaged.contains(&id)
        };
        self.blocks().filter(is_recent).collect()
    }

    /// Whether a block cannot be read or fails its checksum, so that a guest gets it only through the owner.
    pub fn is_suspect(&self, id @ (volume, block): BlockId) -> bool {
        let expected = self.checksums.current[volume][block];
        let sectors = self.now[volume]
            .iter()
            .skip(block * BLOCK_SECTORS)
            .take(BLOCK_SECTORS);
        self.unreadable.contains(&id)
            || expected != NO_CHECKSUM && expected != checksum(sectors.copied())
    }

    /// The damaged blocks in which another disk has the very same bytes.
    pub fn damaged_like(&self, other: &Self) -> Vec<BlockId> {
        let is_alike = |&(volume, block): &BlockId| {
            let sectors = block * BLOCK_SECTORS..(block + 1) * BLOCK_SECTORS;
            self.now[volume][sectors.clone()] == other.now[volume][sectors]
        };
        let both = self.damaged.intersection(&other.damaged);
        both.copied().filter(is_alike).collect()
    }

    fn is_durably_sound(&self, id @ (volume, block): BlockId) -> bool {
        let sectors = self.safe[volume]
            .iter()
            .skip(block * BLOCK_SECTORS)
            .take(BLOCK_SECTORS);
        let expected = self.checksums.current[volume][block];
        self.checksums.is_durable(id)
            && !self.is_suspect(id)
            && checksum(sectors.copied()) == expected
    }

    /// Takes the checksums of sectors in memory, as a board does when it writes them.
    fn note(&mut self, run: &SectorRange, at: usize) {
        let (first, end) = (
            run.first as usize,
            run.first as usize + run.sectors as usize,
        );
        for id @ (volume, block) in blocks_of(run) {
            let start = block * BLOCK_SECTORS;
            let is_whole = start >= first && start + BLOCK_SECTORS <= end;
            self.checksums.current[volume][block] = match is_whole {
                true => self.checksum_at(at + (start - first) * SECTOR),
                false => NO_CHECKSUM,
            };
            // An unreadable block comes from another replica, where an unsettled checksum cannot tell of damage.
            let is_unverified = is_whole
                && self.unreadable.contains(&id)
                && !self.intents.is_settled(run)
                && (self.memory[at..at + run.bytes()].chunks(SECTOR))
                    .any(|it| [GARBAGE, 0].contains(&number(it)));
            if is_unverified || !is_whole && self.damaged.contains(&id) {
                self.drive.unguarded.push(id);
            }
        }
    }

    /// The checksum of the block that lies in memory at `at`.
    fn checksum_at(&self, at: usize) -> u32 {
        checksum(self.memory[at..at + BLOCK].chunks(SECTOR).map(number))
    }

    /// Writes one sector of so many, by chance.
    fn write(&mut self, run: &SectorRange, at: usize, of: u64) {
        let sectors = self.memory[at..at + run.bytes()].as_chunks::<SECTOR>().0;
        let volume = &mut self.now[usize::from(run.volume)];
        for (to, bytes) in volume[run.first as usize..].iter_mut().zip(sectors) {
            let (words, _) = bytes.as_chunks();
            let number = u64::from_le_bytes(words[0]);
            if words[1..] != words[..words.len() - 1] {
                let detail = format!("a sector of {run:?} has bytes of several writes");
                self.drive.violation.get_or_insert(Violation {
                    property: "whole sectors",
                    detail,
                });
            }
            if self.drive.dice.below(of) == 0 {
                *to = number;
            }
        }
    }

    fn read(&self, run: &SectorRange) -> Vec<u8> {
        let mut bytes = vec![0; run.bytes()];
        let numbers = &self.now[usize::from(run.volume)][run.first as usize..];
        bytes
            .chunks_mut(SECTOR)
            .zip(numbers)
            .for_each(|(sector, number)| fill(sector, *number));
        bytes
    }

    /// Whether a mark is being written.
    pub fn is_marking(&self) -> bool {
        let is_mark = |request: &Request| matches!(request, Request::Mark(..));
        self.in_flight
            .iter()
            .any(|it| it.0 != RECORD && is_mark(&it.2))
    }

    /// Returns whether the request succeeds.
    fn carry_out(&mut self, request: Request) -> bool {
        if self.drive.dice.below(100) < self.drive.failures {
            self.drive.has_failed_a_transfer |=
                matches!(request, Request::Transfer(..) | Request::Save(_));
            if let Request::Transfer(Operation::Write, run, at) = request {
                self.write(&run, at, 2);
            }
            return false;
        }
        match request {
            Request::Transfer(Operation::Write, run, at) => {
                self.write(&run, at, 1);
                for id in blocks_of(&run) {
                    self.unreadable.remove(&id);
                }
            }
            Request::Transfer(Operation::Read, run, at) => {
                if blocks_of(&run).any(|it| self.unreadable.contains(&it)) {
                    fill(&mut self.memory[at..at + run.bytes()], GARBAGE);
                    return false;
                }
                let bytes = self.read(&run);
                self.memory[at..][..bytes.len()].copy_from_slice(&bytes);
            }
            Request::GuestRead(_, run) => {
                return !blocks_of(&run).any(|it| self.unreadable.contains(&it));
            }
            Request::Flush(number, then) => {
                if number > self.flushes.1 {
                    (self.flushes.1, self.safe) = (number, then);
                    // A repair counts once it is durable.
                    let damaged = std::mem::take(&mut self.damaged).into_iter();
                    self.damaged = damaged.filter(|it| !self.is_durably_sound(*it)).collect();
                }
            }
            Request::Mark(mark, record) => {
                (self.mark, self.record) = (mark, Some(record));
                self.checksums.durable.clone_from(&self.checksums.written);
            }
            Request::Save(checksums) => self.checksums.written = checksums,
            Request::Refused => return false,
        }
        true
    }

    fn begin(&mut self, tag: Tag, request: Request) -> bool {
        if self.in_flight.iter().any(|it| it.0 == tag) {
            self.drive.violation.get_or_insert(Violation {
                property: "tags",
                detail: format!("{tag:?} is under way already"),
            });
        }
        if self.in_flight.len() == QUEUE_DEPTH {
            return false;
        }
        // A mark is written for each volume, and flushed then.
        let parts = if matches!(request, Request::Mark(..)) {
            4
        } else {
            1
        };
        let due = Micros(self.drive.clock.0 + self.drive.dice.below(self.drive.slowness * parts));
        self.in_flight.push((tag, due, request));
        true
    }
}

/// The write intents of volumes with so many sectors, each of which has this record.
fn intents(sizes: impl Iterator<Item = u64>, record: Option<IntentRecord>) -> WriteIntents {
    let extents: Vec<_> = sizes.map(|sectors| (0, sectors)).collect();
    WriteIntents::new(&extents, [record])
}

impl Board for ExtentDisk {
    type Map = Box<[u64]>;

    fn changes(&mut self) -> &mut Changes<Self::Map> {
        &mut self.changes
    }

    fn memory(&mut self, at: usize, bytes: usize) -> &mut [u8] {
        assert!(self.has_ring, "the ring was given back");
        let is_lent = |request: &Request| match request {
            Request::Transfer(Operation::Read, run, its) => {
                *its < at + bytes && at < its + run.bytes()
            }
            _ => false,
        };
        if self.in_flight.iter().any(|it| is_lent(&it.2)) {
            self.drive.violation.get_or_insert(Violation {
                property: "memory",
                detail: format!("{bytes} bytes at {at} are used, and the disk reads there"),
            });
        }
        &mut self.memory[at..at + bytes]
    }

    fn submit(&mut self, tag: Tag, operation: Operation, run: SectorRange, at: usize) -> bool {
        if operation == Operation::Read {
            return self.begin(tag, Request::Transfer(operation, run, at));
        }
        match self.intents.may_write(&run) {
            Poll::Pending => false,
            Poll::Ready(false) => self.begin(tag, Request::Refused),
            Poll::Ready(true) => {
                let is_begun = self.begin(tag, Request::Transfer(operation, run, at));
                if is_begun {
                    self.note(&run, at);
                }
                is_begun
            }
        }
    }

    fn flush(&mut self, tag: Tag) -> bool {
        self.flushes.0 += 1;
        let then = self.now.clone();
        self.begin(tag, Request::Flush(self.flushes.0, then))
    }

    fn write_mark(&mut self, tag: Tag, mark: &ReplicaMetadata) -> bool {
        let is_marking = self
            .in_flight
            .iter()
            .any(|it| matches!(it.2, Request::Mark(..)));
        if is_marking || self.in_flight.len() == QUEUE_DEPTH {
            return false;
        }
        let record = self.intents.begin_record();
        self.begin(tag, Request::Mark(*mark, record))
    }

    fn accept(&mut self, run: SectorRange, at: usize) -> bool {
        self.note(&run, at);
        true
    }

    fn verify(&mut self, run: SectorRange, at: usize) -> Option<Verified> {
        let mut verified = Verified::default();
        for (index, (volume, block)) in blocks_of(&run).take(run.bytes() / BLOCK).enumerate() {
            match self.checksums.current[volume][block] {
                NO_CHECKSUM => {}
                it if it == self.checksum_at(at + index * BLOCK) => verified.right |= 1 << index,
                _ => verified.wrong |= 1 << index,
            }
        }
        Some(verified)
    }

    fn checksum(&mut self, run: SectorRange) -> Poll<u32> {
        Poll::Ready(
            self.checksums.current[usize::from(run.volume)][run.first as usize / BLOCK_SECTORS],
        )
    }

    fn set_checksum(&mut self, run: SectorRange, checksum: u32) -> bool {
        let id @ (volume, block) = (usize::from(run.volume), run.first as usize / BLOCK_SECTORS);
        self.checksums.current[volume][block] = checksum;
        if checksum != NO_CHECKSUM {
            self.damaged.insert(id);
        } else if self.damaged.contains(&id) && !self.intents.is_settled(&run) {
            self.drive.unguarded.push(id);
        }
        true
    }

    fn intents(&mut self) -> Option<&mut WriteIntents> {
        Some(&mut self.intents)
    }
}

impl Disk for ExtentDisk {
    fn drive(&mut self) -> &mut Drive {
        &mut self.drive
    }

    fn due(&self) -> Option<Micros> {
        self.in_flight.iter().map(|it| it.1).min()
    }

    fn contents(&mut self) -> Contents {
        let mut contents = vec![Vec::new(); self.now.len()];
        for id @ (volume, block) in self.blocks() {
            let is_good = !self.is_suspect(id);
            contents[volume].extend(
                self.now[volume][block * BLOCK_SECTORS..][..BLOCK_SECTORS]
                    .iter()
                    .map(|it| is_good.then_some(*it)),
            );
        }
        Contents(contents)
    }

    fn take_image(&mut self) {
        self.image = Some(Image {
            sectors: self.safe.clone(),
            checksums: self.checksums.durable.clone(),
            mark: self.mark,
            record: self.record,
        });
    }

    fn restore_image_later(&mut self) {
        self.restores_image = true;
    }

    fn lose_power(&mut self) {
        for (_, _, request) in std::mem::take(&mut self.in_flight) {
            match request {
                Request::Transfer(Operation::Write, run, at) => self.write(&run, at, 2),
                Request::Mark(mark, record) if self.drive.dice.below(2) == 0 => {
                    (self.mark, self.record) = (mark, Some(record));
                }
                _ => {}
            }
        }
        for (now, safe) in self.now.iter_mut().zip(&mut self.safe) {
            for (now, safe) in now.iter_mut().zip(safe) {
                if self.drive.dice.below(2) == 0 {
                    *now = *safe;
                }
                *safe = *now;
            }
        }
        self.checksums.lose_power(&mut self.drive.dice);
        if std::mem::take(&mut self.restores_image)
            && let Some(image) = self.image.take()
        {
            (self.now, self.safe) = (image.sectors.clone(), image.sectors);
            (self.mark, self.record) = (image.mark, image.record);
            self.checksums.current.clone_from(&image.checksums);
            self.checksums.written.clone_from(&image.checksums);
            self.checksums.durable = image.checksums;
        }
        // A block that was declared lost in the last seconds may have its former checksum again.
        let forgotten = self.damaged.iter().filter(|it| !self.is_suspect(**it));
        let forgotten: Vec<_> = forgotten.copied().collect();
        self.drive.unguarded.extend(forgotten);
    }

    fn decay(&mut self, how: Decay, of: u64, spared: &[BlockId]) {
        let is_busy = |request: &Request, id| match request {
            Request::Transfer(_, run, _) | Request::GuestRead(_, run) => {
                blocks_of(run).any(|it| it == id)
            }
            _ => false,
        };
        for id @ (volume, block) in self.blocks() {
            let sectors = block * BLOCK_SECTORS..(block + 1) * BLOCK_SECTORS;
            if !self.checksums.is_durable(id)
                || spared.contains(&id)
                || self.now[volume][sectors.clone()] != self.safe[volume][sectors.clone()]
                || self.in_flight.iter().any(|it| is_busy(&it.2, id))
                || self.drive.dice.below(of) != 0
            {
                continue;
            }
            let sector = sectors.start + self.drive.dice.pick(BLOCK_SECTORS);
            for all in [&mut self.now, &mut self.safe] {
                match how {
                    Decay::Rot | Decay::Unreadable => all[volume][sector] = GARBAGE,
                    Decay::LostWrites => all[volume][sectors.clone()].fill(0),
                }
            }
            if how == Decay::Unreadable {
                self.unreadable.insert(id);
            }
            if self.is_suspect(id) {
                self.damaged.insert(id);
            }
        }
    }
}

impl Store for ExtentDisk {
    fn sizes(&self) -> VolumeSizes {
        self.now.iter().map(|it| it.len() as u64).collect()
    }

    fn metadata(&self) -> ReplicaMetadata {
        self.mark
    }

    fn acquire_ring(&mut self) -> bool {
        self.has_ring = true;
        true
    }

    fn release_ring(&mut self) {
        assert!(
            !self
                .in_flight
                .iter()
                .any(|it| matches!(it.2, Request::Transfer(..))),
            "the disk uses the ring"
        );
        self.has_ring = false;
    }

    fn read_for_guest(&mut self, slot: u8, range: SectorRange, _: &[DmaSegment]) -> bool {
        self.begin(
            Tag(FIRST_GUEST_READ + u32::from(slot)),
            Request::GuestRead(slot, range),
        )
    }

    fn checksum_of(&self, block: &[u8; BLOCK]) -> u32 {
        checksum_of_bytes(block)
    }

    fn collect(&mut self, deliver: &mut DeliverRead<'_>) {
        while let Some(at) = self
            .in_flight
            .iter()
            .position(|it| it.1 <= self.drive.clock)
        {
            let (tag, _, request) = self.in_flight.swap_remove(at);
            let (is_mark, mut name) = (
                matches!(request, Request::Mark(..)),
                StoreRequest::Protocol(tag),
            );
            if let Request::GuestRead(slot, run) = request {
                name = StoreRequest::GuestRead(slot);
                deliver(slot, 0, &self.read(&run));
            }
            let succeeded = self.carry_out(request);
            if is_mark {
                self.intents.end_record(succeeded);
            }
            match tag {
                SAVE => self.intents.checksums_written(succeeded),
                RECORD => {}
                _ => self.completions.push_back(StoreCompletion {
                    request: name,
                    outcome: succeeded.into(),
                }),
            }
        }
    }

    /// Does what a board does for its write intents.
    fn poll(&mut self) -> bool {
        let is_saving = self.in_flight.iter().any(|it| it.0 == SAVE);
        if !is_saving && self.in_flight.len() < QUEUE_DEPTH && self.intents.take_save_request() {
            self.begin(SAVE, Request::Save(self.checksums.current.clone()));
        }
        if self.intents.is_due() {
            let mark = self.mark;
            self.write_mark(RECORD, &mark);
        }
        false
    }

    fn next_completion(&mut self) -> Option<StoreCompletion> {
        self.completions.pop_front()
    }

    fn is_idle(&self) -> bool {
        !self
            .in_flight
            .iter()
            .any(|it| [SAVE, RECORD].contains(&it.0))
    }

    fn lose_disk(&mut self) {
        self.in_flight.clear();
    }
}
