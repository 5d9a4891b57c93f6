//! The steps of a job that read a volume, for a copy or for the tool, and verify it.

use core::task::Poll;

use cluster_proto::service::contents::{CHUNK, ChunkProgress};
use cluster_proto::service::jobs::JobError;
use cluster_proto::service::volumes::VolumeTask;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use platform::disk::Operation;

use super::{CHUNK_SECTORS, Job, Outcome, Step, Submitted};
use crate::disk::{BoardDisk, DiskDriver};
use crate::extents::jobs::verifier::Verdict;
use crate::volumes::jobs::fragments_with_data;

impl<D: DiskDriver> Job<D> {
    /// Has the next piece read of what is copied.
    pub(super) fn copy(&mut self, disk: &BoardDisk<D>) -> Submitted {
        self.part = self.board.snapshot.next_part();
        self.read_part(disk)
    }

    /// The piece is here, if there was one: where it belongs.
    pub(super) fn copied(&mut self) -> Step {
        let place = self.part.and_then(|part| self.plan.destination_of(part));
        let (Some(place), Some(part)) = (place, self.part) else {
            self.board.snapshot.end();
            self.buffer.bytes(CHUNK).fill(0);
            return Step::Clear(self.plan.kept);
        };
        self.copied = self.board.snapshot.mark_copied(part, self.board.disk);
        // Whoever waited for that can write.
        self.board.replication.request_poll();
        Step::Store(place)
    }

    /// Has the chunk read that may be what the tool looks for.
    pub(super) fn read_candidate(&mut self, disk: &BoardDisk<D>, chunk: Option<u32>) -> Submitted {
        let Some(chunk) = chunk else {
            let has_ended = self.tool_transfer.as_ref().is_none_or(|it| it.has_ended);
            return match has_ended {
                true => Submitted::Skipped,
                false => Submitted::Later,
            };
        };
        let from = u64::from(chunk) * CHUNK_SECTORS;
        let extent = self.plan.extent.filter(|it| from < it.sectors());
        let left = extent.map_or(0, |it| it.sectors() - from);
        self.part = extent.and_then(|it| it.part(from, left.min(CHUNK_SECTORS)));
        self.read_part(disk)
    }

    /// The chunk that may be what the tool looks for is here, or there is none.
    pub(super) fn found(&mut self, chunk: u32) -> Option<u32> {
        let transfer = self.tool_transfer.as_mut()?;
        let mut found = ChunkProgress::NONE;
        if self.part.is_some() {
            let missing = fragments_with_data(self.buffer.bytes(CHUNK));
            if missing == 0 {
                return Some(chunk + 1);
            }
            found = ChunkProgress {
                chunk,
                missing,
                has_room: true,
            };
            core::mem::swap(&mut self.buffer, &mut transfer.buffer);
        }
        transfer.gathered = found;
        None
    }

    /// Has the part read that is next, if there is one.
    fn read_part(&mut self, disk: &BoardDisk<D>) -> Submitted {
        let Some(part) = self.part else {
            return Submitted::Skipped;
        };
        self.is_part_read = false;
        self.verifier.begin_chunk();
        Submitted::of(self.transfer(disk, Operation::Read, part))
    }

    /// Verifies the part that was read. A volume that moves takes its damage along, with the checksums that show it.
    pub(super) fn verify(&mut self, disk: &BoardDisk<D>, part: Extent) -> Submitted {
        let is_snapshot = self.is_snapshot();
        let bytes = self.buffer.bytes((part.sectors() * SECTOR_BYTES) as usize);
        match self.verifier.poll(self.board, part, bytes) {
            Poll::Pending => Submitted::Later,
            Poll::Ready(Verdict::ReadAgain) => self.read_part(disk),
            Poll::Ready(Verdict::Damaged) if is_snapshot || self.order.task == VolumeTask::Read => {
                Submitted::Damaged
            }
            Poll::Ready(_) => {
                if is_snapshot {
                    self.verifier.sums.complete(bytes);
                }
                Submitted::Skipped
            }
        }
    }

    /// The disk has failed the request. Returns `None` if the job goes on.
    pub fn fail(&mut self) -> Option<Outcome> {
        let is_reading = matches!(self.step, Step::Copy | Step::Seek(Some(_)));
        let Some(part) = self.part.filter(|_| is_reading) else {
            return Some(Outcome::Refused(JobError::DiskFailed));
        };
        self.verifier.report(part, u16::MAX);
        match self.step {
            Step::Seek(Some(chunk)) if self.order.task == VolumeTask::Salvage => {
                self.step = Step::Seek(Some(chunk + 1));
                None
            }
            // The cluster grows replicas by itself, and would try for ever on a disk that is still in use.
            _ if self.order.task == VolumeTask::Grow => {
                Some(Outcome::Refused(JobError::DiskFailed))
            }
            _ => Some(Outcome::Damaged),
        }
    }
}
