//! The checksum of a volume's block (`docs/reference/formats.md#pool`).
//!
//! A CRC will not do: a record that ends in its own CRC has the same CRC in all its versions, so a lost write to it
//! would go unnoticed. The [hash](block_hash) here multiplies the block's words, which no CRC can cancel.

use vector::block_hash;

const _: () = assert!(storage::BLOCK_BYTES == block_hash::BLOCK_BYTES);

/// The checksum of a block. A part of one has none, and gives zero: the pool sums it together with the rest.
#[must_use]
pub fn block_checksum(bytes: &[u8]) -> u32 {
    bytes.as_array().map_or(0, |it| fold(block_hash::hash(it)))
}

/// Copies `from` to `to`, and returns the [`block_checksum`] of what it has stored.
///
/// # Panics
/// If their lengths differ.
#[inline]
pub fn copy_and_sum(to: &mut [u8], from: &[u8]) -> u32 {
    if let (Some(to), Some(from)) = (to.as_mut_array(), from.as_array()) {
        return fold(block_hash::copy_and_hash(to, from));
    }
    to.copy_from_slice(from);
    0
}

/// The upper half of a product depends on every bit of the hash.
#[inline]
fn fold(hash: u64) -> u32 {
    (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> u32::BITS) as u32
}

#[cfg(test)]
mod tests {
    use crc::{CRC_32_ISO_HDLC, Crc};
    use proptest::prelude::*;
    use storage::BLOCK_BYTES;

    use super::*;
    use crate::checksum as crc_32c;

    const WORD_BYTES: usize = size_of::<u64>();
    static CRC_32: Crc<u32> = Crc::<u32>::new(&CRC_32_ISO_HDLC);

    fn crc_32(bytes: &[u8]) -> u32 {
        CRC_32.checksum(bytes)
    }

    #[test]
    fn the_format_is_pinned() {
        let counting = Vec::from_iter((0..=250).cycle().take(BLOCK_BYTES));
        assert_eq!(block_checksum(&[0; BLOCK_BYTES]), 0xb54a_c659);
        assert_eq!(block_checksum(&counting), 0x63ab_410e);
        let mut copy = [0; BLOCK_BYTES];
        assert_eq!(copy_and_sum(&mut copy, &counting), 0x63ab_410e);
        assert_eq!(copy[..], counting);
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        for fill in [0, 0xff] {
            let mut block = [fill; BLOCK_BYTES];
            let intact = block_checksum(&block);
            for bit in 0..BLOCK_BYTES * 8 {
                block[bit / 8] ^= 1 << (bit % 8);
                assert_ne!(block_checksum(&block), intact, "bit {bit}");
                block[bit / 8] = fill;
            }
        }
    }

    proptest! {
        /// The shortest records fit in one word, and the longest are ext4's blocks of metadata.
        #[test]
        fn versions_of_a_record_that_ends_in_its_own_crc_differ(
            words in prop_oneof![Just(1_usize), Just(2), Just(64), Just(512), 1..512_usize],
            start: prop::sample::Index,
            changed in prop_oneof![Just(None), any::<prop::sample::Index>().prop_map(Some)],
            fill in prop_oneof![Just(0_u8), any::<u8>()],
            step in 1..=u8::MAX,
        ) {
            let start = start.index(BLOCK_BYTES / WORD_BYTES - words + 1) * WORD_BYTES;
            let end = start + words * WORD_BYTES - size_of::<u32>();
            // Without an index, the change is in the same word as the CRC.
            let changed = changed.map_or(end - 1, |it| start + it.index(end - start));
            for crc in [crc_32c, crc_32] {
                let [old, new] = [0, step].map(|step| {
                    let mut block = [fill; BLOCK_BYTES];
                    block[changed] ^= step;
                    let own = crc(&block[start..end]);
                    block[end..][..size_of::<u32>()].copy_from_slice(&own.to_le_bytes());
                    block
                });
                prop_assert_eq!(crc(&old), crc(&new));
                prop_assert_ne!(block_checksum(&old), block_checksum(&new));
            }
        }
    }
}
