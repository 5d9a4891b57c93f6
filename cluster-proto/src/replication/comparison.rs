//! Compares the in-sync copies on request, since nothing else reads a follower's copy before it is needed. The owner's
//! copy is compared with one follower's after another.
//!
//! A result covers every block of every member, as read after the request. So a request that arrives during a
//! comparison waits for one of its own.

use super::fault::Mutation;
use super::owner::Owner;
use super::pacing::Pacer;
use super::peer::{Progress, Stream};
use super::request::RequestKind;
use super::status::Differing;
use super::verification::Inspection;
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Micros};
use crate::wire::codec::record;

/// A resync gives up after this many lost blocks, 16 MiB: the disk is failing, and the other copy is left as it is.
const MAX_LOST_BLOCKS: u32 = 4_096;
/// A pool gets the whole segment if so many of its blocks differ. That is one disk command, and no checkpoint moves it.
const WHOLE_SEGMENT_BLOCKS: u32 = 8;

record! {
    /// How far that is.
    #[derive(Copy)]
    Comparison {
        /// How much was compared, in thousandths.
        done: u16,
        /// Blocks of 4 KiB that differed, in all other copies together; a wrong one counts once. If that was asked for,
        /// they are the same again, as on the board that runs the guest; but for those that are wrong.
        differing: u32,
        /// Of these, so many were repaired, on whichever board, from a copy that passes the checksum.
        right: u32,
        /// So many are lost: no copy passes the checksum. They stay as they are in any case.
        wrong: u32,
        /// The boards on which blocks differed that are not lost. The owner is among them if its copy was repaired.
        differing_on: BoardSet,
        /// Pieces of 64 KiB, at most, with a lost block that the owner's disk could not read.
        unreadable: u32,
        /// It has ended early, since the copies are no longer in sync.
        is_broken: bool,
    }
}

impl Comparison {
    /// All of it.
    pub const DONE: u16 = 1000;

    const NOT_STARTED: Self = Self {
        done: 0,
        differing: 0,
        right: 0,
        wrong: 0,
        differing_on: BoardSet(0),
        unreadable: 0,
        is_broken: false,
    };

    fn is_in_flight(&self) -> bool {
        self.done < Self::DONE && !self.is_broken
    }
}

/// A request for a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct ComparisonRequest {
    id: u64,
    /// Differing blocks are overwritten with the owner's even if no checksum shows which copy is right.
    repairs: bool,
}

/// A comparison that is running or has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Comparing {
    request: ComparisonRequest,
    /// The ID of an equal request that arrived before anything was read.
    joined: u64,
    /// The boards whose copies are yet to be compared, of so many.
    left: BoardSet,
    copies: usize,
    /// Where it goes on with the first of them: a volume, and a sector of it.
    cursor: (u8, u64),
    /// Wrong blocks that differed there. Mostly the same ones do on the next.
    wrong: u32,
    report: Comparison,
    /// Its end was taken note of.
    is_known: bool,
}

impl Comparing {
    /// Counts the `blocks` of a piece that differ on `board`, and what was found on the `owner`'s disk.
    fn count(&mut self, board: BoardId, blocks: u16, owner: BoardId, own: Inspection) {
        let (told, others) = (&mut self.report, blocks & !own.lost);
        self.wrong += own.lost.count_ones();
        let more_wrong = self.wrong.saturating_sub(told.wrong);
        told.wrong += more_wrong;
        told.unreadable += u32::from(own.is_unreadable && more_wrong > 0);
        told.right += (others & own.right).count_ones() + own.repaired.count_ones();
        told.differing += others.count_ones() + own.repaired.count_ones() + more_wrong;
        for (board, blocks) in [(board, others), (owner, own.repaired)] {
            if blocks != 0 {
                told.differing_on.set(board, true);
            }
        }
    }

    /// Whether it covers exactly these boards, and has read nothing yet.
    fn is_about_to_compare(&self, boards: BoardSet) -> bool {
        self.report == Comparison::NOT_STARTED && self.left == boards && self.cursor == (0, 0)
    }

