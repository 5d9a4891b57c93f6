//! Fetches a block from another replica, in slices, for a [repair](super::repair).

use core::task::Poll;

use super::BLOCK;
use super::block_version::BlockVersion;
use super::queue::SectorRange;
use super::record::Record;
use super::status::{SLICE, Slice};
use crate::ids::{BoardId, Micros, Span};

/// Slices are not acknowledged. They are asked for again after so long.
const ASK_AGAIN: Span = Span::millis(500);
const _: () = assert!(BLOCK / SLICE <= u16::BITS as usize);

/// Sectors that are fetched.
pub(super) struct Fetch {
    run: SectorRange,
    /// The snapshot that they belong to, if not to the volume.
    pub snapshot: Option<u64>,
    /// If set, the replica sends them only if it has this version.
    pub version: Option<BlockVersion>,
    /// Who is asked.
    from: BoardId,
    /// The number of the question.
    number: u64,
    /// When it is to be put next.
    ask_at: Micros,
    /// Slices that have not come, a bit each.
    missing: u16,
    /// That replica cannot read them either, or has another version.
    is_refused: bool,
    bytes: [u8; BLOCK],
}

impl Fetch {
    /// Asks one board for a block, with a question of that number.
    pub fn for_repair(block: SectorRange, from: BoardId, number: u64) -> Self {
        Self {
            run: block,
            snapshot: None,
            version: None,
            from,
            number,
            ask_at: Micros(0),
            missing: u16::MAX >> (u16::BITS as usize - block.bytes() / SLICE),
            is_refused: false,
            bytes: [0; BLOCK],
        }
    }

    /// Who is asked, and whether it has sent the sectors or cannot.
    pub fn progress(&self) -> (BoardId, Poll<bool>) {
        let outcome = match (self.is_refused, self.missing) {
            (true, _) => Poll::Ready(false),
            (_, 0) => Poll::Ready(true),
            _ => Poll::Pending,
        };
        (self.from, outcome)
    }

    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.run.bytes()]
    }

    /// Whether that board has yet to send some of them.
    pub fn awaits(&self, board: BoardId) -> bool {
        self.from == board && self.missing != 0 && !self.is_refused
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
            None if self.missing != 0 => self.is_refused = true,
            Some(bytes) if self.missing & bit != 0 => {
                self.bytes[usize::from(slice.index) * SLICE..][..SLICE].copy_from_slice(bytes);
                self.missing &= !bit;
            }
            _ => {}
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
