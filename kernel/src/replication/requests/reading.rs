//! Verifies what a guest reads. The disk reads straight into the guest's memory; a block that it cannot read, that
//! fails its checksum or that is read in part goes through the owner, which
//! [repairs](cluster_proto::replication::repair) it.

use core::task::Poll;

use cluster_proto::replication::owner::Owner;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::repair::ReadOutcome;
use cluster_proto::replication::{BLOCK, BLOCKS, NO_CHECKSUM, SECTOR};

use super::{BLOCK_SECTORS, Chunks, GroupHost, Request, Store};

/// What one poll has made of a read.
pub enum ReadProgress {
    Waiting,
    /// The owner has a new request, or this poll has verified its share of blocks.
    PollAgain,
    Verified,
    Lost,
}

/// How far a read is. Writes to its sectors wait until it has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReadState {
    /// It has not started, or the disk has not answered.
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
    /// The disk has answered.
    pub(super) fn complete_disk_read(&mut self, succeeded: bool) {
        self.reading = ReadState::Verifying(Cursor {
            at: 0,
            has_failed: !succeeded,
        });
    }

    /// Takes the owner's answer for the block at the cursor.
    pub(super) fn take_block(&mut self, outcome: ReadOutcome<'_>, host: &mut impl GroupHost) {
        let ReadState::AwaitingOwner(mut cursor) = self.reading else {
            return;
        };
        self.reading = match outcome {
            ReadOutcome::Verified(block) => {
                let (skipped, sectors) = self.part_of_block(cursor.at);
                let part = &block[skipped as usize * SECTOR..][..sectors as usize * SECTOR];
                host.copy_to_guest(&self.buffers, cursor.at as usize * SECTOR, part);
                cursor.at += sectors;
                ReadState::Verifying(cursor)
            }
            ReadOutcome::Retry => ReadState::Verifying(cursor),
            ReadOutcome::Lost => ReadState::Lost,
        };
    }

    /// The owner is gone, and will not answer.
    pub(super) fn forget_owner_request(&mut self) {
        if let ReadState::AwaitingOwner(cursor) = self.reading {
            self.reading = ReadState::Verifying(cursor);
        }
    }

    /// Advances a read that has started. The owner answers by `token`.
    pub(super) fn poll_read(
        &mut self,
        token: u32,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &impl GroupHost,
    ) -> ReadProgress {
        match self.reading {
            ReadState::Verifying(cursor) => self.verify(cursor, token, owner, store, host),
            ReadState::Lost => ReadProgress::Lost,
            ReadState::AwaitingDisk | ReadState::AwaitingOwner(_) => ReadProgress::Waiting,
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

    /// Compares some blocks with their checksums, from the cursor on.
    fn verify(
        &mut self,
        mut cursor: Cursor,
        token: u32,
        owner: &mut Owner<Chunks>,
        store: &mut impl Store,
        host: &impl GroupHost,
    ) -> ReadProgress {
        let mut bytes = [0; BLOCK];
        let pause_at = cursor.at.saturating_add(BLOCKS as u32 * BLOCK_SECTORS);
        while cursor.at < self.range.sectors {
            if cursor.at >= pause_at {
                return ReadProgress::PollAgain;
            }
            let (skipped, sectors) = self.part_of_block(cursor.at);
            let block = SectorRange {
                first: self.range.first + u64::from(cursor.at) - u64::from(skipped),
                sectors: BLOCK_SECTORS,
                ..self.range
            };
            let is_right = !cursor.has_failed
                && match store.checksum(block) {
                    Poll::Pending => return ReadProgress::Waiting,
                    Poll::Ready(NO_CHECKSUM) => true,
                    Poll::Ready(_) if sectors < BLOCK_SECTORS => false,
                    Poll::Ready(checksum) => {
                        host.copy_from_guest(
                            &self.buffers,
                            cursor.at as usize * SECTOR,
                            &mut bytes,
                        );
                        store.checksum_of(&bytes) == checksum
                    }
                };
            if !is_right {
                if !owner.can_accept() {
                    return ReadProgress::Waiting;
                }
                owner.read_verified(block, token);
                self.reading = ReadState::AwaitingOwner(cursor);
                return ReadProgress::PollAgain;
            }
            cursor.at += sectors;
            self.reading = ReadState::Verifying(cursor);
        }
        ReadProgress::Verified
    }
}
