//! The words of pages that have changed since the last checkpoint. Each page is its number (4 bytes), and those words
//! as they are [`Packed`].

use super::codec::{Encoder, Malformed, require};
use crate::memory::words::{Mask, Packed, Page};

/// Bytes of a page's number.
const NUMBER: usize = size_of::<u32>();
/// Bytes that a page takes, at most.
pub const MAX_CHANGE: usize = NUMBER + Packed::MAX_BYTES;

/// Writes the words of a page that `mask` names, if it names any. There has to be room for [`MAX_CHANGE`].
pub fn to_record(page: u32, mask: &Mask, bytes: &Page, to: &mut Encoder<'_>) {
    let Some([a, b, c, d, room @ ..]) = to.tail().first_chunk_mut::<MAX_CHANGE>() else {
        return to.overflow();
    };
    [*a, *b, *c, *d] = page.to_le_bytes();
    match Packed::write(mask, bytes, room) {
        0 => {}
        length => to.advance(NUMBER + length),
    }
}

/// What has changed of one page.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// Which page, counted from the start of RAM.
    pub page: u32,
    /// Its words.
    pub words: Packed<'a>,
}

impl<'a> Change<'a> {
    /// The first in `payload`, and what follows it.
    fn read(payload: &'a [u8]) -> Result<(Self, &'a [u8]), Malformed> {
        let (page, rest) = payload.split_first_chunk().ok_or(Malformed::Short)?;
        let (words, rest) = Packed::read(rest).ok_or(Malformed::Short)?;
        let page = u32::from_le_bytes(*page);
        Ok((Self { page, words }, rest))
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
    use super::*;

    #[test]
    fn a_change_looks_like_this() {
        let mut mask = Mask::default();
        let (mut room, page) = ([0; MAX_CHANGE], core::array::from_fn(|at| at as u8));
        let mut to = Encoder::new(&mut room);
        to_record(1, &mask, &page, &mut to);
        mask[2][1] = 1;
        to_record(258, &mask, &page, &mut to);
        assert_eq!(to.finish(), Ok(21));
        assert_eq!(room[..13], [2, 1, 0, 0, 4, 0, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(room[13..21], [64, 65, 66, 67, 68, 69, 70, 71]);
        assert_eq!(Changes::read(&room[..21], 259).unwrap().count(), 1);
        assert!(Changes::read(&room[..21], 258).is_err());
        assert!(Changes::read(&room[..20], 259).is_err());
    }
}
