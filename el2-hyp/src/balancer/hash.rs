//! The hash of the balancer's tables.

/// A hash of two words under a key. With a random key, a stranger cannot choose inputs that collide.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hasher([u64; 2]);

/// 2^64 divided by the golden ratio, and the first bits of the fraction of pi.
const SPREAD: [u64; 2] = [0x9e37_79b9_7f4a_7c15, 0x243f_6a88_85a3_08d3];

impl Hasher {
    /// For what all boards must compute alike. Changing it moves every sticky client.
    pub const SHARED: Self = Self(SPREAD);

    pub fn keyed(seed: u64) -> Self {
        Self([Self::SHARED.hash(seed, 1), Self::SHARED.hash(seed, 2)])
    }

    #[inline(always)]
    pub fn hash(self, first: u64, second: u64) -> u64 {
        folded_product(
            folded_product(first ^ self.0[0], second ^ self.0[1]),
            SPREAD[0],
        )
    }
}

#[inline(always)]
fn folded_product(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    product as u64 ^ (product >> 64) as u64
}
