//! The board's memory, cores, random numbers and log, bound to the library.

use core::fmt::Arguments;

use el2_hyp::addr::Pa;
use kernel::frame_pool::FramePool;
use kernel::system::{AlertKind, QuiescenceCounters, System};

use crate::{console, fault, memory, percore, random, screen, smp};

struct Image;

kernel::bind_system!(Image);

// SAFETY: the pool and the counters are statics, and a core is counted before it enters its loop.
unsafe impl System for Image {
    fn frames() -> &'static FramePool {
        &memory::FRAMES
    }

    unsafe fn add_to_heap(start: Pa, bytes: usize) {
        // SAFETY: the caller's promise.
        unsafe { memory::add_to_heap(start, bytes) };
    }

    fn online_cores() -> usize {
        smp::running()
    }

    fn reschedule(core: usize) {
        percore::reschedule(core);
    }

    fn quiescence() -> &'static QuiescenceCounters {
        &percore::QUIESCENCE
    }

    fn fill_random(bytes: &mut [u8]) {
        random::fill(bytes);
    }

    fn log(message: Arguments<'_>) {
        console::CONSOLE.print_line(message);
        // The core that has failed writes its report to the retained log without the lock.
        if !fault::has_failed() {
            console::LOG.append(message);
            screen::note_message();
        }
    }

    fn keep_alert(kind: AlertKind, message: Arguments<'_>) {
        console::LOG.raise(kind, message);
    }
}