    /// Whether it is that board's turn.
    fn is_at(&self, board: BoardId) -> bool {
        self.report.is_in_flight() && self.left.iter().next() == Some(board)
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Requests a comparison of all in-sync copies while the guest writes, and returns its progress. Ask again with the
    /// same `id` to follow it. Differing blocks are repaired where a checksum shows which copy is right, and with
    /// `repairs` also where there is none. Returns `None` if no other copy is in sync, or a member does not answer.
    #[cold]
    pub fn compare(&mut self, id: u64, repairs: bool) -> Option<Comparison> {
        let current = self
            .comparing
            .filter(|it| it.request.id == id || it.joined == id);
        if let Some(it) = current.or(self.previous_comparison.filter(|it| it.request.id == id)) {
            return Some(it.report);
        }
        let boards = self.boards_to_compare()?;
        if let Some(it) = &mut self.comparing
            && it.is_about_to_compare(boards)
            && it.request.repairs == repairs
            && self.next_comparison.is_none()
        {
            it.joined = id;
            return Some(it.report);
        }
        // One request waits here, and others when they ask again. The one that does more is kept, in case none does.
        if self.next_comparison.is_none_or(|it| repairs && !it.repairs) {
            self.next_comparison = Some(ComparisonRequest { id, repairs });
        }
        self.begin_next_comparison();
        Some(Comparison::NOT_STARTED)
    }

    /// The followers that a comparison has to cover; `None` if that is not possible now.
    fn boards_to_compare(&self) -> Option<BoardSet> {
        let in_sync = Some(self.in_sync()).filter(|it| !it.is_empty())?;
        if self.queue.fault.is(Mutation::CheckSkipsJoiningCopy) {
            return Some(in_sync);
        }
        // The caller may have seen a replica join the set before this board does. Its turn waits for that.
        let boards = in_sync | self.peers_where(|it| matches!(it, Progress::Flushing { .. }));
        boards.covers(self.membership.required).then_some(boards)
    }

    /// Starts the comparison that waits, once the last one is over.
    #[cold]
    pub(super) fn begin_next_comparison(&mut self) {
        let in_sync = self.in_sync();
        // The last segments of a broken comparison must not count for the next.
        let is_busy = |board| self.queue.iter().any(|it| it.part.compares_with(board));
        if self.comparing.is_some_and(|it| it.report.is_in_flight()) || in_sync.iter().any(is_busy)
        {
            return;
        }
        let Some((request, left)) = self.next_comparison.take().zip(self.boards_to_compare())
        else {
            return;
        };
        self.pacer = Pacer::default();
        self.previous_comparison = self.comparing.replace(Comparing {
            request,
            joined: request.id,
            left,
            copies: left.len(),
            cursor: (0, 0),
            wrong: 0,
            report: Comparison::NOT_STARTED,
            is_known: false,
        });
    }

    /// Once, when one has ended: what it found.
    pub fn take_compared(&mut self) -> Option<Comparison> {
        let comparing = self.comparing.as_mut();
        let ended = comparing.filter(|it| !it.report.is_in_flight() && !it.is_known)?;
        ended.is_known = true;
        Some(ended.report)
    }

    /// The next sector to be compared with the replica at the end of a stream, for whatever reason, and its volume.
    #[inline]
    pub(super) fn compared_next(&self, stream: &Stream<R>) -> Option<(u8, u64)> {
        match (stream.progress, &self.comparing) {
            (Progress::Resyncing { volume, next }, _) => Some((volume, next)),
            // With a copy that lacks something nothing is compared, or even mended.
            (Progress::InSync, Some(it)) if it.is_at(stream.board) => {
                self.membership.error.is_none().then_some(it.cursor)
            }
            _ => None,
        }
    }

    /// It goes on there with the peer in that place; behind the last volume it has ended.
    pub(super) fn compare_from(&mut self, at: usize, volume: u8, next: u64) {
        let stream = self.peers[at].stream.as_ref();
        if stream.is_some_and(|it| it.progress != Progress::InSync) {
            return self.advance(at, Progress::Resyncing { volume, next });
        }
        let part = usize::from(self.permille_before(volume, next));
        if let Some(it) = &mut self.comparing {
            let before = (it.copies - it.left.len()) * usize::from(Comparison::DONE);
            // At most a thousand.
            let done = ((before + part) / it.copies) as u16;
            (it.cursor, it.report.done) = ((volume, next), done.min(Comparison::DONE - 1));
        }
    }

    /// The peer in that place has compared a piece. In a resync it gets all blocks that differ, except lost ones.
    pub(super) fn on_compared(&mut self, now: Micros, at: usize, compared: &Differing) {
        let Some(stream) = &mut self.peers[at].stream else {
            return;
        };
        let was_sent = compared.number < stream.cursor;
        let entry = self
            .queue
            .get_mut(compared.number)
            .filter(|it| was_sent && it.part.compares_with(stream.board));
        let blocks = entry.as_ref().map_or(0, |it| it.run.all_blocks());
        let Some(RequestKind::Compare {
            differing: differing @ None,
            is_finished: over,
            own,
            ..
        }) = entry.map(|it| &mut it.part.kind)
        else {
            return;
        };
        let mut sent = compared.blocks & blocks & !own.lost;
        if let (Progress::InSync, Some(comparing)) = (stream.progress, &mut self.comparing) {
            // If both versions pass their checksums, one of the disks has lost a write, and nothing says which.
            own.right &= compared.damaged;
            comparing.count(stream.board, sent, self.setup.board, *own);
            sent &= match (self.membership.error, comparing.request.repairs) {
                (Some(_), _) => 0,
                (None, true) => u16::MAX,
                (None, false) => own.right,
            };
        } else {
            if stream.pool_resync.is_some()
                && own.lost == 0
                && sent.count_ones() >= WHOLE_SEGMENT_BLOCKS
            {
                sent = blocks;
            }
            stream.lost += own.lost.count_ones();
            if stream.lost > MAX_LOST_BLOCKS {
                self.membership.given_up.set(stream.board, true);
            }
        }
        *differing = Some(sent);
        *over |= sent == 0;
        stream.progress_at = now;
    }

    /// The last piece was compared with that board's.
    pub(super) fn finish_comparison(&mut self, with: BoardId) {
        if let Some(comparing) = &mut self.comparing {
            (comparing.left, comparing.cursor) = (comparing.left.without(with), (0, 0));
            comparing.wrong = 0;
            if comparing.left.is_empty() {
                comparing.report.done = Comparison::DONE;
            }
        }
    }

    /// That board's copy is in sync no more.
    pub(super) fn abort_comparison(&mut self, board: BoardId) {
        if let Some(comparing) = &mut self.comparing {
            comparing.report.is_broken |= comparing.left.has(board);
        }
    }

    /// Which part of all volumes lies in front of a sector, in thousandths.
    pub(super) fn permille_before(&self, volume: u8, sector: u64) -> u16 {
        let before: u64 = self.sizes.iter().take(volume.into()).sum();
        let all: u64 = self.sizes.iter().sum();
        // At most a thousand.
        ((before + sector) * 1000 / all.max(1)) as u16
    }
}
