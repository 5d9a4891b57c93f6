//! Sectors that the owner's disk cannot read are fetched from another replica, and written anew: disks put a bad sector
//! elsewhere when it is written.
//!
//! Here the caller names the sectors and judges what comes. A board uses [`repair`](super::repair), which shares the
//! fetch and judges by the block's version and checksum.

use core::task::Poll;

use super::block_version::BlockVersion;
use super::owner::{Owner, OwnerError};
use super::peer::Progress;
use super::queue::{Action, ENTRIES, SectorRange};
use super::record::Record;
use super::request::{Request, RequestKind};
use super::status::{SLICE, Slice};
use super::{BLOCK, Board};
use crate::bulk::Chunk;
use crate::ids::{BoardId, BoardSet, Micros, Span};

/// Slices are not acknowledged. They are asked for again after so long.
const ASK_AGAIN: Span = Span::millis(500);
const _: () = assert!(BLOCK / SLICE <= u16::BITS as usize);

/// What becomes of a wish to have sectors mended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStart {
    /// It is answered like a write.
    Begun,
    /// Others are mended just now, or another replica is brought up to date.
    Later,
    /// There is no other replica that has everything.
    Alone,
}

/// What somebody makes of the sectors about which a replica was [consulted](Owner::consult).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opinion {
    /// They are the right ones, and are written.
    Right,
    /// They are not, and a third replica may have the right ones.
    Wrong,
    /// The owner's own were right after all.
    Needless,
}

/// What is to become of sectors that are fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// They are written when they have come.
    Approved,
    /// Somebody is to look at them first.
    Open,
    /// Nothing is to be written.
    Refused,
    /// That replica cannot read them either, or has wrong ones.
    Useless,
}

/// Sectors that are fetched.
pub(super) struct Fetch {
    run: SectorRange,
    /// The snapshot that they belong to, if not to the volume.
    pub snapshot: Option<u64>,
    /// If set, the replica sends them only if it has this version.
    pub version: Option<BlockVersion>,
    /// None: a [repair](super::repair) fetches them, and decides what becomes of them.
    token: Option<u32>,
    /// Whether they are written unseen.
    is_trusted: bool,
    /// Who is asked, and who has been.
    from: BoardId,
    tried: BoardSet,
    /// The number of the question.
    number: u64,
    /// When it is to be put next.
    ask_at: Micros,
    /// Slices that have not come, a bit each.
    missing: u16,
    verdict: Verdict,
    bytes: [u8; BLOCK],
}

impl Fetch {
    fn new(
        run: SectorRange,
        token: Option<u32>,
        is_trusted: bool,
        from: BoardId,
        number: u64,
    ) -> Self {
        let mut fetch = Self {
            run,
            snapshot: None,
            version: None,
            token,
            is_trusted,
            from,
            tried: BoardSet(0),
            number,
            ask_at: Micros(0),
            missing: 0,
            verdict: Verdict::Open,
            bytes: [0; BLOCK],
        };
        fetch.ask(from, number);
        fetch
    }

    /// Asks one board for a block, with a question of that number.
    pub fn for_repair(block: SectorRange, from: BoardId, number: u64) -> Self {
        Self::new(block, None, false, from, number)
    }

    pub fn is_for_repair(&self) -> bool {
        self.token.is_none()
    }

