//! Poly1305 (RFC 8439, section 2.5) for whole blocks, with 64-bit limbs.
//!
//! The crate `poly1305` has 26-bit limbs on Arm, and takes several times as many instructions. All arithmetic here
//! wraps, although none can overflow, because an overflow check is a branch on a secret.

use unaligned::{PAIR_BYTES, Pair, load};

pub struct Poly1305 {
    /// The clamped multiplier. Both limbs are below 2^60, and the upper one is a multiple of 4.
    r: Pair,
    /// What is added at the end.
    s: u128,
    /// The lower 128 bits of the accumulator.
    low: u128,
    /// Its upper bits: at most 4 between blocks.
    high: u64,
}

#[inline(always)]
fn join([low, high]: Pair) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}

#[inline(always)]
fn product(a: u64, b: u64) -> u128 {
    u128::from(a).wrapping_mul(b.into())
}

impl Poly1305 {
    /// The arguments are the two halves of the one-time key.
    #[inline(always)]
    pub fn new(r: Pair, s: Pair) -> Self {
        Self {
            r: [r[0] & 0x0fff_fffc_0fff_ffff, r[1] & 0x0fff_fffc_0fff_fffc],
            s: join(s),
            low: 0,
            high: 0,
        }
    }

    /// Adds a block with its leading 1, multiplies by r, and reduces partially.
    #[inline(always)]
    pub fn absorb(&mut self, block: Pair) {
        let [r0, r1] = self.r;
        // 2^130 is 5 modulo the prime, so r1 × 2^128 is 5/4 × r1.
        let r1_folded = r1.wrapping_add(r1 >> 2);
        let (h0, carry) = (self.low as u64).overflowing_add(block[0]);
        let (h1, carry) = ((self.low >> 64) as u64).carrying_add(block[1], carry);
        let h2 = self.high.wrapping_add(carry.into()).wrapping_add(1);

        let d0 = product(h0, r0).wrapping_add(product(h1, r1_folded));
        // h2 is at most 6, so the product is below 2^63. The upper half of d0 is below 2^62.
        let small = h2.wrapping_mul(r1_folded).wrapping_add((d0 >> 64) as u64);
        let d1 = product(h0, r1)
            .wrapping_add(product(h1, r0))
            .wrapping_add(small.into());
        let d2 = h2.wrapping_mul(r0).wrapping_add((d1 >> 64) as u64);

        // The bits from 130 up, times 5.
        let excess = (d2 & !3).wrapping_add(d2 >> 2);
        let (low, carry) = join([d0 as u64, d1 as u64]).overflowing_add(excess.into());
        (self.low, self.high) = (low, (d2 & 3).wrapping_add(carry.into()));
    }

    /// Absorbs `bytes`, and zeros up to the end of their last block.
    #[inline(never)]
    pub fn absorb_padded(&mut self, bytes: &[u8]) {
        let (blocks, rest) = bytes.as_chunks::<PAIR_BYTES>();
        // A local copy stays in registers.
        let mut local = Self { ..*self };
        let (pairs, odd) = blocks.as_chunks();
        for [first, second] in pairs {
            local.absorb(load(first));
            local.absorb(load(second));
        }
        if let [block] = odd {
            local.absorb(load(block));
        }
        if !rest.is_empty() {
            let mut last = [0; PAIR_BYTES];
            last[..rest.len()].copy_from_slice(rest);
            local.absorb(load(&last));
        }
        *self = local;
    }

    /// The tag, as a little-endian number.
    #[inline(always)]
    pub fn finish(self) -> u128 {
        // The accumulator is below twice the prime. It is at least the prime if adding 5 reaches bit 130, and
        // subtracting the prime then adds 5 to the lower 128 bits.
        let (_, carry) = self.low.overflowing_add(5);
        let exceeds_prime = self.high.wrapping_add(carry.into()) >> 2;
        let reduced = self.low.wrapping_add(exceeds_prime.wrapping_mul(5).into());
        reduced.wrapping_add(self.s)
    }
}
