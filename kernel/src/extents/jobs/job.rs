//! What is done for one order, step by step.
//!
//! A new volume is cleared first, so that nobody finds there what another guest has left. What it is to hold comes from
//! the tool, while the chunk before is written; or it is a copy of others. Then the table is written that has the
//! volume, which counts from the moment when its last byte is on the disk. Until then the disk is as it was. A volume
//! that is read stays as it is. One that grows where it has no room behind it is copied to another place first.
//!
//! What is read is verified, and damage ends a snapshot or an export. What is written gets the checksums of its source,
//! or none.

mod reading;
mod streaming;

use core::task::Poll;

use cluster_proto::ids::MigrationId;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::jobs::JobError;
use cluster_proto::service::volumes::{VolumeError, VolumeRequest, VolumeState, VolumeTask};
use el2_hyp::arch::timer;
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::checksums::BLOCK_BYTES;
use hearth_convert::extents::metadata::PAYLOAD_BYTES;
use hearth_convert::extents::verify::{self, CHUNK_BLOCKS, ChunkSums};
use platform::disk::{Flush, Operation, SubmitError};

use super::plan::Plan;
use super::sums::BoardSums;
use super::verifier::Verifier;
use crate::disk::{BoardDisk, BoardIo, DiskDriver, DmaBuffer, Holder};
use crate::volumes::context::Context;

/// How long a tool may be silent for which an order waits, seconds.
const TIMEOUT_S: u64 = 30;
/// Sectors of a chunk.
const CHUNK_SECTORS: u64 = CHUNK as u64 / SECTOR_BYTES;

const _: () = assert!(CHUNK == CHUNK_BLOCKS * BLOCK_BYTES);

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
    /// The next chunk is looked for that the tool wants and that holds anything: this one, if it is within the volume;
    /// or none.
    Seek(Option<u32>),
    /// The checksums go to the disk before the table does, by the save of this number.
    SaveSums(u64),
    /// A copy whose checksums are all on the disk gets its stamp,
    Stamp,
    /// which is saved, too.
    SaveStamp(u64),
    /// So that no power cut brings back what was there.
    FlushContents,
    /// What the disk says of an earlier volume of that name is no longer so.
    ClearMetadata,
    /// The first or the second copy of the next table is written,
    WriteTable(usize),
    /// and flushed. The change is used only when both are.
    FlushTable(usize),
}

/// What comes from the tool, or goes there.
struct Transfer {
    gathered: ChunkProgress,
    /// The chunk that is gathered, while the one before is written; or the one that was found.
    buffer: DmaBuffer,
    /// From which chunk on one was looked for.
    from: u32,
    /// Nothing more comes, or is wanted.
    has_ended: bool,
}

impl Transfer {
    /// None if there is no memory for it.
    fn new(task: VolumeTask) -> Option<Self> {
        Some(Self {
            gathered: ChunkProgress {
                // Of a volume that is read nothing is known yet.
                has_room: task == VolumeTask::Fill,
                ..ChunkProgress::NONE
            },
            buffer: DmaBuffer::new(CHUNK as u32)?,
            from: u32::MAX,
            has_ended: false,
        })
    }
}

/// An order that is carried out.
pub struct Job<D: DiskDriver> {
    board: &'static Context<D>,
    /// Which.
    pub order: VolumeRequest,
    /// What comes of it.
    pub plan: Plan,
    step: Step,
    buffer: DmaBuffer,
    tool_transfer: Option<Transfer>,
    /// When the tool last spoke, by the counter.
    last_heard_at: u64,
    is_cancelled: bool,
    /// Sectors that were copied.
    copied: u64,
    /// What the disk reads.
    part: Option<Extent>,
    /// Whether the disk has read that part, which is verified next.
    is_part_read: bool,
    verifier: Verifier,
    /// The disk has a request.
    pub is_in_flight: bool,
}

/// What became of a request.
pub enum Submitted {
    /// The disk has it.
    InFlight,
    /// There is nothing to do yet, or the disk has no room.
    Later,
    /// The step is done without it.
    Skipped,
    /// The disk does not take it.
    Failed,
    /// What was read is damaged.
    Damaged,
}

/// How a job ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is carried out.
    Done,
    /// It is not, for that reason.
    Refused(JobError),
    /// A volume that it read is damaged. The disk as a whole is still in use.
    Damaged,
}

