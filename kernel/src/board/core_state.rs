//! What each core keeps for itself, and the flags by which interrupts and other cores get its attention.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use el2_hyp::addr::CACHE_LINE_BYTES;
use el2_hyp::meter::Meter;
use el2_hyp::sched::EntityId;

use crate::time::{AtomicTicks, Ticks};

/// The state of one core. Every exit reads it, so it shares no cache line with that of another.
#[repr(align(128))]
pub struct CoreState {
    pub(super) needs_reschedule: AtomicBool,
    pub(super) needs_console: AtomicBool,
    /// When the loaded vCPU's emulated physical timer fires.
    pub(super) guest_deadline: AtomicTicks,
    /// After a slice of background work, the end of the slice that vCPUs get in return; otherwise never.
    pub(super) work_resumes_at: AtomicTicks,
    /// Whether the loaded vCPU gives up the core when it waits.
    pub(super) is_shared: AtomicBool,
    /// When the platform needs an interrupt from EL2's timer, to work around a faulty virtual timer.
    pub timer_check_at: AtomicTicks,
    /// Set by the platform if the loaded vCPU's virtual timer would not fire by itself.
    pub is_timer_unreliable: AtomicBool,
    /// Whether it has reported an SError outside any guest.
    pub(super) has_reported_error: AtomicBool,
    /// Whether the self-test is testing this core's interrupts, and when that needs one from EL2's timer.
    pub(crate) is_under_test: AtomicBool,
    pub(crate) test_deadline: AtomicTicks,
    /// The loaded vCPU plus one, or zero.
    loaded: AtomicU32,
    /// The time spent waiting for interrupts, with or without a loaded vCPU.
    pub(super) idle: Meter,
}

const _: () = assert!(align_of::<CoreState>() == CACHE_LINE_BYTES);

impl Default for CoreState {
    fn default() -> Self {
        Self::new()
    }
}

impl CoreState {
    /// An idle core.
    pub const fn new() -> Self {
        Self {
            needs_reschedule: AtomicBool::new(false),
            needs_console: AtomicBool::new(false),
            guest_deadline: AtomicTicks::new(Ticks::NEVER),
            work_resumes_at: AtomicTicks::new(Ticks::NEVER),
            is_shared: AtomicBool::new(false),
            timer_check_at: AtomicTicks::new(Ticks::NEVER),
            is_timer_unreliable: AtomicBool::new(false),
            has_reported_error: AtomicBool::new(false),
            is_under_test: AtomicBool::new(false),
            test_deadline: AtomicTicks::new(Ticks::NEVER),
            loaded: AtomicU32::new(0),
            idle: Meter::new(),
        }
    }

    /// Makes the core check for work before it next enters a guest. Another core must also interrupt it.
    #[inline]
    pub fn request_reschedule(&self) {
        self.needs_reschedule.store(true, Ordering::SeqCst);
    }

    /// The core is about to check for work. It finds all that was requested before this, and a later request stays.
    #[inline]
    pub(super) fn clear_reschedule(&self) {
        // Not a store: the loads that look for work could overtake that, and it would erase a request that they missed.
        self.needs_reschedule.swap(false, Ordering::SeqCst);
    }

    /// Makes the core unload its vCPU and serve the UART.
    #[inline]
    pub fn request_console(&self) {
        self.needs_console.store(true, Ordering::SeqCst);
        self.request_reschedule();
    }

    /// Whether the core has to report its interrupts to the self-test.
    #[inline(always)]
    pub fn is_under_test(&self) -> bool {
        self.is_under_test.load(Ordering::Relaxed)
    }

    /// The loaded vCPU, for crash reports.
    pub fn loaded(&self) -> Option<EntityId> {
        Some(EntityId(
            self.loaded.load(Ordering::Relaxed).checked_sub(1)? as u16,
        ))
    }

    #[inline]
    pub(super) fn set_loaded(&self, entity: Option<EntityId>) {
        self.loaded.store(
            entity.map_or(0, |entity| u32::from(entity.0) + 1),
            Ordering::Relaxed,
        );
    }
}
