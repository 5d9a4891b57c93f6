//! How a follower applies its queued requests to its disk.

use core::task::Poll;

use heapless::Vec;

use super::pool_tasks::Pruned;
use super::rereads::Rereads;
use super::state::{ReplicaState, RequestKind};
use crate::bulk::frame::StreamKey;
use crate::replication::block_version::BlockVersion;
use crate::replication::pool::Dataset;
use crate::replication::queue::{Action, DiskState, Entry, SectorRange};
use crate::replication::record::DIGEST;
use crate::replication::status::{Differing, FollowerHealth};
use crate::replication::{BLOCK, Board, Operation, Position, ReplicaMetadata, Tag};

impl ReplicaState {
    pub(super) fn poll(&mut self, board: &mut impl Board) {
        let is_complete = |entry: &Entry<RequestKind>| match entry.part {
            RequestKind::Write { received } => received == entry.run.bytes(),
            _ => true,
        };
        let operation = |entry: &Entry<RequestKind>| match entry.part {
            _ if entry.action != Action::None => None,
            RequestKind::Write { .. } => is_complete(entry).then_some(Operation::Write),
            RequestKind::Compare {
                rereads: Some(_), ..
            } => None,
            RequestKind::Compare { .. } | RequestKind::Fetch { .. } => Some(Operation::Read),
            RequestKind::Flush { .. } | RequestKind::Mark { .. } | RequestKind::Update => None,
        };
        // The queue drains in order, so only a resync or a check that has it to itself can wait for other guests.
        let is_background = (self.is_resyncing || self.queue.has_reads())
            && !self.queue.is_recent(self.last_urgent);
        if is_background {
            board.pool().set_background(true);
        }
        if self.has_failed {
            self.queue.drop_updates();
        } else {
            let held_from = self.pending_boundary().unwrap_or(u64::MAX);
            let is_ready = |it: &Entry<RequestKind>| it.number < held_from && is_complete(it);
            self.queue.submit_updates(board, is_ready, |_| false);
        }
        if self.queue.has_reads() {
            self.queue.submit(board, operation, |_| false);
            self.queue
                .iter_mut()
                .for_each(|it| Rereads::submit(it, board));
        }
        if is_background {
            board.pool().set_background(false);
        }
        self.queue.release(Entry::is_settled);
        // A flush or a metadata write waits for all earlier requests.
        if let Some(entry) = self
            .queue
            .iter_mut()
            .next()
            .filter(|it| it.disk == DiskState::Waits)
        {
            let has_started = match entry.part {
                RequestKind::Flush { .. } => board.flush(entry.tag()),
                RequestKind::Mark { metadata, .. } => board.write_mark(entry.tag(), &metadata),
                _ => false,
            };
            if has_started {
                entry.disk = DiskState::Underway;
            }
        }
        if self.queue.is_full() && self.has_hello {
            self.report_full();
        }
        if !self.tasks.is_idle()
            && let Some(pruned) = self.tasks.poll(board.pool(), self.queue.oldest())
        {
            match (pruned, self.pool_status()) {
                (Pruned::Durable(count), Some(status)) => status.pruned = count,
                (Pruned::Durable(_), None) => {}
                (Pruned::Failed, _) => self.fail(),
            }
            self.is_status_due = true;
        }
        let is_saved = |_: &mut u64| board.barriers().is_done();
        if let (Some(flush), Some(extension)) = (self.saving.take_if(is_saved), &mut self.extension)
        {
            (extension.saved, self.is_status_due) = (flush, true);
        }
        let has_failed = |_: &mut u64| board.barriers().has_failed();
        if self.saving.take_if(has_failed).is_some() {
            self.is_status_due = true;
            self.fail();
        }
    }

    /// Makes the owner continue without this replica, and try another stream later.
    #[cold]
    fn report_full(&mut self) {
        let was_full = self
            .pool_status()
            .map(|it| core::mem::replace(&mut it.is_full, true));
        self.is_status_due |= was_full == Some(false);
    }

    /// Marks the replica as unusable until it is resynced. Queued flushes and metadata writes are dropped, since they
    /// would vouch for incomplete data.
    pub(super) fn fail(&mut self) {
        (self.status.standing, self.has_failed) = (FollowerHealth::DiskFailed, true);
        (self.position, self.metadata) = (Position::UNKNOWN, ReplicaMetadata::NONE);
        self.queue.leave_history();
        for entry in self.queue.iter_mut() {
            if let RequestKind::Flush { .. } | RequestKind::Mark { .. } = entry.part
                && entry.disk == DiskState::Waits
            {
                entry.disk = DiskState::Done;
            }
        }
    }

