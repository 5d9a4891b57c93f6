//! SipHash-2-4 with 128 bits of output (Aumasson and Bernstein, 2012), for a frame's header and digest.
//!
//! It computes what [`crate::wire::auth::tag`] does. For words in registers that takes half the instructions.

use unaligned::{Pair, load};

use crate::wire::auth::IncarnationKey;

/// "somepseudorandomlygeneratedbytes".
const INITIAL: [u64; 4] = [
    0x736f_6d65_7073_6575,
    0x646f_7261_6e64_6f6d,
    0x6c79_6765_6e65_7261,
    0x7465_6462_7974_6573,
];

struct State([u64; 4]);

impl State {
    #[inline(always)]
    fn round(&mut self) {
        let [a, b, c, d] = self.0;
        let (a, c) = (a.wrapping_add(b), c.wrapping_add(d));
        let (b, d) = (b.rotate_left(13) ^ a, d.rotate_left(16) ^ c);
        let (a, c) = (a.rotate_left(32).wrapping_add(d), c.wrapping_add(b));
        self.0 = [
            a,
            b.rotate_left(17) ^ c,
            c.rotate_left(32),
            d.rotate_left(21) ^ a,
        ];
    }

    #[inline(always)]
    fn two_rounds(&mut self) {
        self.round();
        self.round();
    }

    #[inline(always)]
    fn absorb(&mut self, word: u64) -> &mut Self {
        self.0[3] ^= word;
        self.two_rounds();
        self.0[0] ^= word;
        self
    }

    #[inline(always)]
    fn squeeze(&mut self) -> u64 {
        self.two_rounds();
        self.two_rounds();
        self.0[0] ^ self.0[1] ^ self.0[2] ^ self.0[3]
    }
}

#[inline(never)]
pub fn frame_tag(key: &IncarnationKey, header: &[u64; 4], digest: u128) -> Pair {
    let [k, l] = load(&key.0);
    let mut state = State([
        INITIAL[0] ^ k,
        INITIAL[1] ^ l ^ 0xee,
        INITIAL[2] ^ k,
        INITIAL[3] ^ l,
    ]);
    state
        .absorb(header[0])
        .absorb(header[1])
        .absorb(header[2])
        .absorb(header[3]);
    state.absorb(digest as u64).absorb((digest >> 64) as u64);
    state.absorb(((size_of_val(header) + size_of_val(&digest)) as u64) << 56);
    state.0[2] ^= 0xee;
    let low = state.squeeze();
    state.0[1] ^= 0xdd;
    [low, state.squeeze()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::auth::tag;

    #[test]
    fn it_equals_the_library() {
        let mut bytes = [[0; 16]; 4];
        for round in 0..100 {
            let [key, signed @ ..] = bytes;
            let (key, [[a, b], [c, d], _]) = (IncarnationKey(key), signed.map(|it| load(&it)));
            let expected = tag(&key, signed.as_flattened());
            assert_eq!(
                frame_tag(&key, &[a, b, c, d], u128::from_le_bytes(signed[2])),
                load(&expected)
            );
            bytes[round % 4] = expected;
        }
    }
}
