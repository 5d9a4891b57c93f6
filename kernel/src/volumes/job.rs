//! What is done for one order, step by step.
//!
//! A new volume is cleared first, so that nobody finds there what another guest has left. What it is to hold comes from the tool, while the chunk before is written; or it is a copy of others. Then the
//! table is written that has the volume, which counts from the moment when its last byte is on the disk. Until then the disk is as it was. A volume that is read stays as it is.
//! One that grows where it has no room behind it is copied to another place first.

use cluster_proto::ids::MoveId;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, Gathered};
use cluster_proto::service::volumes::{VolumeOrder, VolumeState, VolumeTask, VolumeTrouble};
use el2_hyp::arch::timer;
use el2_hyp::volume::marks::WORDS;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use platform::disk::{Flush, NotTaken, Operation};

use super::moment;
use super::plan::Plan;
use crate::disk::{BoardDisk, Buffer, Holder, VOLUMES, disk};
use crate::replication::{self, checksums};

/// How long a tool may be silent for which an order waits, seconds.
const PATIENCE_S: u64 = 30;
/// Sectors of a chunk.
const CHUNK_SECTORS: u64 = CHUNK as u64 / SECTOR_BYTES;

/// What is to be done next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The volume's sectors are cleared, from this one on.
    Clear(u64),
    /// What comes from the tool is written.
    Fill,
    /// The next piece of the volumes of which this is a copy is read,
    Copy,
    /// and written: it is that one.
    Store(Extent),
    /// The next chunk is looked for that the tool wants and that holds anything: this one, if it is within the volume; or none.
    Seek(Option<u32>),
    /// So that no power cut brings back what was there.
    MakeContentsSafe,
    /// What the disk says of an earlier volume of that name is no longer so.
    ForgetMark,
    /// The next table is written.
    Write,
    /// It counts.
    MakeSafe,
}

/// What comes from the tool, or goes there.
struct Passage {
    gathered: Gathered,
    /// The chunk that is gathered, while the one before is written; or the one that was found.
    buffer: Buffer,
    /// From which chunk on one was looked for.
    from: u32,
    /// Nothing more comes, or is wanted.
    has_ended: bool,
}

impl Passage {
    /// None if there is no memory for it.
    fn new(task: VolumeTask) -> Option<Self> {
        Some(Self {
            gathered: Gathered {
                // Of a volume that is read nothing is known yet.
                has_room: task == VolumeTask::Fill,
                ..Gathered::NONE
            },
            buffer: Buffer::new(CHUNK as u32)?,
            from: u32::MAX,
            has_ended: false,
        })
    }
}

/// An order that is carried out.
pub struct Job {
    /// Which.
    pub order: VolumeOrder,
    /// What comes of it.
    pub plan: Plan,
    step: Step,
    buffer: Buffer,
    passage: Option<Passage>,
    /// When the tool last spoke, by the counter.
    heard: u64,
    /// Sectors that were copied.
    copied: u64,
    /// What the disk reads.
    part: Option<Extent>,
    /// The disk has a request.
    pub waits: bool,
}

/// What became of a request.
pub enum Submitted {
    /// The disk has it.
    Underway,
    /// There is nothing to do yet, or the disk has no room.
    Later,
    /// The step is done without it.
    Needless,
    /// The disk does not take it.
    Failed,
}

