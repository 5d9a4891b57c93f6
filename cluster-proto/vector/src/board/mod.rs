//! The routines in assembly.

pub mod block_hash;
pub mod nh;
pub mod pages;

use crate::aead::construction::{Batch, Keystream, State};

core::arch::global_asm!(include_str!("chacha20.S"), options(raw));

// SAFETY: `chacha20.S` defines it with this signature.
unsafe extern "C" {
    fn hearth_chacha20(state: &State, from: *const Batch, to: *mut Batch, batches: usize);
}

/// ChaCha20 with NEON, which every Armv8-A application core has.
pub struct Neon;

impl Keystream for Neon {
    #[inline]
    fn apply(state: &State, from: &[Batch], to: &mut [Batch]) {
        assert!(from.len() == to.len());
        if !from.is_empty() {
            // SAFETY: the routine reads the state and that many batches, at least one, and writes as many. Both slices
            // have them. It preserves all vector registers, and the others as the procedure call standard requires.
            unsafe { hearth_chacha20(state, from.as_ptr(), to.as_mut_ptr(), from.len()) }
        }
    }
}
