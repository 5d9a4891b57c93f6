//! An image's bytes in memory. A package has them in one piece; one that came later lies in blocks of 2 MiB, as a
//! guest's memory does, wherever some were free. Whoever reads sees no difference: pieces of 2 MiB each, of which the
//! last may be shorter.
//!
//! ```
//! use el2_hyp::volume::pieces::{PIECE_BYTES, Pieces, Room};
//! let (mut low, mut high) = (vec![0; PIECE_BYTES], vec![0; PIECE_BYTES]);
//! let mut room = Room::new(vec![&mut high[..], &mut low[..]], PIECE_BYTES + 3);
//! assert!(room.write(PIECE_BYTES - 1, b"abcd"));
//! let image: Pieces<'_> = room.finish();
//! assert_eq!(image.rest(PIECE_BYTES), b"bcd");
//! ```

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

use crate::addr::BLOCK_2M;

/// Bytes of each piece but the last.
pub const PIECE_BYTES: usize = BLOCK_2M as usize;

/// What of an image lies in the same piece as its byte `from`, from there on; nothing behind its end.
#[inline]
fn rest<P: Deref<Target = [u8]>>(pieces: &[P], from: usize) -> &[u8] {
    let piece = pieces.get(from / PIECE_BYTES);
    piece
        .and_then(|piece| piece.get(from % PIECE_BYTES..))
        .unwrap_or(&[])
}

fn read<P: Deref<Target = [u8]>>(pieces: &[P], mut from: usize, mut to: &mut [u8]) -> bool {
    while !to.is_empty() {
        let rest = rest(pieces, from);
        let length = rest.len().min(to.len());
        if length == 0 {
            return false;
        }
        let (now, later) = to.split_at_mut(length);
        now.copy_from_slice(&rest[..length]);
        (from, to) = (from + length, later);
    }
    true
}

/// An image that is whole. Its clones are the same bytes.
#[derive(Clone)]
pub struct ImageBytes<'a> {
    pieces: Arc<[&'a [u8]]>,
}

impl<'a> ImageBytes<'a> {
    /// An image that lies in one piece.
    pub fn of(bytes: &'a [u8]) -> Self {
        let pieces = bytes.chunks(PIECE_BYTES).collect();
        Self { pieces }
    }

    /// Its bytes.
    pub fn len(&self) -> usize {
        let last = self.pieces.last().map_or(0, |last| last.len());
        self.pieces.len().saturating_sub(1) * PIECE_BYTES + last
    }

    /// Whether it has none.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// The bytes from `from` to the end of the piece in which that lies; none behind the image's end.
    #[inline]
    pub fn rest(&self, from: usize) -> &[u8] {
        rest(&self.pieces, from)
    }

    /// Gets the bytes from `from` on; false if the image ends before `to` is full.
    pub fn read(&self, from: usize, to: &mut [u8]) -> bool {
        read(&self.pieces, from, to)
    }
}

/// Room for an image that comes bit by bit, in any order.
pub struct ImageBuffer<'a> {
    pieces: Vec<&'a mut [u8]>,
}

impl<'a> ImageBuffer<'a> {
    /// For an image of `length` bytes, in these pieces of [`PIECE_BYTES`].
    ///
    /// # Panics
    /// If they are not as many as it needs, or of another size.
    pub fn new(mut pieces: Vec<&'a mut [u8]>, length: usize) -> Self {
        assert!(pieces.len() == length.div_ceil(PIECE_BYTES));
        assert!(pieces.iter().all(|piece| piece.len() == PIECE_BYTES));
        if let Some(last) = pieces.last_mut() {
            let (its, _) = core::mem::take(last).split_at_mut((length - 1) % PIECE_BYTES + 1);
            *last = its;
        }
        Self { pieces }
    }

    /// Puts bytes to their place; false, and only what has room is there, if the image ends before them.
    pub fn write(&mut self, mut from: usize, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let piece = self.pieces.get_mut(from / PIECE_BYTES);
            let rest = piece.and_then(|piece| piece.get_mut(from % PIECE_BYTES..));
            let rest = rest.unwrap_or_default();
            let length = rest.len().min(bytes.len());
            if length == 0 {
                return false;
            }
            let (now, later) = bytes.split_at(length);
            rest[..length].copy_from_slice(now);
            (from, bytes) = (from + length, later);
        }
        true
    }

    /// Gets bytes, whatever is there by now; false if the image ends before `to` is full.
    pub fn read(&self, from: usize, to: &mut [u8]) -> bool {
        read(&self.pieces, from, to)
    }

    /// All of it has come.
    pub fn finish(self) -> ImageBytes<'a> {
        let pieces = self.pieces.into_iter().map(|piece| &*piece).collect();
        ImageBytes { pieces }
    }
}

#[cfg(test)]
mod tests {
    use std::vec;
    use std::vec::Vec;

    use super::*;

    fn bytes(length: usize) -> Vec<u8> {
        (1..=251_u8).cycle().take(length).collect()
    }

    #[test]
    fn what_comes_backwards_in_scattered_blocks_is_the_image() {
        for length in [1, PIECE_BYTES, 2 * PIECE_BYTES + 1000] {
            let image = bytes(length);
            let mut blocks = vec![vec![0xee; PIECE_BYTES]; length.div_ceil(PIECE_BYTES)];
            let pieces = blocks.iter_mut().rev().map(|block| &mut block[..]);
            let mut buffer = ImageBuffer::new(pieces.collect(), length);
            // Parts that end in one block and go on in the next.
            for (at, part) in image.chunks(1280).enumerate().rev() {
                assert!(buffer.write(at * 1280, part));
                let mut back = vec![0; part.len()];
                assert!(buffer.read(at * 1280, &mut back) && back == part);
            }
            let whole = buffer.finish();
            assert_eq!(whole.len(), length);
            let mut back = vec![0; length];
            assert!(whole.read(0, &mut back) && back == image);
            assert!(!whole.read(1, &mut back), "one byte too many");
        }
    }

    #[test]
    fn nothing_is_written_or_read_behind_the_end() {
        let mut block = vec![0xee; PIECE_BYTES];
        let mut buffer = ImageBuffer::new(vec![&mut block[..]], 10);
        assert!(
            !buffer.write(8, b"abc") && !buffer.write(usize::MAX, b"a") && buffer.write(10, b"")
        );
        assert!(!buffer.read(8, &mut [0; 3]));
        assert_eq!(buffer.finish().rest(7), [0xee, b'a', b'b']);
        assert_eq!(block[10], 0xee, "it is another's");
    }

    #[test]
    fn one_piece_is_read_as_several() {
        let image = bytes(PIECE_BYTES + 5);
        let pieces = ImageBytes::of(&image);
        assert_eq!(pieces.len(), image.len());
        assert_eq!(pieces.rest(PIECE_BYTES - 2).len(), 2);
        assert_eq!(pieces.rest(PIECE_BYTES + 1), &image[PIECE_BYTES + 1..]);
        assert!(pieces.rest(image.len()).is_empty() && pieces.rest(usize::MAX).is_empty());
        assert!(ImageBytes::of(&[]).is_empty());
        assert_eq!(ImageBytes::of(&[]).len(), 0);
    }
}
