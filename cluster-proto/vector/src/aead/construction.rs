//! The AEAD construction of RFC 8439, section 2.8, over a ChaCha20 that makes four blocks at a time.
//!
//! Block 0 yields the Poly1305 key, and the three that come with it encrypt the start of the message. A stream's chunk
//! of 1,424 bytes thus takes six batches.

use unaligned::{PAIR_BYTES, load, store};

use super::poly1305::Poly1305;
use super::{Key, Nonce, NotAuthentic, Tag};

const BLOCK_BYTES: usize = 64;
const BATCH_BLOCKS: usize = 4;
const BATCH_BYTES: usize = BATCH_BLOCKS * BLOCK_BYTES;
/// The index of the block counter in a [`State`].
pub const COUNTER: usize = 12;

/// Four consecutive blocks.
pub type Batch = [u8; BATCH_BYTES];
/// ChaCha20's input: constants, key, block counter and nonce.
pub type State = [u32; 16];

/// An implementation of ChaCha20.
pub trait Keystream {
    /// Stores the XOR of `from` and the keystream in `to`, which is equally long. It starts at the state's counter.
    fn apply(state: &State, from: &[Batch], to: &mut [Batch]);
}

pub fn seal<K: Keystream>(
    key: &Key,
    nonce: &Nonce,
    associated: &[u8],
    plaintext: &[u8],
    to: &mut [u8],
) -> Tag {
    let (mut state, mut first) = (initial_state(key, nonce), [0; BATCH_BYTES]);
    generate::<K>(&state, &mut first);
    apply_cipher::<K>(&mut state, &first, plaintext, to);
    authenticate(&first, associated, to).to_le_bytes()
}

pub fn open<K: Keystream>(
    key: &Key,
    nonce: &Nonce,
    associated: &[u8],
    ciphertext: &[u8],
    tag: &Tag,
    to: &mut [u8],
) -> Result<(), NotAuthentic> {
    let (mut state, mut first) = (initial_state(key, nonce), [0; BATCH_BYTES]);
    generate::<K>(&state, &mut first);
    let difference = authenticate(&first, associated, ciphertext) ^ u128::from_le_bytes(*tag);
    // This keeps the compiler from comparing the halves one after the other.
    if core::hint::black_box(difference as u64 | (difference >> 64) as u64) != 0 {
        return Err(NotAuthentic);
    }
    apply_cipher::<K>(&mut state, &first, ciphertext, to);
    Ok(())
}

#[inline(always)]
fn initial_state(key: &Key, nonce: &Nonce) -> State {
    // "expand 32-byte k".
    const CONSTANTS: [u64; 2] = [0x3320_646e_6170_7865, 0x6b20_6574_7962_2d32];
    let mut last = [0; PAIR_BYTES];
    last[size_of::<u32>()..].copy_from_slice(nonce);
    let rows = [CONSTANTS, load(key), load(&key[PAIR_BYTES..]), load(&last)];
    let words = rows.as_flattened();
    core::array::from_fn(
        #[inline(always)]
        |index| (words[index / 2] >> (index % 2 * 32)) as u32,
    )
}

/// Stores the batch of keystream that starts at the state's counter.
fn generate<K: Keystream>(state: &State, to: &mut Batch) {
    K::apply(state, &[[0; BATCH_BYTES]], core::slice::from_mut(to));
}

/// Encrypts or decrypts. `first` is the first batch of the keystream.
fn apply_cipher<K: Keystream>(state: &mut State, first: &Batch, from: &[u8], to: &mut [u8]) {
    assert!(from.len() == to.len() && u32::try_from(from.len()).is_ok());
    let head = from.len().min(BATCH_BYTES - BLOCK_BYTES);
    let ((from_head, from), (to_head, to)) = (from.split_at(head), to.split_at_mut(head));
    xor(&first[BLOCK_BYTES..], from_head, to_head);

    let ((batches, from_tail), (to_batches, to_tail)) = (from.as_chunks(), to.as_chunks_mut());
    state[COUNTER] = BATCH_BLOCKS as u32;
    K::apply(state, batches, to_batches);

    if !from_tail.is_empty() {
        state[COUNTER] += (batches.len() * BATCH_BLOCKS) as u32;
        let mut last = [0; BATCH_BYTES];
        generate::<K>(state, &mut last);
        xor(&last, from_tail, to_tail);
    }
}

/// `keystream` is at least as long as the other two.
fn xor(keystream: &[u8], from: &[u8], to: &mut [u8]) {
    let (key_pairs, key_rest) = keystream[..from.len()].as_chunks::<PAIR_BYTES>();
    let (from_pairs, from_rest) = from.as_chunks::<PAIR_BYTES>();
    let (to_pairs, to_rest) = to.as_chunks_mut::<PAIR_BYTES>();
    for ((to, from), key) in to_pairs.iter_mut().zip(from_pairs).zip(key_pairs) {
        let ([a, b], [k, l]) = (load(from), load(key));
        store(to, [a ^ k, b ^ l]);
    }
    for ((to, from), key) in to_rest.iter_mut().zip(from_rest).zip(key_rest) {
        *to = from ^ key;
    }
}

fn authenticate(first: &Batch, associated: &[u8], ciphertext: &[u8]) -> u128 {
    let mut mac = Poly1305::new(load(first), load(&first[PAIR_BYTES..]));
    mac.absorb_padded(associated);
    mac.absorb_padded(ciphertext);
    mac.absorb([associated.len() as u64, ciphertext.len() as u64]);
    mac.finish()
}
