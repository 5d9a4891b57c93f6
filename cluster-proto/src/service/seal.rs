//! What a tool brings to a board's card has the cluster's key in it: it travels as a cipher, under a key that is
//! derived from that one.

use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};

use crate::wire::auth::FrameKey;
use crate::wire::auth::card_key;
use crate::wire::codec::record;

record! {
    /// How a cipher is opened.
    #[derive(Copy)]
    Seal {
        /// The [tag](FrameKey::cluster) of the key: while that is changed, there are two.
        cluster: u32,
        /// A number for this content alone, such as the beginning of its digest.
        nonce: [u8; 24],
    }
}

impl Seal {
    /// Of a board that is asked for nothing sealed.
    pub const NONE: Self = Self {
        cluster: 0,
        nonce: [0; 24],
    };

    /// Makes a cipher of the bytes that stand at `from` on, or makes them readable again.
    pub fn apply_cipher(&self, key: &FrameKey, from: u32, bytes: &mut [u8]) {
        let mut cipher = XChaCha20::new(&card_key(&key.key).into(), &self.nonce.into());
        cipher.seek(from);
        cipher.apply_keystream(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_opened_by_who_has_the_key() {
        let key = FrameKey::new([7; 32], "home");
        let seal = Seal {
            cluster: key.cluster,
            nonce: [9; 24],
        };
        let mut bytes = [1; 1000];
        seal.apply_cipher(&key, 0, &mut bytes);
        assert_ne!(bytes[..16], [1; 16]);
        assert_ne!(bytes[..16], bytes[64..80]);
        let mut other = bytes;
        seal.apply_cipher(&FrameKey::new([8; 32], "home"), 0, &mut other);
        assert_ne!(other[..16], [1; 16]);
        for (n, part) in bytes.chunks_mut(300).enumerate() {
            seal.apply_cipher(&key, n as u32 * 300, part);
        }
        assert_eq!(bytes, [1; 1000]);
    }
}
