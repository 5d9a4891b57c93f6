//! The checksum of a volume's block (`docs/reference/formats.md#pool`).
//!
//! A plain CRC will not do: a record that ends in its own CRC has the same CRC in all its versions, so a lost write to
//! it would go unnoticed. This checksum takes the block's 64-bit words in pairs, and has two lanes. One is the CRC-32C
//! of the first words. The other is the CRC-32 of `first + second * MULTIPLIER`. A first word thus passes two different
//! polynomials, which no CRC of the guest's can both cancel, and a second word is scrambled before it reaches one.

use crc::{CRC_32_ISO_HDLC, Crc, Table};
use storage::BLOCK_BYTES;

type Block = [u8; BLOCK_BYTES];

/// It is odd, so that every change of a second word changes the product.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const WORD_BYTES: usize = size_of::<u64>();

/// A small table on boards, whose cores have the instructions.
#[cfg(target_os = "none")]
type Slices = Table<1>;
#[cfg(not(target_os = "none"))]
type Slices = Table<16>;

static CRC_32: Crc<u32, Slices> = Crc::<u32, Slices>::new(&CRC_32_ISO_HDLC);

/// The checksum of a block. A part of one has none, and gives zero: the pool sums it together with the rest.
#[must_use]
pub fn block_checksum(bytes: &[u8]) -> u32 {
    let Ok(block) = <&Block>::try_from(bytes) else {
        return 0;
    };
    #[cfg(target_os = "none")]
    if let Some(instructions) = aarch64::CrcInstructions::detect() {
        return instructions.sum(block);
    }
    portable(block)
}

/// Copies `from` to `to`, and returns the [`block_checksum`] of what it has stored.
///
/// # Panics
/// If their lengths differ.
#[inline]
pub fn copy_and_sum(to: &mut [u8], from: &[u8]) -> u32 {
    #[cfg(target_os = "none")]
    if let (Ok(to), Ok(from)) = (<&mut Block>::try_from(&mut *to), <&Block>::try_from(from))
        && let Some(instructions) = aarch64::CrcInstructions::detect()
    {
        return instructions.copy_and_sum(to, from);
    }
    to.copy_from_slice(from);
    block_checksum(to)
}

#[cfg_attr(target_os = "none", cold)]
fn portable(block: &Block) -> u32 {
    /// The pairs that are gathered at a time, since the tables are quick only on longer slices.
    const BATCH_PAIRS: usize = 32;
    let (mut crc_32c, mut crc_32) = (u32::MAX, CRC_32.digest());
    let pairs = block.as_chunks::<WORD_BYTES>().0.as_chunks::<2>().0;
    for batch in pairs.as_chunks::<BATCH_PAIRS>().0 {
        let firsts = batch.map(|[first, _]| first);
        let mixed = batch.map(|pair| {
            let [first, second] = pair.map(u64::from_le_bytes);
            (first.wrapping_add(second.wrapping_mul(MULTIPLIER))).to_le_bytes()
        });
        crc_32c = el2_hyp::record::checksum::update(crc_32c, firsts.as_flattened());
        crc_32.update(mixed.as_flattened());
    }
    !crc_32c ^ crc_32.finalize()
}

#[cfg(target_os = "none")]
#[allow(unsafe_code, reason = "the CRC instructions need assembly")]
mod aarch64 {
    use super::{BLOCK_BYTES, Block, MULTIPLIER, WORD_BYTES};

    /// The unrolled loop covers half a block.
    const PASSES: usize = 2;

    /// Proof that the core has the CRC instructions.
    pub struct CrcInstructions(());

    impl CrcInstructions {
        #[inline(always)]
        pub fn detect() -> Option<Self> {
            el2_hyp::record::checksum::has_crc_instructions().then_some(Self(()))
        }

        #[inline(always)]
        pub fn sum(self, block: &Block) -> u32 {
            // SAFETY: nothing is copied.
            unsafe { self.run::<false>(core::ptr::null_mut(), block) }
        }

        #[inline(always)]
        pub fn copy_and_sum(self, to: &mut Block, from: &Block) -> u32 {
            // SAFETY: a mutable reference overlaps no other.
            unsafe { self.run::<true>(to, from) }
        }

        /// Each word is loaded once, so the sum is that of the copy even if a guest changes `from` meanwhile.
        ///
        /// # Safety
        /// With `COPIES`, `to` is valid for writes and does not overlap `from`.
        #[inline(never)]
        unsafe fn run<const COPIES: bool>(self, to: *mut Block, from: &Block) -> u32 {
            let (mut crc_32c, mut crc_32) = (u32::MAX, u32::MAX);
            // SAFETY: `self` proves that the instructions exist. The passes read exactly `from`, and write as much at
            // `to`. At EL2 pairs of registers need no alignment.
            unsafe {
                core::arch::asm!(
                    ".arch_extension crc",
                    "2:",
                    ".rept {pairs}",
                    "ldp {first}, {second}, [{from}], #16",
                    ".if {copies}",
                    "stp {first}, {second}, [{to}], #16",
                    ".endif",
                    "crc32cx {crc_32c:w}, {crc_32c:w}, {first}",
                    "madd {second}, {second}, {multiplier}, {first}",
                    "crc32x {crc_32:w}, {crc_32:w}, {second}",
                    ".endr",
                    "sub {passes}, {passes}, #1",
                    "cbnz {passes}, 2b",
                    pairs = const BLOCK_BYTES / (2 * WORD_BYTES) / PASSES,
                    copies = const COPIES as u8,
                    passes = inout(reg) PASSES => _,
                    from = inout(reg) from.as_ptr() => _,
                    to = inout(reg) to => _,
                    multiplier = in(reg) MULTIPLIER,
                    crc_32c = inout(reg) crc_32c,
                    crc_32 = inout(reg) crc_32,
                    first = out(reg) _,
                    second = out(reg) _,
                    options(nostack, preserves_flags),
                );
            }
            // The final inversions of the two CRCs cancel each other.
            crc_32c ^ crc_32
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::checksum as crc_32c;

    fn crc_32(bytes: &[u8]) -> u32 {
        CRC_32.checksum(bytes)
    }

    #[test]
    fn the_format_is_pinned() {
        let counting = Vec::from_iter((0..=250).cycle().take(BLOCK_BYTES));
        assert_eq!(block_checksum(&[0; BLOCK_BYTES]), 0x5561_39d1);
        assert_eq!(block_checksum(&counting), 0xf4ac_ca61);
        let mut copy = [0; BLOCK_BYTES];
        assert_eq!(copy_and_sum(&mut copy, &counting), 0xf4ac_ca61);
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
