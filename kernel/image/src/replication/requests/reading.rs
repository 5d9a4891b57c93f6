//! Verifies what a guest reads. The disk reads straight into the guest's memory; a block that it cannot read, that
//! fails its checksum or that is read in part goes through the owner, which
//! [repairs](cluster_proto::replication::repair) it.

use core::task::Poll;

use cluster_proto::bulk::Chunk;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::repair::ReadOutcome;
use cluster_proto::replication::{BLOCK, BLOCKS, SECTOR};
use el2_hyp::volume::Sector;
use el2_hyp::volume::checksums::Sum;

use super::{Request, copy_in, copy_out};
use crate::disk::{self, ReplicaIo, Requester};
use crate::replication::{checksums, request_poll};

const BLOCK_SECTORS: u32 = (BLOCK / SECTOR) as u32;

/// How far a read is. Writes to its sectors wait until it has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadState {
    /// The disk has it, or is to.
    AwaitingDisk,
    /// The disk has answered, and the guest's memory is right up to the cursor.
    Verifying(Cursor),
    /// The owner reads the block at the cursor.
    AwaitingOwner(Cursor),
    /// No replica has one of its blocks.
    Lost,
}

/// A position within a read that the disk has answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// Sectors from the start of the read.
    at: u32,
    /// The disk has failed, so the owner reads every block.
    has_failed: bool,
}

impl Request {
    /// Submits a read into the guest's memory, tagged with `slot`. Returns false if the disk cannot take it now.
    pub(super) fn read(&self, group: usize, slot: u8) -> bool {
        // Prefetch the checksums, so that they are cached when the data arrives.
        let _ = checksums::find(self.disk_sector);
        let tag = Requester::Replica(group, ReplicaIo::GuestRead).tag(slot.into());
        disk::disk().is_some_and(|disk| {
            // SAFETY: these are the buffers of the guest's read, which ends only after the disk's completion.
            unsafe { disk.read_for_guest(tag, self.disk_sector, &self.segments) }.is_ok()
        })
    }

    /// The disk has answered.
    pub(super) fn complete_disk_read(&mut self, succeeded: bool) {
        self.reading = ReadState::Verifying(Cursor {
            at: 0,
            has_failed: !succeeded,
        });
    }

    /// Takes the owner's answer for the block at the cursor.
    pub(super) fn take_block(&mut self, outcome: ReadOutcome<'_>) {
        let ReadState::AwaitingOwner(mut cursor) = self.reading else {
            return;
        };
        self.reading = match outcome {
            ReadOutcome::Verified(block) => {
                let (skipped, sectors) = self.part_of_block(cursor.at);
                let part = &block[skipped as usize * SECTOR..][..sectors as usize * SECTOR];
                copy_in(&self.segments, cursor.at as usize * SECTOR, part);
                cursor.at += sectors;
                ReadState::Verifying(cursor)
            }
            ReadOutcome::Retry => ReadState::Verifying(cursor),
            ReadOutcome::Lost => ReadState::Lost,
        };
        request_poll();
    }

    /// What the owner was asked is not answered.
    pub(super) fn forget_owner_request(&mut self) {
        if let ReadState::AwaitingOwner(cursor) = self.reading {
            self.reading = ReadState::Verifying(cursor);
        }
    }

    /// Goes on with a read that the disk has answered; whether it went well, when it has ended. The owner answers by
    /// `token`.
    pub(super) fn poll_read<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        token: u32,
        owner: &mut Owner<R>,
    ) -> Option<bool> {
        match self.reading {
            ReadState::Verifying(cursor) => self.verify(cursor, token, owner).then_some(true),
            ReadState::Lost => Some(false),
            ReadState::AwaitingDisk | ReadState::AwaitingOwner(_) => None,
        }
    }

    /// For the block with the read's sector `at`: its sectors before that one, and how many the read has from there on.
    fn part_of_block(&self, at: u32) -> (u32, u32) {
        let skipped = ((self.range.first + u64::from(at)) % u64::from(BLOCK_SECTORS)) as u32;
        (
            skipped,
            (BLOCK_SECTORS - skipped).min(self.range.sectors - at),
        )
    }

    /// Compares some blocks with their checksums, from the cursor on. Returns true if none is left.
    fn verify<R: AsRef<[Chunk]> + AsMut<[Chunk]>>(
        &mut self,
        mut cursor: Cursor,
        token: u32,
        owner: &mut Owner<R>,
    ) -> bool {
        let mut bytes = [0; BLOCK];
        for _ in 0..BLOCKS {
            if cursor.at >= self.range.sectors {
                return true;
            }
            let (skipped, sectors) = self.part_of_block(cursor.at);
            let is_right = match checksums::find(Sector(self.disk_sector.0 + u64::from(cursor.at)))
            {
                Poll::Pending => return false,
                _ if cursor.has_failed => false,
                Poll::Ready(None) => true,
                Poll::Ready(Some(_)) if sectors < BLOCK_SECTORS => false,
                Poll::Ready(Some(sum)) => {
                    copy_out(&self.segments, cursor.at as usize * SECTOR, &mut bytes);
                    Sum::of(&bytes) == sum
                }
            };
            if !is_right {
                if owner.can_accept() {
                    let block = SectorRange {
                        first: self.range.first + u64::from(cursor.at) - u64::from(skipped),
                        sectors: BLOCK_SECTORS,
                        ..self.range
                    };
                    owner.read_verified(block, token);
                    self.reading = ReadState::AwaitingOwner(cursor);
                    request_poll();
                }
                return false;
            }
            cursor.at += sectors;
            self.reading = ReadState::Verifying(cursor);
        }
        let is_done = cursor.at >= self.range.sectors;
        if !is_done {
            // Others wait meanwhile.
            request_poll();
        }
        is_done
    }
}