impl<D: DiskDriver> Job<D> {
    /// Begins to carry an order out.
    ///
    /// # Errors
    /// Why that cannot be.
    pub fn new(board: &'static Context<D>, order: &VolumeRequest) -> Result<Self, JobError> {
        let disk = board.disk;
        let plan = Plan::new(order, disk)?;
        let is_passed = order.task == VolumeTask::Fill || order.task.is_read();
        let transfer = match is_passed {
            true => Some(Transfer::new(order.task).ok_or(JobError::Busy)?),
            false => None,
        };
        let Some(mut buffer) = DmaBuffer::new(CHUNK as u32) else {
            transfer.into_iter().for_each(|it| it.buffer.free());
            return Err(JobError::Busy);
        };
        buffer.bytes(CHUNK).fill(0);
        BoardSums(board).begin();
        let verifier = match order.task.is_read() {
            true => Verifier::new(disk, plan.extent.as_slice()),
            false => Verifier::new(disk, &plan.sources),
        };
        let job = Self {
            board,
            order: order.clone(),
            step: match order.task {
                _ if !plan.sources.is_empty() => Step::Copy,
                VolumeTask::Remove => Step::WriteTable(0),
                VolumeTask::Exchange => Step::ClearMetadata,
                VolumeTask::Read | VolumeTask::Salvage => Step::Seek(None),
                _ => Step::Clear(plan.kept),
            },
            plan,
            buffer,
            tool_transfer: transfer,
            last_heard_at: timer::now(),
            is_cancelled: false,
            copied: 0,
            part: None,
            is_part_read: false,
            verifier,
            is_in_flight: false,
        };
        let (sources, is_saved) = (&job.plan.sources, order.task == VolumeTask::CopyWhenSaved);
        let keep = || {
            board.snapshot.prepare(
                sources,
                CHUNK_SECTORS,
                is_saved.then_some(MigrationId(order.id)),
            )
        };
        let begun = job.plan.hold(order.task, board).and_then(|()| {
            let is_kept = sources.is_empty() || keep().is_some();
            is_kept.then_some(()).ok_or(JobError::Busy)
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
    pub fn end(self, disk: &BoardDisk<D>) {
        self.board.snapshot.end();
        disk.holders().release(Holder::Job);
        self.buffer.free();
        if let Some(transfer) = self.tool_transfer {
            transfer.buffer.free();
        }
    }

    /// Whether the disk has another table afterwards.
    pub fn changes_table(&self) -> bool {
        !self.order.task.is_read()
    }

    /// Whether it waits for a guest to be saved.
    fn awaits_save(&self) -> bool {
        self.board.snapshot.awaits(MigrationId(self.order.id))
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
        let transfer = self.tool_transfer.as_ref();
        let transfer = transfer.filter(|_| matches!(self.step, Step::Fill | Step::Seek(_)));
        VolumeState {
            done: passed.and_then(part).unwrap_or(990),
            trouble: VolumeError::None,
            gathered: transfer.map(|it| it.gathered),
        }
    }

    /// Whether the disk may have another table, or not, if it fails now.
    pub fn writes_table(&self) -> bool {
        matches!(self.step, Step::WriteTable(_) | Step::FlushTable(_))
    }

    /// The tool has spoken.
    pub fn touch(&mut self) {
        self.last_heard_at = timer::now();
    }

    /// Whether it waits for a tool that is gone.
    pub fn is_abandoned(&self) -> bool {
        let timeout = timer::frequency() * TIMEOUT_S;
        let is_silent =
            self.is_cancelled || timer::now().saturating_sub(self.last_heard_at) > timeout;
        let needs_tool = matches!(self.step, Step::Fill | Step::Seek(_))
            || self.is_cancelled
                && self.order.task == VolumeTask::Fill
                && matches!(self.step, Step::Clear(_))
            || self.order.task == VolumeTask::CopyWhenSaved && !self.writes_table();
        is_silent && needs_tool && !self.is_in_flight
    }

    /// Takes a piece of a chunk, or the word that none follows.
    pub fn receive_fragment(&mut self, chunk: u32, piece: u8, bytes: &[u8]) {
        self.touch();
        if bytes.is_empty() && chunk == u32::MAX {
            self.is_cancelled = true;
            return;
        }
        let is_passing = matches!(self.step, Step::Fill | Step::Seek(_));
        let Some(transfer) = self.tool_transfer.as_mut().filter(|_| is_passing) else {
            return;
        };
        transfer.has_ended |= bytes.is_empty();
        let is_within = |extent: Extent| u64::from(chunk) < extent.sectors() / CHUNK_SECTORS;
        if bytes.len() == CHUNK_PIECE
            && self.step == Step::Fill
            && !transfer.has_ended
            && self.plan.extent.is_some_and(is_within)
            && let Some(at) = transfer.gathered.take(chunk, piece)
        {
            transfer.buffer.part(at, CHUNK_PIECE).copy_from_slice(bytes);
        }
    }

    /// Looks for the first chunk from that one on that holds anything.
    pub fn seek(&mut self, chunk: u32) {
        self.touch();
        let (Step::Seek(None), Some(transfer)) = (self.step, &mut self.tool_transfer) else {
            return;
        };
        if !(transfer.from..=transfer.gathered.chunk).contains(&chunk) {
            transfer.from = chunk;
            transfer.gathered.has_room = false;
            self.step = Step::Seek(Some(chunk));
        }
    }

    /// Reads a piece of the chunk that was found.
    pub fn read(&mut self, piece: u8, to: &mut [u8; CHUNK_PIECE]) {
        let at = usize::from(piece) * CHUNK_PIECE;
        if let (Step::Seek(None), Some(transfer)) = (self.step, &mut self.tool_transfer)
            && at < CHUNK
        {
            to.copy_from_slice(transfer.buffer.part(at, CHUNK_PIECE));
        }
    }

    /// Gives the disk the next request.
    pub fn submit(&mut self, disk: &BoardDisk<D>) -> Submitted {
        let has_room = !self.changes_table()
            || self
                .board
                .replication
                .checksums()
                .yield_area_to(&self.plan.table);
        if !has_room || disk.holders().is_waiting(Holder::Job) || self.awaits_save() {
            return Submitted::Later;
        }
        if let Some(part) = self.part.filter(|_| self.is_part_read) {
            return self.verify(disk, part);
        }
        let taken = match self.step {
            Step::Clear(next) => {
                let Some(extent) = self.plan.extent.filter(|it| next < it.sectors()) else {
                    return Submitted::Skipped;
                };
                let Some(chunk) = extent.part(next, (extent.sectors() - next).min(CHUNK_SECTORS))
                else {
                    return Submitted::Skipped;
                };
                return self.store(disk, chunk, ChunkSums::NONE);
            }
            Step::Fill => return self.fill(disk),
            Step::Copy => return self.copy(disk),
            Step::Store(chunk) => return self.store(disk, chunk, self.verifier.sums),
            Step::Stamp => return self.stamp(),
            Step::SaveSums(save) | Step::SaveStamp(save) => {
                return match self.board.replication.checksums().poll_save(save) {
                    Poll::Pending => Submitted::Later,
                    Poll::Ready(_) => Submitted::Skipped,
                };
            }
            Step::Seek(chunk) => return self.read_candidate(disk, chunk),
            Step::ClearMetadata => {
                if disk.metadata().find(&self.plan.name).is_none() {
                    return Submitted::Skipped;
                }
                let Some((at, bytes)) = disk.update_metadata(&self.plan.name, &[0; PAYLOAD_BYTES])
                else {
                    return Submitted::Skipped;
                };
                self.buffer.bytes(bytes.len()).copy_from_slice(&bytes);
                self.write(disk, at, bytes.len())
            }
            Step::WriteTable(number) => {
                let copy = &self.plan.table.clone().commit_pair()[number];
                let length = copy.bytes.len();
                self.buffer.bytes(length).copy_from_slice(&*copy.bytes);
                self.write(disk, copy.start, length)
            }
            Step::FlushContents | Step::FlushTable(_) => match disk.flush(BoardIo::VolumeJob) {
                Ok(Flush::Underway) => Ok(()),
                Ok(Flush::Needless) => return Submitted::Skipped,
                Err(why) => Err(why),
            },
        };
        Submitted::of(taken)
    }

    /// Has the buffer written to a chunk, which gets these checksums.
    fn store(&mut self, disk: &BoardDisk<D>, chunk: Extent, sums: ChunkSums) -> Submitted {
        match sums.store(&mut BoardSums(self.board), chunk) {
            Poll::Pending => Submitted::Later,
            Poll::Ready(()) => Submitted::of(self.transfer(disk, Operation::Write, chunk)),
        }
    }

    /// Whether it makes a snapshot, as opposed to moving a volume that grows.
    fn is_snapshot(&self) -> bool {
        matches!(
            self.order.task,
            VolumeTask::Copy | VolumeTask::CopyWhenSaved
        )
    }

    /// Gives a snapshot its stamp, also one that has moved.
    fn stamp(&self) -> Submitted {
        let table = &self.plan.table;
        let is_due = self.is_snapshot() || self.verifier.has_stamped_source();
        match table.find(&self.plan.name).filter(|_| is_due) {
            Some(it) if verify::stamp(&mut BoardSums(self.board), table, it).is_pending() => {
                Submitted::Later
            }
            _ => Submitted::Skipped,
        }
    }

    /// Has the chunk written that has come.
    fn fill(&mut self, disk: &BoardDisk<D>) -> Submitted {
        let (Some(extent), Some(transfer)) = (self.plan.extent, &mut self.tool_transfer) else {
            return Submitted::Skipped;
        };
        if !transfer.gathered.is_whole() {
            return match transfer.has_ended {
                true => Submitted::Skipped,
                false => Submitted::Later,
            };
        }
        let at = Sector(extent.first().0 + u64::from(transfer.gathered.chunk) * CHUNK_SECTORS);
        let place = disk.absolute(at);
        let buffer = &mut transfer.buffer;
        let taken = disk.transfer(BoardIo::VolumeJob, Operation::Write, place, buffer, CHUNK);
        if taken.is_ok() {
            // What comes meanwhile has the other one.
            core::mem::swap(&mut self.buffer, buffer);
            transfer.gathered.has_room = true;
        }
        Submitted::of(taken)
    }

    fn transfer(
        &mut self,
        disk: &BoardDisk<D>,
        operation: Operation,
        part: Extent,
    ) -> Result<(), SubmitError> {
        let (at, bytes) = (disk.absolute(part.first()), part.sectors() * SECTOR_BYTES);
        disk.transfer(
            BoardIo::VolumeJob,
            operation,
            at,
            &mut self.buffer,
            bytes as usize,
        )
    }

    fn write(&mut self, disk: &BoardDisk<D>, at: Sector, bytes: usize) -> Result<(), SubmitError> {
        let at = disk.absolute(at);
        disk.transfer(
            BoardIo::VolumeJob,
            Operation::Write,
            at,
            &mut self.buffer,
            bytes,
        )
    }

    /// The step is done; whether that was the last.
    pub fn advance(&mut self) -> bool {
        let is_reading = matches!(self.step, Step::Copy | Step::Seek(Some(_)));
        self.is_part_read = is_reading && self.part.is_some() && !self.is_part_read;
        if self.is_part_read {
            return false;
        }
        self.step = match self.step {
            Step::Clear(next) => {
                let next = next + CHUNK_SECTORS;
                match (self.plan.extent, &self.tool_transfer) {
                    (Some(extent), _) if next < extent.sectors() => Step::Clear(next),
                    (_, Some(_)) => Step::Fill,
                    (_, None) => Step::SaveSums(self.board.replication.checksums().request_save()),
                }
            }
            Step::SaveSums(save)
                if self.board.replication.checksums().poll_save(save) == Poll::Ready(true) =>
            {
                Step::Stamp
            }
            Step::Stamp => Step::SaveStamp(self.board.replication.checksums().request_save()),
            Step::SaveSums(_) | Step::SaveStamp(_) => match self.order.task {
                // It is the replica that it was.
                VolumeTask::Grow => Step::FlushContents,
                _ => Step::ClearMetadata,
            },
            Step::Fill => match &self.tool_transfer {
                Some(it) if !it.has_ended || it.gathered.is_whole() => Step::Fill,
                _ => Step::SaveSums(self.board.replication.checksums().request_save()),
            },
            Step::Copy => self.copied(),
            Step::Store(_) => Step::Copy,
            Step::Seek(Some(chunk)) => Step::Seek(self.found(chunk)),
            Step::Seek(None) => return true,
            Step::ClearMetadata => Step::FlushContents,
            Step::FlushContents => Step::WriteTable(0),
            Step::WriteTable(number) => Step::FlushTable(number),
            Step::FlushTable(0) => Step::WriteTable(1),
            Step::FlushTable(_) => {
                self.plan.table.commit_pair();
                return true;
            }
        };
        false
    }
}

impl Submitted {
    fn of(taken: Result<(), SubmitError>) -> Self {
        match taken {
            Ok(()) => Self::InFlight,
            Err(SubmitError::Full) => Self::Later,
            Err(_) => Self::Failed,
        }
    }
}