    /// Who is asked, and whether it has sent the sectors or cannot.
    pub fn progress(&self) -> (BoardId, Poll<bool>) {
        let outcome = match (self.verdict, self.missing) {
            (Verdict::Useless, _) => Poll::Ready(false),
            (_, 0) => Poll::Ready(true),
            _ => Poll::Pending,
        };
        (self.from, outcome)
    }

    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.run.bytes()]
    }

    /// Turns to a board, with a question of that number.
    fn ask(&mut self, from: BoardId, number: u64) {
        self.tried.set(from, true);
        (self.from, self.number, self.ask_at) = (from, number, Micros(0));
        self.missing = u16::MAX >> (u16::BITS as usize - self.run.bytes() / SLICE);
        self.verdict = match self.is_trusted {
            true => Verdict::Approved,
            false => Verdict::Open,
        };
    }

    /// Whether that board has yet to send some of them.
    pub fn awaits(&self, board: BoardId) -> bool {
        self.from == board && self.missing != 0 && self.verdict != Verdict::Useless
    }

    /// The record that asks a board for them, if that is due.
    pub fn next_request(&mut self, to: BoardId, now: Micros) -> Option<Record> {
        if !self.awaits(to) || now < self.ask_at {
            return None;
        }
        self.ask_at = now.after(ASK_AGAIN);
        let (number, run) = (self.number, self.run);
        Some(match self.version {
            Some(_) => Record::FetchVersion {
                number,
                run,
                snapshot: self.snapshot,
            },
            None => Record::Fetch { number, run },
        })
    }

    /// Something has come from a board.
    pub fn on_slice(&mut self, from: BoardId, slice: Option<Slice<'_>>) {
        let Some(slice) = slice.filter(|it| (from, it.number) == (self.from, self.number)) else {
            return;
        };
        let bit = 1_u16.checked_shl(slice.index.into()).unwrap_or(0);
        match slice.bytes {
            // A replica may fail to read again what it has sent in part. Its refusal names the first slice.
            None if self.missing != 0 => self.verdict = Verdict::Useless,
            Some(bytes) if self.missing & bit != 0 => {
                self.bytes[usize::from(slice.index) * SLICE..][..SLICE].copy_from_slice(bytes);
                self.missing &= !bit;
            }
            _ => {}
        }
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has at most a [`BLOCK`] written anew as another replica has it. No write to these sectors is under way, and none
    /// begins before [`next_done`](Self::next_done) has answered by `token`.
    ///
    /// # Panics
    /// If there are no sectors, or too many.
    pub fn repair_sectors(&mut self, run: SectorRange, token: u32) -> RepairStart {
        self.fetch(run, token, true)
    }

    /// As [`repair_sectors`](Self::repair_sectors), but what has come is written only if it is
    /// [approved](Self::approve) before the next poll. Else `token` is answered as a write that has failed.
    pub fn consult(&mut self, run: SectorRange, token: u32) -> RepairStart {
        self.fetch(run, token, false)
    }

    fn fetch(&mut self, run: SectorRange, token: u32, is_trusted: bool) -> RepairStart {
        assert!((1..=BLOCK).contains(&run.bytes()), "a block at a time");
        if self.peers_where(|it| it != Progress::None).is_empty() {
            return RepairStart::Alone;
        }
        let from = self.in_sync().iter().next();
        let Some(from) = from.filter(|_| self.fetch.is_none() && self.can_accept()) else {
            return RepairStart::Later;
        };
        self.fetches += 1;
        self.fetch = Some(Fetch::new(run, Some(token), is_trusted, from, self.fetches));
        RepairStart::Begun
    }

    /// If all has come about which a replica was [consulted](Self::consult) by that token, `judge` says what becomes of
    /// it. It is told whether no other replica is left to be asked.
    pub fn approve(&mut self, token: u32, judge: impl FnOnce(&[u8], bool) -> Opinion) {
        let in_sync = self.in_sync();
        let has_come =
            |it: &&mut Fetch| (it.token, it.missing, it.verdict) == (Some(token), 0, Verdict::Open);
        if let Some(fetch) = self.fetch.as_mut().filter(has_come) {
            let is_last = fetch.tried.covers(in_sync);
            fetch.verdict = match judge(&fetch.bytes[..fetch.run.bytes()], is_last) {
                Opinion::Right => Verdict::Approved,
                Opinion::Wrong => Verdict::Useless,
                Opinion::Needless => Verdict::Refused,
            };
        }
    }

    /// The disk cannot read even what was written anew. Whether the guest goes on at another board for that.
    pub fn give_up_disk(&mut self) -> bool {
        if self.membership.can_fail_over {
            self.membership.error = Some(OwnerError::DiskFailed);
        }
        self.membership.can_fail_over
    }

    /// What has come whole is a write that the replicas in sync have already.
    pub(super) fn poll_read_repair(&mut self, board: &mut impl Board) {
        let Some(token) = self.fetch.as_ref().and_then(|it| it.token) else {
            return;
        };
        let in_sync = self.in_sync();
        // These may have been compared with what was wrong.
        let owed = self.write_recipients() - in_sync;
        let Some(fetch) = &mut self.fetch else { return };
        let run = fetch.run;
        match (fetch.verdict, fetch.missing) {
            (Verdict::Approved, 0) => {
                let item = Request {
                    kind: RequestKind::Write { token },
                    is_completed: false,
                    unsent_to: owed,
                    acked_by: BoardSet::ALL,
                };
                if let Some(entry) = self
                    .queue
                    .push_action(run, run.bytes(), Action::Write, item)
                {
                    let room = board.memory(entry.at, run.bytes());
                    room.copy_from_slice(&fetch.bytes[..run.bytes()]);
                    board.changes().note(&run);
                    self.fetch = None;
                }
                return;
            }
            (Verdict::Refused, _) | (Verdict::Open, 0) => {}
            (Verdict::Approved | Verdict::Open, _) if in_sync.has(fetch.from) => return,
            _ => {
                if let Some(next) = in_sync.iter().find(|it| !fetch.tried.has(*it)) {
                    self.fetches += 1;
                    return fetch.ask(next, self.fetches);
                }
            }
        }
        // While there is no room for the answer, there are others to be taken first.
        if self.done.len() + ENTRIES - self.queue.free_entries() < self.done.capacity() {
            self.fetch
                .take_if(|_| self.done.push_back((token, false)).is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_ends_a_fetch_whose_first_slice_has_come() {
        let (from, number) = (BoardId(1), 7);
        let block = SectorRange {
            volume: 0,
            first: 0,
            sectors: 8,
        };
        let mut fetch = Fetch::for_repair(block, from, number);
        for (bytes, progress) in [
            (Some(&[1; SLICE]), Poll::Pending),
            (None, Poll::Ready(false)),
        ] {
            let index = 0;
            fetch.on_slice(
                from,
                Some(Slice {
                    number,
                    index,
                    bytes,
                }),
            );
            assert_eq!(fetch.progress(), (from, progress));
        }
    }
}