impl Job {
    /// Begins to carry an order out.
    ///
    /// # Errors
    /// Why that cannot be.
    pub fn new(order: &VolumeOrder) -> Result<Self, VolumeTrouble> {
        let disk = disk().ok_or(VolumeTrouble::NoDisk)?;
        let plan = Plan::new(order, disk)?;
        let is_passed = matches!(order.task, VolumeTask::Fill | VolumeTask::Read);
        let passage = match is_passed {
            true => Some(Passage::new(order.task).ok_or(VolumeTrouble::Busy)?),
            false => None,
        };
        let Some(mut buffer) = Buffer::new(CHUNK as u32) else {
            passage.into_iter().for_each(|it| it.buffer.give_back());
            return Err(VolumeTrouble::Busy);
        };
        buffer.bytes(CHUNK).fill(0);
        let job = Self {
            order: order.clone(),
            step: match order.task {
                _ if !plan.sources.is_empty() => Step::Copy,
                VolumeTask::Remove => Step::Write,
                VolumeTask::Exchange => Step::ForgetMark,
                VolumeTask::Read => Step::Seek(None),
                _ => Step::Clear(plan.kept),
            },
            plan,
            buffer,
            passage,
            heard: timer::now(),
            copied: 0,
            part: None,
            waits: false,
        };
        let (sources, is_saved) = (&job.plan.sources, order.task == VolumeTask::CopyWhenSaved);
        let keep = || moment::keep(sources, CHUNK_SECTORS, is_saved.then_some(MoveId(order.id)));
        let begun = job.plan.hold(order.task, disk).and_then(|()| {
            let is_kept = sources.is_empty() || keep().is_some();
            is_kept.then_some(()).ok_or(VolumeTrouble::Busy)
        });
        match begun {
            Ok(()) => Ok(job),
            Err(why) => {
                job.end(disk);
                Err(why)
            }
        }
    }

    /// Gives back its volumes, and its memory, with which the disk is done.
    pub fn end(self, disk: &BoardDisk) {
        moment::end();
        disk.holders().give_back(Holder::Order);
        self.buffer.give_back();
        if let Some(passage) = self.passage {
            passage.buffer.give_back();
        }
    }

    /// Whether the disk has another table afterwards.
    pub fn changes_table(&self) -> bool {
        self.order.task != VolumeTask::Read
    }

    /// Whether it waits for a guest to be saved.
    fn awaits_moment(&self) -> bool {
        moment::awaits(MoveId(self.order.id))
    }

    /// How far it is.
    pub fn state(&self) -> VolumeState {
        let passed = match self.step {
            Step::Clear(next) => Some(next),
            Step::Copy | Step::Store(_) => Some(self.copied),
            _ => None,
        };
        // Less than a thousand.
        let part = |sectors: u64| Some((sectors * 990 / self.plan.extent?.sectors()) as u16);
        let passage = self.passage.as_ref();
        let passage = passage.filter(|_| matches!(self.step, Step::Fill | Step::Seek(_)));
        VolumeState {
            done: passed.and_then(part).unwrap_or(990),
            trouble: VolumeTrouble::None,
            gathered: passage.map(|it| it.gathered),
        }
    }

    /// Whether the disk may have another table, or not, if it fails now.
    pub fn writes_table(&self) -> bool {
        matches!(self.step, Step::Write | Step::MakeSafe)
    }

    /// The tool has spoken.
    pub fn hear(&mut self) {
        self.heard = timer::now();
    }

    /// Whether it waits for a tool that is gone.
    pub fn is_left(&self) -> bool {
        let patience = timer::frequency() * PATIENCE_S;
        let is_silent = self.heard == 0 || timer::now().saturating_sub(self.heard) > patience;
        let needs_tool = matches!(self.step, Step::Fill | Step::Seek(_))
            || self.order.task == VolumeTask::CopyWhenSaved && !self.writes_table();
        is_silent && needs_tool && !self.waits
    }

    /// Takes a piece of a chunk, or the word that none follows.
    pub fn take(&mut self, (chunk, piece): (u32, u8), bytes: &[u8]) {
        self.hear();
        if bytes.is_empty() && chunk == u32::MAX {
            // It was called off: as if the tool had long been silent.
            self.heard = 0;
            return;
        }
        let is_passing = matches!(self.step, Step::Fill | Step::Seek(_));
        let Some(passage) = self.passage.as_mut().filter(|_| is_passing) else {
            return;
        };
        passage.has_ended |= bytes.is_empty();
        let is_within = |extent: Extent| u64::from(chunk) < extent.sectors() / CHUNK_SECTORS;
        if bytes.len() == CHUNK_PIECE
            && self.step == Step::Fill
            && !passage.has_ended
            && self.plan.extent.is_some_and(is_within)
            && let Some(at) = passage.gathered.take(chunk, piece)
        {
            passage.buffer.part(at, CHUNK_PIECE).copy_from_slice(bytes);
        }
    }

