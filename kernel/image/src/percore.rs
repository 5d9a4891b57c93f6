//! The statics that have an entry for each core, and the count of EL2's instructions that benchmarks read.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use el2_hyp::arch::monitor;
use kernel::board::CoreState;
use kernel::limits::MAX_CORES;
use kernel::system::QuiescenceCounters;
use kernel::{info, time};

use crate::{interrupts, smp};

pub static CORES: [CoreState; MAX_CORES] = [const { CoreState::new() }; MAX_CORES];
pub static QUIESCENCE: QuiescenceCounters = QuiescenceCounters::new();
pub static INSTRUCTIONS: [InstructionCount; MAX_CORES] = [const {
    InstructionCount {
        is_requested: AtomicBool::new(false),
        total: AtomicU64::new(0),
    }
}; MAX_CORES];

/// Makes a core, possibly this one, check for work.
pub fn reschedule(core: usize) {
    CORES[core].request_reschedule();
    if core != smp::this_core() {
        interrupts::kick(core);
    }
}

/// The instructions that one core has retired at EL2. Only that core can read its hardware counter.
#[repr(align(128))]
pub struct InstructionCount {
    is_requested: AtomicBool,
    total: AtomicU64,
}

const _: () = assert!(align_of::<InstructionCount>() == el2_hyp::addr::CACHE_LINE_BYTES);

impl InstructionCount {
    /// Extends the calling core's 32-bit counter to the total.
    #[cold]
    pub fn update(&self) {
        if let Some(count) = monitor::el2_instructions() {
            let total = self.total.load(Ordering::Relaxed);
            self.total.store(
                total + u64::from(count.wrapping_sub(total as u32)),
                Ordering::Relaxed,
            );
        }
    }

    #[inline]
    pub fn update_if_requested(&self) {
        if self.is_requested.load(Ordering::SeqCst) {
            self.is_requested.store(false, Ordering::SeqCst);
            self.update();
        }
    }
}

/// Asks all cores to update their counts, and logs the counts without waiting for that.
pub fn log_instructions() {
    let counts = &INSTRUCTIONS[..smp::running()];
    counts
        .iter()
        .for_each(|count| count.is_requested.store(true, Ordering::SeqCst));
    counts[smp::this_core()].update();
    interrupts::kick_others();
    for (core, count) in counts.iter().enumerate() {
        match (count.total.load(Ordering::Relaxed), time::now_micros().0) {
            (0, _) => info!("status: core {core} does not count instructions"),
            (total, now) => {
                info!("status: core {core} has retired {total} instructions at EL2 by {now} us")
            }
        }
    }
}
