//! Sectors that the owner's disk cannot read are fetched from the other replica, and written anew: disks put a bad sector elsewhere when it is written.
//!
//! So is a block that is not as its checksum says, if the other replica's is.

use super::order::{ENTRIES, Run};
use super::owner::{Item, Owner, Part, Progress, Unfit};
use super::record::Record;
use super::word::{SLICE, Slice};
use super::{BLOCK, Board};
use crate::bulk::Chunk;
use crate::ids::{Micros, Span};

/// Slices are not acknowledged. They are asked for again after so long.
const ASK_AGAIN: Span = Span::millis(500);
const _: () = assert!(BLOCK / SLICE <= u16::BITS as usize);

/// What becomes of a wish to have sectors mended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mend {
    /// It is answered like a write.
    Begun,
    /// Others are mended just now, or the other replica is brought up to date.
    Later,
    /// There is no other replica that has everything.
    Alone,
}

/// Sectors that are fetched.
pub(super) struct Fetch {
    run: Run,
    token: u32,
    number: u64,
    /// When they are to be asked for next.
    ask_at: Micros,
    /// Slices that have not come, a bit each.
    missing: u16,
    /// The other disk cannot read them either.
    has_failed: bool,
    /// They are written when they have come.
    is_approved: bool,
    bytes: [u8; BLOCK],
}

impl Fetch {
    /// The record that asks for them, if that is due.
    pub fn question(&mut self, now: Micros) -> Option<Record> {
        if now < self.ask_at || self.missing == 0 {
            return None;
        }
        self.ask_at = now.after(ASK_AGAIN);
        let (number, run) = (self.number, self.run);
        Some(Record::Fetch { number, run })
    }

    /// Something has come.
    pub fn hear(&mut self, slice: &Slice<'_>) {
        let bit = 1_u16.checked_shl(slice.index.into()).unwrap_or(0);
        if slice.number != self.number || self.missing & bit == 0 {
            return;
        }
        match slice.bytes {
            Some(bytes) => {
                self.bytes[usize::from(slice.index) * SLICE..][..SLICE].copy_from_slice(bytes);
                self.missing &= !bit;
            }
            None => self.has_failed = true,
        }
    }
}

impl<R: AsRef<[Chunk]> + AsMut<[Chunk]>> Owner<R> {
    /// Has at most a [`BLOCK`] written anew as the other replica has it. No write to these sectors is under way, and none begins before [`next_done`](Self::next_done) has answered by `token`.
    ///
    /// # Panics
    /// If there are no sectors, or too many.
    pub fn mend(&mut self, run: Run, token: u32) -> Mend {
        assert!((1..=BLOCK).contains(&run.bytes()), "a block at a time");
        if self.progress == Progress::None {
            return Mend::Alone;
        }
        if self.progress != Progress::InStep || self.fetch.is_some() || !self.has_room() {
            return Mend::Later;
        }
        self.fetches += 1;
        self.fetch = Some(Fetch {
            run,
            token,
            number: self.fetches,
            ask_at: Micros(0),
            missing: u16::MAX >> (u16::BITS as usize - run.bytes() / SLICE),
            has_failed: false,
            is_approved: true,
            bytes: [0; BLOCK],
        });
        Mend::Begun
    }

    /// As [`mend`](Self::mend), but what has come is written only if it is [approved](Self::approve) before the next turn. Else `token` is answered as a write that has failed.
    pub fn consult(&mut self, run: Run, token: u32) -> Mend {
        let mend = self.mend(run, token);
        if let (Mend::Begun, Some(fetch)) = (mend, &mut self.fetch) {
            fetch.is_approved = false;
        }
        mend
    }

    /// If all has come about which the other replica was [consulted](Self::consult) by that token, `is_right` says whether it is to be written.
    pub fn approve(&mut self, token: u32, is_right: impl FnOnce(&[u8]) -> bool) {
        let has_come = |it: &&mut Fetch| {
            it.token == token && it.missing == 0 && !it.is_approved && !it.has_failed
        };
        if let Some(fetch) = self.fetch.as_mut().filter(has_come) {
            fetch.is_approved = is_right(&fetch.bytes[..fetch.run.bytes()]);
            fetch.has_failed = !fetch.is_approved;
        }
    }

    /// The disk cannot read even what was written anew. Whether the guest goes on at the other board for that.
    pub fn give_up_disk(&mut self) -> bool {
        if self.standing.may_leave {
            self.standing.unfit = Some(Unfit::DiskFailed);
        }
        self.standing.may_leave
    }

    /// What has come whole is a write that the other replica has already.
    pub(super) fn go_on_mending(&mut self, board: &mut impl Board) {
        let Some(fetch) = &self.fetch else { return };
        let (run, token) = (fetch.run, fetch.token);
        let is_refused = fetch.missing == 0 && !fetch.is_approved;
        if fetch.has_failed || is_refused || self.progress != Progress::InStep {
            // While there is no room for the answer, there are others to be taken first.
            if self.done.len() + ENTRIES - self.order.room() < self.done.capacity() {
                self.fetch
                    .take_if(|_| self.done.push_back((token, false)).is_ok());
            }
        } else if fetch.missing == 0 {
            let item = Item {
                part: Part::Write { token },
                answered: false,
                owed: false,
                seen: true,
            };
            if let Some(entry) = self.order.push(run, run.bytes(), item) {
                let room = board.memory(entry.at, run.bytes());
                room.copy_from_slice(&fetch.bytes[..run.bytes()]);
                board.changes().note(&run);
                self.fetch = None;
            }
        }
    }
}
