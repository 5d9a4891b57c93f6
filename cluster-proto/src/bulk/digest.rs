//! A fast keyed hash that represents a chunk in its frame's tag.
//!
//! Computing tags in software is most of the cost of a stream. So the pseudo-random function that makes the tag gets a
//! digest instead of the chunk: NH with 64-bit words, a universal hash that costs one multiplication per 16 bytes
//! (Black et al., *UMAC: Fast and Secure Message Authentication*, CRYPTO 1999; with this word size in VMAC,
//! draft-krovetz-vmac-01). Two given chunks of equal length collide with a probability of at most 2^-64 over the choice
//! of the secret. A digest leaves the board only through the pseudo-random function, together with the chunk's number
//! and length, so tags reveal nothing about the secret.

use unaligned::PAIR_BYTES;
use vector::nh::{copy_and_nh, nh};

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
    #[inline(always)]
    pub fn of(&self, bytes: &[u8]) -> u128 {
        let (pairs, rest) = bytes.as_chunks();
        let sum = nh(pairs, &self.0);
        if rest.is_empty() {
            sum
        } else {
            sum.wrapping_add(self.of_rest(pairs.len(), rest))
        }
    }

    /// Like [`of`](Self::of), and copies the bytes to the start of `to` in the same pass.
    #[inline(always)]
    pub(super) fn copy(&self, to: &mut [u8], bytes: &[u8]) -> u128 {
        let (pairs, rest) = bytes.as_chunks();
        let sum = copy_and_nh(to, pairs, &self.0);
        if rest.is_empty() {
            return sum;
        }
        to[size_of_val(pairs)..bytes.len()].copy_from_slice(rest);
        sum.wrapping_add(self.of_rest(pairs.len(), rest))
    }

    /// The term for the bytes after that many whole `pairs`, padded with zeros.
    #[inline(never)]
    fn of_rest(&self, pairs: usize, rest: &[u8]) -> u128 {
        let mut last = [0; PAIR_BYTES];
        last[..rest.len()].copy_from_slice(rest);
        nh(&[last], &self.0[pairs..])
    }
}
