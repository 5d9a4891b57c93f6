//! Repairs what a guest reads. If the pool fails a read, each of its blocks goes through the owner, which verifies or
//! [repairs](cluster_proto::replication::repair) it.

use cluster_proto::replication::SECTOR;
use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::repair::ReadOutcome;

use super::{BLOCK_SECTORS, Chunks, GroupHost, Request};

/// What one poll has made of a read.
pub enum ReadProgress {
    Waiting,
    /// The owner has a new request.
    PollAgain,
    Verified,
    Lost,
}

/// How far a read is. Writes to its sectors wait until it has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadState {
    /// It has not started, or the disk has not answered.
    AwaitingDisk,
    /// The pool has failed it, and the guest's memory is right for so many sectors.
    Repairing(u32),
    /// The owner reads the block after so many sectors.
    AwaitingOwner(u32),
    /// No replica has one of its blocks.
    Lost,
}

impl Request {
    /// Takes the owner's answer for the next block.
    pub(super) fn take_block(&mut self, outcome: ReadOutcome<'_>, host: &mut impl GroupHost) {
        let ReadState::AwaitingOwner(at) = self.reading else {
            return;
        };
        self.reading = match outcome {
            ReadOutcome::Verified(block) => {
                let (skipped, sectors) = self.part_of_block(at);
                let part = &block[skipped as usize * SECTOR..][..sectors as usize * SECTOR];
                host.copy_to_guest(&self.buffers, at as usize * SECTOR, part);
                ReadState::Repairing(at + sectors)
            }
            ReadOutcome::Retry => ReadState::Repairing(at),
            ReadOutcome::Lost => ReadState::Lost,
        };
    }

    /// The owner is gone, and will not answer.
    pub(super) fn forget_owner_request(&mut self) {
        if let ReadState::AwaitingOwner(at) = self.reading {
            self.reading = ReadState::Repairing(at);
        }
    }

    /// Advances a read that has started. The owner answers by `token`.
    pub(super) fn poll_read(&mut self, token: u32, owner: &mut Owner<Chunks>) -> ReadProgress {
        let at = match self.reading {
            ReadState::Repairing(at) if at < self.range.sectors => at,
            ReadState::Repairing(_) => return ReadProgress::Verified,
            ReadState::Lost => return ReadProgress::Lost,
            ReadState::AwaitingDisk | ReadState::AwaitingOwner(_) => return ReadProgress::Waiting,
        };
        if !owner.can_accept() {
            return ReadProgress::Waiting;
        }
        let (skipped, _) = self.part_of_block(at);
        let block = SectorRange {
            first: self.range.first + u64::from(at) - u64::from(skipped),
            sectors: BLOCK_SECTORS,
            ..self.range
        };
        owner.read_verified(block, token);
        self.reading = ReadState::AwaitingOwner(at);
        ReadProgress::PollAgain
    }

    /// For the block with the read's sector `at`: its sectors before that one, and how many the read has from there on.
    fn part_of_block(&self, at: u32) -> (u32, u32) {
        let skipped = ((self.range.first + u64::from(at)) % u64::from(BLOCK_SECTORS)) as u32;
        (
            skipped,
            (BLOCK_SECTORS - skipped).min(self.range.sectors - at),
        )
    }
}
