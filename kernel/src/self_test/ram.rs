//! Tests the free memory. It borrows one small run of frames at a time, so guests can start meanwhile.

use core::ops::Range;

use cluster_proto::service::diagnostics::CheckState;
use el2_hyp::addr::{PAGE_SIZE, Pa};
use el2_hyp::arch::maintenance::clean_to_coherency;

use super::{STEP, failed, pattern, running};
use crate::memory::{self, FRAMES_PER_MIB, Owned};
use crate::time;

const RUN_PAGES: usize = 16;
const RUN_BYTES: u64 = RUN_PAGES as u64 * PAGE_SIZE;
const MAX_RUNS_PER_STEP: usize = 64;
const WORD_BYTES: usize = size_of::<u64>();

pub struct RamCheck {
    addresses: Range<u64>,
    next: u64,
    tested_frames: usize,
}

impl RamCheck {
    pub fn new() -> Self {
        let addresses = memory::addresses();
        Self {
            next: addresses.start.next_multiple_of(RUN_BYTES),
            addresses,
            tested_frames: 0,
        }
    }

    pub fn step(&mut self) -> CheckState {
        let (step_ends_at, Range { start, end }) = (time::after_us(STEP.0), self.addresses.clone());
        for _ in (0..MAX_RUNS_PER_STEP).take_while(|run| *run == 0 || time::now() < step_ends_at) {
            if self.next >= end {
                return CheckState::Memory {
                    tested_mib: (self.tested_frames / FRAMES_PER_MIB) as u32,
                    total_mib: (memory::total_frames() / FRAMES_PER_MIB) as u32,
                };
            }
            if let Some(mut run) = Owned::<RUN_PAGES>::at(Pa(self.next)) {
                // SAFETY: any bytes are valid words.
                let (_, words, _) = unsafe { run.as_mut().align_to_mut() };
                if let Some(address) = find_fault(words, self.next, evict_from_caches) {
                    // The word itself is not reported, since it may still hold a former guest's data.
                    return failed(&format_args!(
                        "the memory at {address:#x} does not keep what is written to it"
                    ));
                }
                self.tested_frames += RUN_PAGES;
            }
            self.next += RUN_BYTES;
        }
        running(self.next - start, end - start)
    }
}

fn evict_from_caches(words: &mut [u64]) {
    clean_to_coherency(words.as_ptr().cast(), size_of_val(words));
    // Without this the compiler could answer the reads from the writes.
    core::hint::black_box(words);
}

/// Sets and clears every bit of the words at `address`, and returns the address of the first that reads back wrong.
fn find_fault(words: &mut [u64], address: u64, evict: impl Fn(&mut [u64])) -> Option<u64> {
    let address_of = |index: usize| address | (index * WORD_BYTES) as u64;
    [0, !0].into_iter().find_map(|inversion| {
        let expected = |index| pattern(address_of(index)) ^ inversion;
        for (index, word) in words.iter_mut().enumerate() {
            *word = expected(index);
        }
        evict(words);
        let wrong = (0..words.len()).find(|&index| words[index] != expected(index));
        wrong.map(address_of)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_bits_and_shorted_address_lines_are_found() {
        let test = |fault: &dyn Fn(&mut [u64])| find_fault(&mut [0; 64], 0x1_0000, fault);
        assert_eq!(test(&|_| {}), None);
        for bit in 0..u64::BITS {
            assert_eq!(test(&|words| words[3] |= 1 << bit), Some(0x1_0018));
            assert_eq!(test(&|words| words[3] &= !(1 << bit)), Some(0x1_0018));
        }
        assert_eq!(test(&|words| words.copy_within(32.., 0)), Some(0x1_0000));
    }
}