    /// Looks for the first chunk from that one on that holds anything.
    pub fn seek(&mut self, chunk: u32) {
        self.hear();
        let (Step::Seek(None), Some(passage)) = (self.step, &mut self.passage) else {
            return;
        };
        if !(passage.from..=passage.gathered.chunk).contains(&chunk) {
            passage.from = chunk;
            passage.gathered.has_room = false;
            self.step = Step::Seek(Some(chunk));
        }
    }

    /// Reads a piece of the chunk that was found.
    pub fn read(&mut self, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        let at = usize::from(piece) * CHUNK_PIECE;
        if let (Step::Seek(None), Some(passage)) = (self.step, &mut self.passage)
            && at < CHUNK
        {
            to.copy_from_slice(passage.buffer.part(at, CHUNK_PIECE));
        }
    }

    /// Gives the disk the next request.
    pub fn submit(&mut self, disk: &BoardDisk) -> Submitted {
        let has_room = !self.changes_table() || checksums::make_room(&self.plan.table);
        if !has_room || disk.holders().keeps_waiting(Holder::Order) || self.awaits_moment() {
            return Submitted::Later;
        }
        let taken = match self.step {
            Step::Clear(next) => {
                let Some(extent) = self.plan.extent.filter(|it| next < it.sectors()) else {
                    return Submitted::Needless;
                };
                let bytes = ((extent.sectors() - next) * SECTOR_BYTES).min(CHUNK as u64);
                let at = Sector(extent.first().0 + next);
                self.write(disk, at, bytes as usize)
            }
            Step::Fill => return self.fill(disk),
            Step::Copy => return self.copy(disk),
            Step::Store(part) => {
                let bytes = part.sectors() * SECTOR_BYTES;
                self.write(disk, part.first(), bytes as usize)
            }
            Step::Seek(chunk) => return self.look(disk, chunk),
            Step::ForgetMark => {
                if disk.marks().find(&self.plan.name).is_none() {
                    return Submitted::Needless;
                }
                let Some((at, bytes)) = disk.mark(&self.plan.name, &[0; WORDS]) else {
                    return Submitted::Needless;
                };
                self.buffer.bytes(bytes.len()).copy_from_slice(&bytes);
                self.write(disk, at, bytes.len())
            }
            Step::Write => {
                let copy = self.plan.table.clone().commit();
                let length = copy.bytes.len();
                self.buffer.bytes(length).copy_from_slice(&*copy.bytes);
                let taken = self.write(disk, copy.start, length);
                if taken.is_ok() {
                    self.plan.table.commit();
                }
                taken
            }
            Step::MakeContentsSafe | Step::MakeSafe => match disk.flush_for(VOLUMES) {
                Ok(Flush::Underway) => Ok(()),
                Ok(Flush::Needless) => return Submitted::Needless,
                Err(why) => Err(why),
            },
        };
        Submitted::of(taken)
    }

    /// Has the chunk written that has come.
    fn fill(&mut self, disk: &BoardDisk) -> Submitted {
        let (Some(extent), Some(passage)) = (self.plan.extent, &mut self.passage) else {
            return Submitted::Needless;
        };
        if !passage.gathered.is_whole() {
            return match passage.has_ended {
                true => Submitted::Needless,
                false => Submitted::Later,
            };
        }
        let at = Sector(extent.first().0 + u64::from(passage.gathered.chunk) * CHUNK_SECTORS);
        let place = disk.at(at);
        let buffer = &mut passage.buffer;
        let taken = disk.transfer(VOLUMES, Operation::Write, place, buffer, CHUNK);
        if taken.is_ok() {
            // What comes meanwhile has the other one.
            core::mem::swap(&mut self.buffer, buffer);
            passage.gathered.has_room = true;
        }
        Submitted::of(taken)
    }

    /// Has the next piece read of what is copied.
    fn copy(&mut self, disk: &BoardDisk) -> Submitted {
        self.part = moment::next();
        match self.part {
            Some(part) => Submitted::of(self.transfer(disk, Operation::Read, part)),
            None => Submitted::Needless,
        }
    }

