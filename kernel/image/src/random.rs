//! The board's random numbers, from which guests' seeds and their entropy devices' keys are drawn.
//!
//! One ChaCha20 generator, seeded once at boot from all that the board has: the seed that its loader drew for this boot
//! (`rng-seed`), the core's own generator (RNDRRS) where there is one, and the counter. The counter alone is no secret:
//! a board that has nothing else says so.

use core::arch::asm;
use core::sync::atomic::{AtomicBool, Ordering};

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};
use el2_hyp::arch::{maintenance, timer};
use el2_hyp::lock::Mutex;
use kernel::{info, warn};
use platform::tree::{ReservedKind, RngSeed, Tree};
use spin::Once;

use crate::memory;

/// Whether the board had any source of random numbers.
static IS_RANDOM: AtomicBool = AtomicBool::new(false);
static GENERATOR: Mutex<Option<ChaCha20Rng>> = Mutex::new(None);
static TREE_WITHOUT_SEEDS: Once<&[u8]> = Once::new();

/// Seeds the generator, and erases the seeds from the device tree.
pub fn initialise(tree: &Tree) {
    let mut seed = [0; RngSeed::BYTES];
    let mut mix = |bytes: &[u8]| seed.iter_mut().zip(bytes).for_each(|(s, b)| *s ^= b);
    if let Some(RngSeed(bytes)) = &tree.rng_seed {
        mix(bytes);
    }
    let hardware = has_rndr().then(hardware_seed).flatten();
    if let Some(bytes) = hardware {
        mix(&bytes);
    }
    mix(&timer::now().to_le_bytes());
    let is_random = tree.rng_seed.is_some() || hardware.is_some();
    IS_RANDOM.store(is_random, Ordering::Relaxed);
    if !is_random {
        info!("this board gives no random seed: guests' random numbers start from its clock alone");
    }
    *GENERATOR.lock() = Some(ChaCha20Rng::from_seed(seed));
    if erase_seeds(tree).is_none() {
        warn!("the device tree is not in writable memory, so its random seeds are not erased");
    }
}

fn erase_seeds(tree: &Tree) -> Option<()> {
    let mut reserved = tree.reserved.iter();
    let region = reserved
        .find(|it| it.kind == ReservedKind::DeviceTree)?
        .region;
    if region.base() == 0 || !memory::is_mapped_ram(tree, region.base()..region.end()) {
        return None;
    }
    // SAFETY: the memory is mapped and reserved for the flattened tree, to which nothing refers: `Tree` is a copy.
    let bytes = unsafe {
        core::slice::from_raw_parts_mut(region.base() as *mut u8, region.size() as usize)
    };
    let bytes = platform::tree::erase_seeds(bytes).ok()?;
    // RAM outlasts a warm reset, and the cache does not.
    maintenance::clean_to_coherency(bytes.as_ptr(), bytes.len());
    TREE_WITHOUT_SEEDS.call_once(|| bytes);
    Some(())
}

/// The flattened device tree, or nothing if its seeds could not be erased.
pub fn tree_without_seeds() -> &'static [u8] {
    TREE_WITHOUT_SEEDS.get().copied().unwrap_or_default()
}

/// Whether the numbers are random at all, and not made from the board's clock alone.
pub fn is_random() -> bool {
    IS_RANDOM.load(Ordering::Relaxed)
}

/// Fills `bytes` with random ones.
pub fn fill(bytes: &mut [u8]) {
    let mut generator = GENERATOR.lock();
    generator.as_mut().expect("seeded").fill_bytes(bytes);
}

/// ID_AA64ISAR0_EL1.RNDR.
fn has_rndr() -> bool {
    let isar0: u64;
    // SAFETY: reading an ID register has no effect.
    unsafe {
        asm!("mrs {}, id_aa64isar0_el1", out(reg) isar0, options(nomem, nostack, preserves_flags))
    };
    isar0 >> 60 != 0
}

/// Words of the core's generator, reseeded for each; none if it fails (Arm ARM, D1.2 "RNDRRS": Z is set when there is
/// none in time).
fn hardware_seed() -> Option<[u8; RngSeed::BYTES]> {
    let mut seed = [0; RngSeed::BYTES];
    for word in seed.as_chunks_mut::<{ size_of::<u64>() }>().0 {
        let (value, failed): (u64, u64);
        // SAFETY: the register is there, and reading it changes nothing but the flags.
        unsafe {
            asm!("mrs {value}, s3_3_c2_c4_1", "cset {failed}, eq",
                 value = out(reg) value, failed = out(reg) failed, options(nomem, nostack))
        };
        if failed != 0 {
            return None;
        }
        word.copy_from_slice(&value.to_le_bytes());
    }
    Some(seed)
}
