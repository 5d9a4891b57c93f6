//! A fast keyed hash that represents a chunk in its frame's tag.
//!
//! Computing tags in software is most of the cost of a stream. So the pseudo-random function that makes the tag gets a
//! digest instead of the chunk: NH with 64-bit words, a universal hash that costs one multiplication per 16 bytes
//! (Black et al., *UMAC: Fast and Secure Message Authentication*, CRYPTO 1999; with this word size in VMAC,
//! draft-krovetz-vmac-01). Two given chunks of equal length collide with a probability of at most 2^-64 over the choice
//! of the secret. A digest leaves the board only through the pseudo-random function, together with the chunk's number
//! and length, so tags reveal nothing about the secret.

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::CHUNK;
use crate::wire::auth::digest_words;

/// The secret has one word for each word of a chunk.
const WORDS: usize = CHUNK / size_of::<u64>();
const _: () = assert!(CHUNK.is_multiple_of(size_of::<[u64; 2]>()));

/// The secret of a cluster's digests.
#[derive(Clone)]
pub struct Digest([[u64; 2]; WORDS / 2]);

impl Digest {
    /// Derives the secret from the cluster key.
    #[must_use]
    pub fn new(key: &[u8; 32]) -> Self {
        let mut secret = [[0; 2]; WORDS / 2];
        for (at, pairs) in (0..).zip(secret.chunks_mut(2)) {
            let [a, b, c, d] = digest_words(key, at);
            pairs.copy_from_slice(&[[a, b], [c, d]][..pairs.len()]);
        }
        Self(secret)
    }

    /// The digest of a chunk's bytes.
    ///
    /// # Panics
    /// If there are more than [`CHUNK`].
    #[must_use]
    pub fn of(&self, bytes: &[u8]) -> u128 {
        assert!(bytes.len() <= CHUNK, "a chunk is no longer than that");
        let (pairs, rest) = bytes.split_at(bytes.len() / 16 * 16);
        let Ok(pairs) = <[[u64; 2]]>::ref_from_bytes(pairs) else {
            return self.of_copy(bytes);
        };
        let mut last = [0_u64; 2];
        last.as_mut_bytes()[..rest.len()].copy_from_slice(rest);
        // Unrolled four times, since the loop's overhead is as large as one product.
        let (fours, rest_of_pairs) = pairs.as_chunks::<4>();
        let (secrets, _) = self.0.as_chunks::<4>();
        let mut sum = 0;
        for ([a, b, c, d], [k, l, m, n]) in fours.iter().zip(secrets) {
            let (first, second) = (product(a, k).wrapping_add(product(b, l)), product(c, m));
            sum = first
                .wrapping_add(second)
                .wrapping_add(product(d, n))
                .wrapping_add(sum);
        }
        for (pair, secret) in rest_of_pairs.iter().zip(&self.0[4 * fours.len()..]) {
            sum = product(pair, secret).wrapping_add(sum);
        }
        match self.0.get(pairs.len()) {
            Some(secret) if !rest.is_empty() => sum.wrapping_add(product(&last, secret)),
            _ => sum,
        }
    }

    /// The slow path, for bytes that are not aligned to a word.
    #[cold]
    fn of_copy(&self, bytes: &[u8]) -> u128 {
        let mut copy = [0_u64; WORDS];
        let copy = &mut copy.as_mut_bytes()[..bytes.len()];
        copy.copy_from_slice(bytes);
        self.of(copy)
    }
}

fn product([a, b]: &[u64; 2], [k, l]: &[u64; 2]) -> u128 {
    let factor = |word: &u64, secret: &u64| u128::from(u64::from_le(*word).wrapping_add(*secret));
    factor(a, k).wrapping_mul(factor(b, l))
}
