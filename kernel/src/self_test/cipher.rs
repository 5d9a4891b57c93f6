//! Tests and times the cipher, whose vector code runs only on boards.

use cluster_proto::service::diagnostics::{CheckState, Timed};
use vector::aead::{self, Key, Nonce, Tag};

use super::{failed, nanoseconds, running};
use crate::time;

const FRAMES: u64 = 256;
const FRAME_BYTES: usize = 1_424;
const KEY: Key = [b'K'; _];
const NONCE: Nonce = [b'N'; _];
const ASSOCIATED: &[u8] = b"self-test";
/// What OpenSSL computes for these, if the frame's bytes count up from zero. A tag depends on the whole ciphertext.
const TAG: Tag = 0x67a4_36c1_c443_a3e8_defd_0019_41f5_b62b_u128.to_be_bytes();

#[derive(Default)]
pub struct CipherCheck {
    encrypted: Timed,
}

impl CipherCheck {
    // Not inlined, so that its buffers are not on the stack while another check creates a guest.
    #[inline(never)]
    pub fn step(&mut self) -> CheckState {
        let plain: [u8; FRAME_BYTES] = core::array::from_fn(|at| at as u8);
        let (mut sealed, mut opened) = ([0; FRAME_BYTES], [0; FRAME_BYTES]);
        let started_at = time::now();
        let tag = aead::seal(&KEY, &NONCE, ASSOCIATED, &plain, &mut sealed);
        self.encrypted.nanoseconds += nanoseconds(time::now().since(started_at));
        self.encrypted.amount += FRAME_BYTES as u64;
        let result = aead::open(&KEY, &NONCE, ASSOCIATED, &sealed, &tag, &mut opened);
        if tag != TAG || result.is_err() || opened != plain {
            return failed(&"ChaCha20-Poly1305 has computed a wrong result");
        }
        sealed[FRAME_BYTES - 1] ^= 1;
        if aead::open(&KEY, &NONCE, ASSOCIATED, &sealed, &tag, &mut opened).is_ok() {
            return failed(&"ChaCha20-Poly1305 has accepted a forged frame");
        }
        let encrypted = self.encrypted;
        match encrypted.amount / FRAME_BYTES as u64 {
            FRAMES => CheckState::Cipher { encrypted },
            frames => running(frames, FRAMES),
        }
    }
}