    /// The piece is here, if there was one: where it belongs.
    fn copied(&mut self) -> Step {
        let place = self.part.and_then(|part| self.plan.place_of(part));
        let (Some(place), Some(part), Some(disk)) = (place, self.part, disk()) else {
            moment::end();
            self.buffer.bytes(CHUNK).fill(0);
            return Step::Clear(self.plan.kept);
        };
        self.copied = moment::read(part, disk);
        // Whoever waited for that can write.
        replication::go_on();
        Step::Store(place)
    }

    /// Has the chunk read that may be what the tool looks for.
    fn look(&mut self, disk: &BoardDisk, chunk: Option<u32>) -> Submitted {
        let Some(chunk) = chunk else {
            let has_ended = self.passage.as_ref().is_none_or(|it| it.has_ended);
            return match has_ended {
                true => Submitted::Needless,
                false => Submitted::Later,
            };
        };
        let from = u64::from(chunk) * CHUNK_SECTORS;
        let extent = self.plan.extent.filter(|it| from < it.sectors());
        let left = extent.map_or(0, |it| it.sectors() - from);
        self.part = extent.and_then(|it| it.part(from, left.min(CHUNK_SECTORS)));
        match self.part {
            Some(part) => Submitted::of(self.transfer(disk, Operation::Read, part)),
            None => Submitted::Needless,
        }
    }

    /// The chunk that may be what the tool looks for is here, or there is none.
    fn found(&mut self, chunk: u32) -> Option<u32> {
        let passage = self.passage.as_mut()?;
        let mut found = Gathered::NONE;
        if self.part.is_some() {
            let pieces = self.buffer.bytes(CHUNK).chunks_exact(CHUNK_PIECE);
            let holds = pieces.map(|piece| piece.iter().any(|byte| *byte != 0));
            let missing = (0..)
                .zip(holds)
                .fold(0, |all, (at, it)| all | u64::from(it) << at);
            if missing == 0 {
                return Some(chunk + 1);
            }
            found = Gathered {
                chunk,
                missing,
                has_room: true,
            };
            core::mem::swap(&mut self.buffer, &mut passage.buffer);
        }
        passage.gathered = found;
        None
    }

    fn transfer(
        &mut self,
        disk: &BoardDisk,
        operation: Operation,
        part: Extent,
    ) -> Result<(), NotTaken> {
        let (at, bytes) = (disk.at(part.first()), part.sectors() * SECTOR_BYTES);
        disk.transfer(VOLUMES, operation, at, &mut self.buffer, bytes as usize)
    }

    fn write(&mut self, disk: &BoardDisk, at: Sector, bytes: usize) -> Result<(), NotTaken> {
        let at = disk.at(at);
        disk.transfer(VOLUMES, Operation::Write, at, &mut self.buffer, bytes)
    }

    /// The step is done; whether that was the last.
    pub fn advance(&mut self) -> bool {
        self.step = match self.step {
            Step::Clear(next) => {
                let next = next + CHUNK_SECTORS;
                match (self.plan.extent, &self.passage) {
                    (Some(extent), _) if next < extent.sectors() => Step::Clear(next),
                    (_, Some(_)) => Step::Fill,
                    // It is the replica that it was.
                    _ if self.order.task == VolumeTask::Grow => Step::MakeContentsSafe,
                    (_, None) => Step::ForgetMark,
                }
            }
            Step::Fill => match &self.passage {
                Some(it) if !it.has_ended || it.gathered.is_whole() => Step::Fill,
                _ => Step::ForgetMark,
            },
            Step::Copy => self.copied(),
            Step::Store(_) => Step::Copy,
            Step::Seek(Some(chunk)) => Step::Seek(self.found(chunk)),
            Step::Seek(None) => return true,
            Step::ForgetMark => Step::MakeContentsSafe,
            Step::MakeContentsSafe => Step::Write,
            Step::Write => Step::MakeSafe,
            Step::MakeSafe => return true,
        };
        false
    }
}

impl Submitted {
    fn of(taken: Result<(), NotTaken>) -> Self {
        match taken {
            Ok(()) => Self::Underway,
            Err(NotTaken::Full) => Self::Later,
            Err(_) => Self::Failed,
        }
    }
}
