//! Compares the board's Rust code with the libraries. The guest `cipher` does the same for the assembly.

use ::poly1305::universal_hash::KeyInit as _;
use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};
use unaligned::load;

use super::construction::{self, Batch, COUNTER, Keystream, State};
use super::poly1305::Poly1305;
use super::{NotAuthentic, library};

struct Portable;

impl Keystream for Portable {
    fn apply(state: &State, from: &[Batch], to: &mut [Batch]) {
        let bytes = state.map(u32::to_le_bytes);
        assert_eq!(bytes[..4].as_flattened(), b"expand 32-byte k");
        let (key, nonce) = (bytes[4..12].as_flattened(), bytes[13..].as_flattened());
        let mut cipher = ChaCha20::new_from_slices(key, nonce).unwrap();
        cipher.seek(state[COUNTER] * 64);
        cipher.apply_keystream_b2b(from.as_flattened(), to.as_flattened_mut());
    }
}

#[test]
fn every_length_matches_the_library_and_damage_is_refused() {
    let mut message = Vec::new();
    let mut key = [7; 32];
    for length in 0..=2_100 {
        let (nonce, associated) = ([length as u8; 12], &message[..length % 50]);
        let (mut ours, mut theirs) = (vec![0; length], vec![0; length]);
        let tag = construction::seal::<Portable>(&key, &nonce, associated, &message, &mut ours);
        let expected = library::seal(&key, &nonce, associated, &message, &mut theirs);
        assert_eq!((tag, &ours), (expected, &theirs), "{length} bytes");

        let mut opened = vec![0; length];
        let mut open = |tag| {
            construction::open::<Portable>(&key, &nonce, associated, &ours, &tag, &mut opened)
                .map(|()| opened.clone())
        };
        let mut wrong = tag;
        wrong[length % 16] ^= 1 << (length / 16 % 8);
        assert_eq!(open(wrong), Err(NotAuthentic));
        assert_eq!(open(tag).as_ref(), Ok(&message));
        key[length % 2 * 16..][..16].copy_from_slice(&tag);
        message.push(tag[0]);
    }
}

/// Random blocks almost never carry across all limbs, or end between the prime and 2^130.
#[test]
fn poly1305_matches_the_library_at_the_extremes() {
    let small = [0, 1, 2, 3, 4, 5, 6];
    let large = small.map(|it: u128| !it);
    let halves = [u64::MAX.into(), 1 << 64, 1 << 127];
    let values = [&small[..], &large, &halves].concat();
    for &r in &values {
        for s in [0, u128::MAX] {
            let key = [r.to_le_bytes(), s.to_le_bytes()].concat();
            for index in 0..values.len().pow(3) {
                let digit = |place| values[index / values.len().pow(place) % values.len()];
                let message = [0, 1, 2].map(|place| digit(place).to_le_bytes());
                let message = &message.as_flattened()[..32 + index % 2 * 16];
                let mut ours = Poly1305::new(load(&key), load(&key[16..]));
                ours.absorb_padded(message);
                let theirs = ::poly1305::Poly1305::new_from_slice(&key).unwrap();
                assert_eq!(
                    ours.finish().to_le_bytes()[..],
                    theirs.compute_unpadded(message)[..],
                    "r {r:x}, message {message:x?}"
                );
            }
        }
    }
}
