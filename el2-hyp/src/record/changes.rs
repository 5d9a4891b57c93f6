//! The lines of pages that have changed since the last checkpoint. Most pages that a guest writes differ in a few.
//!
//! Each page is its number (4 bytes), which of its 64 lines follow (8, a bit each), and those lines.

use core::iter;
use core::ops::Range;

use super::codec::{Decoder, Encoder, Malformed, require};
use super::units::UNIT_BYTES;

/// Bytes of a line.
pub const LINE: usize = UNIT_BYTES / u64::BITS as usize;
/// Bytes that a page takes, at most.
pub const MAX_CHANGE: usize = 12 + UNIT_BYTES;

/// Where in a page the runs of these lines lie.
fn runs(mut lines: u64) -> impl Iterator<Item = Range<usize>> {
    iter::from_fn(move || {
        let first = (lines != 0).then(|| lines.trailing_zeros())?;
        // The carry clears the run, and sets the bit behind it.
        let carried = lines.wrapping_add(1 << first);
        lines &= carried;
        Some(first as usize * LINE..carried.trailing_zeros() as usize * LINE)
    })
}

/// Writes these lines of a page.
pub fn to_record(page: u32, lines: u64, bytes: &[u8; UNIT_BYTES], to: &mut Encoder<'_>) {
    to.u32(page);
    to.u64(lines);
    runs(lines).for_each(|run| to.bytes(&bytes[run]));
}

/// What has changed of one page.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// Which page, counted from the start of RAM.
    pub page: u32,
    lines: u64,
    bytes: &'a [u8],
}

impl<'a> Change<'a> {
    /// The first in `payload`, and what follows it.
    fn read(payload: &'a [u8]) -> Result<(Self, &'a [u8]), Malformed> {
        let mut from = Decoder::new(payload);
        let (page, lines) = (from.u32()?, from.u64()?);
        let bytes = from.bytes(lines.count_ones() as usize * LINE)?;
        let rest = &payload[MAX_CHANGE - UNIT_BYTES + bytes.len()..];
        Ok((Self { page, lines, bytes }, rest))
    }

    /// The part of the page from its first changed byte to its last.
    pub fn span(&self) -> Range<usize> {
        self.lines.trailing_zeros() as usize * LINE
            ..UNIT_BYTES - self.lines.leading_zeros() as usize * LINE
    }

    /// Its runs of lines: where each begins in the page, and its bytes.
    pub fn runs(mut self) -> impl Iterator<Item = (usize, &'a [u8])> {
        runs(self.lines).map(move |run| {
            let (bytes, rest) = self.bytes.split_at(run.len());
            self.bytes = rest;
            (run.start, bytes)
        })
    }
}

/// The pages of a section, all of them checked.
#[derive(Clone, Debug)]
pub struct Changes<'a>(&'a [u8]);

impl<'a> Changes<'a> {
    /// Those in `payload`, of a guest with so many pages.
    ///
    /// # Errors
    /// If one is cut, or lies beyond the guest's memory.
    pub fn read(payload: &'a [u8], pages: u32) -> Result<Self, Malformed> {
        let mut left = payload;
        while !left.is_empty() {
            let (change, rest) = Change::read(left)?;
            require(change.page < pages, "the number of a page")?;
            left = rest;
        }
        Ok(Self(payload))
    }
}

impl<'a> Iterator for Changes<'a> {
    type Item = Change<'a>;

    fn next(&mut self) -> Option<Change<'a>> {
        let (change, rest) = Change::read(self.0).ok()?;
        self.0 = rest;
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn just_the_named_lines_travel(lines in prop_oneof![any::<u64>(), Just(u64::MAX), Just(1 << 63)]) {
            let page = core::array::from_fn(|at| (at / LINE + 1) as u8);
            let mut room = [0; MAX_CHANGE];
            let mut to = Encoder::new(&mut room);
            to_record(7, lines, &page, &mut to);
            let length = to.finish().unwrap();
            prop_assert_eq!(&room[..4], [7, 0, 0, 0]);
            prop_assert_eq!(&room[4..12], lines.to_le_bytes());
            let mut copy = [0; UNIT_BYTES];
            for (at, bytes) in Changes::read(&room[..length], 8).unwrap().flat_map(Change::runs) {
                copy[at..][..bytes.len()].copy_from_slice(bytes);
            }
            prop_assert_eq!(copy, core::array::from_fn(|at| page[at] * (lines >> (at / LINE) & 1) as u8));
            let span = Change::read(&room).unwrap().0.span();
            prop_assert!((0..UNIT_BYTES).all(|at| copy[at] == 0 || span.contains(&at)));
            prop_assert!(Changes::read(&room[..length], 7).is_err());
            prop_assert!(Changes::read(&room[..length - 1], 8).is_err());
        }
    }
}