    pub(super) fn complete(
        &mut self,
        board: &mut impl Board,
        key: &StreamKey,
        tag: Tag,
        succeeded: bool,
    ) {
        let Some(entry) = self.queue.complete(tag, succeeded) else {
            return;
        };
        self.is_status_due |=
            !matches!(entry.part, RequestKind::Write { .. } | RequestKind::Update);
        let may_fail = entry.snapshot.is_some()
            || matches!(
                entry.part,
                RequestKind::Compare { .. } | RequestKind::Fetch { .. }
            );
        if !succeeded && !may_fail || self.has_failed {
            self.is_status_due = true;
            return self.fail();
        }
        let (run, at) = (entry.run, entry.at);
        match entry.part {
            RequestKind::Write { .. } | RequestKind::Update => {}
            RequestKind::Flush {
                number,
                barrier_number,
            } => {
                self.status.flushed = self.status.flushed.max(number);
                if let Some(barrier_number) = barrier_number {
                    board.barriers().flushed(barrier_number);
                    self.saving = Some(number);
                }
            }
            RequestKind::Mark {
                metadata,
                counts,
                ends_resync,
            } => {
                self.status.marked = self.status.marked.saturating_add(counts.into());
                self.was_resynced |= ends_resync;
                self.metadata = metadata;
            }
            RequestKind::Compare { number: 0, .. } | RequestKind::Fetch { number: 0, .. } => {}
            RequestKind::Fetch {
                number,
                has_version,
            } => {
                let is_wanted = match has_version {
                    true => has_wanted_version(board, entry),
                    false => Poll::Ready(true),
                };
                // The read is queued again if the version is not in memory yet.
                let Poll::Ready(is_wanted) = is_wanted else {
                    entry.disk = DiskState::Waits;
                    return;
                };
                let is_sent = is_wanted && succeeded;
                let read = board.memory(at, if is_sent { run.bytes() } else { 0 });
                self.fetched = Vec::from_slice(read).ok().map(|bytes| (number, bytes));
            }
            RequestKind::Compare {
                number,
                ref mut rereads,
            } => {
                match rereads {
                    Some(rereads) => rereads.complete(succeeded),
                    // A resync may overwrite the whole segment.
                    None if succeeded || self.is_resyncing => {}
                    None => *rereads = Some(Rereads::new(run.all_blocks())),
                }
                let Some(damaged) = rereads.map_or(Some(0), Rereads::damaged) else {
                    entry.disk = DiskState::Waits;
                    return;
                };
                // Unreadable blocks count as different, so that the owner rewrites them.
                let differ = match succeeded || rereads.is_some() {
                    true => differing_blocks(board, key, run, at) | damaged,
                    false => run.all_blocks(),
                };
                // No more comparisons are in flight than results are kept, so the owner has seen the oldest one.
                self.status.compared.rotate_right(1);
                self.status.compared[0] = Differing {
                    number,
                    blocks: differ,
                    damaged,
                };
            }
        }
    }
}

/// Whether the block that a fetch has just read has the version that the owner has asked for. Later writes to it still
/// wait for the fetch.
#[cold]
fn has_wanted_version(board: &mut impl Board, fetch: &Entry<RequestKind>) -> Poll<bool> {
    let wanted = board.memory(fetch.at + fetch.run.bytes(), BlockVersion::BYTES);
    let wanted = BlockVersion::read(wanted);
    let dataset = Dataset {
        volume: fetch.run.volume,
        snapshot: fetch.snapshot,
    };
    let own = board.pool().block_version(dataset, fetch.run.first);
    own.map(|own| own.matches(&wanted))
}

/// The blocks at offset `at` that do not match the owner's digests, which follow them in the ring buffer.
fn differing_blocks(board: &mut impl Board, key: &StreamKey, run: SectorRange, at: usize) -> u16 {
    let read = run.bytes();
    let all = &*board.memory(at, read + read.div_ceil(BLOCK) * DIGEST);
    let (blocks, digests) = all.split_at(read);
    let (digests, _) = digests.as_chunks::<DIGEST>();
    let mut differ = 0;
    for (index, (block, its)) in blocks.chunks(BLOCK).zip(digests).enumerate() {
        differ |= u16::from(key.digest(block) != u64::from_le_bytes(*its)) << index;
    }
    differ
}
