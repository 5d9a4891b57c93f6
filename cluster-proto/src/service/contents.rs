//! What a volume holds, on its way from a tool to a board's disk or back.
//!
//! It goes by chunks, which the disk reads or writes at once, and each over the wire in pieces. The tool chooses the
//! chunks, one after the other, and leaves out those that are zeros: the board has cleared the volume. It says with
//! every few pieces that it waits for an answer, which names what is missing.

use crate::wire::codec::record;

/// Bytes of a chunk.
pub const CHUNK: usize = 64 << 10;
/// Bytes of a piece.
pub const CHUNK_PIECE: usize = 1 << 10;

const _: () = assert!(CHUNK / CHUNK_PIECE == u64::BITS as usize, "a bit each");

record! {
    /// How far a board is with a chunk.
    ///
    /// Of a volume that a tool reads it is the first chunk, from the one on that was asked for, that holds anything but
    /// zeros; or none, behind the last of them.
    #[derive(Copy)]
    ChunkProgress {
        /// Which one came last.
        chunk: u32,
        /// Its pieces that have not come, a bit each; or those that hold anything.
        missing: u64,
        /// The next one may come: this one is whole, and has left the room for it. Or it can be had.
        has_room: bool,
    }
}

impl ChunkProgress {
    /// Before the first chunk, or behind the last.
    pub const NONE: Self = Self {
        chunk: u32::MAX,
        missing: 0,
        has_room: true,
    };

    /// A piece has come: where in the chunk it belongs. None if it is not wanted now.
    pub fn take(&mut self, chunk: u32, piece: u8) -> Option<usize> {
        // What has lost its way comes from a chunk that is whole.
        let is_later = self.chunk == u32::MAX || chunk > self.chunk;
        if self.has_room && is_later && chunk != u32::MAX {
            *self = Self {
                chunk,
                missing: u64::MAX,
                has_room: false,
            };
        }
        let bit = 1u64.checked_shl(piece.into())?;
        if self.chunk != chunk || self.missing & bit == 0 {
            return None;
        }
        self.missing &= !bit;
        Some(usize::from(piece) * CHUNK_PIECE)
    }

    /// Whether the chunk waits to be written.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.missing == 0 && !self.has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_gathered_in_any_order_and_once() {
        let mut gathered = ChunkProgress::NONE;
        for piece in (0..64).rev() {
            assert!(!gathered.is_whole());
            let place = usize::from(piece) * CHUNK_PIECE;
            assert_eq!(gathered.take(5, piece), Some(place));
            assert_eq!(gathered.take(5, piece), None, "it is here");
            assert_eq!(gathered.take(6, piece), None, "there is no room yet");
        }
        assert!(gathered.is_whole());
        gathered.has_room = true;
        assert!(!gathered.is_whole());
        assert_eq!(gathered.take(4, 0), None, "it has lost its way");
        assert_eq!(gathered.take(5, 0), None);
        assert_eq!(gathered.take(9, 64), None, "there is no such piece");
        assert_eq!(gathered.take(9, 63), Some(63 * CHUNK_PIECE));
        assert_eq!((gathered.chunk, gathered.missing), (9, u64::MAX >> 1));
    }

    #[test]
    fn no_chunk_is_beyond_all() {
        let mut gathered = ChunkProgress::NONE;
        assert_eq!(gathered.take(u32::MAX, 0), None);
    }
}
