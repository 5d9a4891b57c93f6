//! The few services that all of the library uses: page frames, other cores, random numbers and the log.
//!
//! They are needed in destructors and macros, which cannot be handed a parameter. So, like Rust's global allocator,
//! they are bound when the program is linked: it implements [`System`] and names that type in [`bind_system!`].
//! Link-time optimisation inlines the calls. Use them through [`cores`](crate::cores), [`memory`](crate::memory),
//! [`random`](crate::random) and [`log`](crate::log).
//!
//! [`bind_system!`]: crate::bind_system

use core::fmt::Arguments;

pub use cluster_proto::service::alerts::Kind as AlertKind;
use el2_hyp::addr::Pa;
use el2_hyp::published::Laps;

use crate::frame_pool::FramePool;
use crate::limits::MAX_CORES;

/// For each core, how often it has passed a quiescent point. Guests are freed by these counts, as in RCU.
pub type QuiescenceCounters = Laps<MAX_CORES>;

/// The machine that the library runs on.
///
/// # Safety
/// All calls on one board must return the same pool and the same counters, and `online_cores` must include every core
/// that can look up a guest. Otherwise memory would be freed while it is in use.
pub unsafe trait System {
    /// The board's free page frames.
    fn frames() -> &'static FramePool;
    /// Adds memory to the global allocator.
    ///
    /// # Safety
    /// The range comes from [`frames`](Self::frames), and nothing else uses it ever again.
    unsafe fn add_to_heap(start: Pa, bytes: usize);
    /// The number of cores that have come up. They are numbered from zero without gaps.
    fn online_cores() -> usize;
    /// Makes a core, possibly the caller's, leave its guest or its idle wait and check for work.
    fn reschedule(core: usize);
    /// The cores' counts of quiescent points.
    fn quiescence() -> &'static QuiescenceCounters;
    /// Fills `bytes` from the board's random number generator.
    fn fill_random(bytes: &mut [u8]);
    /// Writes a line to the console and to the log that tools read.
    fn log(message: Arguments<'_>);
    /// Records an alert for `hearth status`.
    fn keep_alert(kind: AlertKind, message: Arguments<'_>);
}

// SAFETY: `bind_system!` defines these symbols with the same signatures. A program without it does not link.
unsafe extern "Rust" {
    pub(crate) safe fn hearth_frames() -> &'static FramePool;
    pub(crate) unsafe fn hearth_add_to_heap(start: Pa, bytes: usize);
    pub(crate) safe fn hearth_online_cores() -> usize;
    pub(crate) safe fn hearth_reschedule(core: usize);
    pub(crate) safe fn hearth_quiescence() -> &'static QuiescenceCounters;
    pub(crate) safe fn hearth_fill_random(bytes: &mut [u8]);
    pub(crate) safe fn hearth_log(message: Arguments<'_>);
    pub(crate) safe fn hearth_keep_alert(kind: AlertKind, message: Arguments<'_>);
}

/// Makes a type the program's [`System`]. Use it exactly once.
#[macro_export]
macro_rules! bind_system {
    ($system:ty) => {
        const _: () = {
            #[unsafe(no_mangle)]
            fn hearth_frames() -> &'static $crate::frame_pool::FramePool {
                <$system as $crate::system::System>::frames()
            }
            #[unsafe(no_mangle)]
            unsafe fn hearth_add_to_heap(start: ::el2_hyp::addr::Pa, bytes: usize) {
                // SAFETY: the caller keeps the method's contract.
                unsafe { <$system as $crate::system::System>::add_to_heap(start, bytes) }
            }
            #[unsafe(no_mangle)]
            fn hearth_online_cores() -> usize {
                <$system as $crate::system::System>::online_cores()
            }
            #[unsafe(no_mangle)]
            fn hearth_reschedule(core: usize) {
                <$system as $crate::system::System>::reschedule(core)
            }
            #[unsafe(no_mangle)]
            fn hearth_quiescence() -> &'static $crate::system::QuiescenceCounters {
                <$system as $crate::system::System>::quiescence()
            }
            #[unsafe(no_mangle)]
            fn hearth_fill_random(bytes: &mut [u8]) {
                <$system as $crate::system::System>::fill_random(bytes)
            }
            #[unsafe(no_mangle)]
            fn hearth_log(message: ::core::fmt::Arguments<'_>) {
                <$system as $crate::system::System>::log(message)
            }
            #[unsafe(no_mangle)]
            fn hearth_keep_alert(
                kind: $crate::system::AlertKind,
                message: ::core::fmt::Arguments<'_>,
            ) {
                <$system as $crate::system::System>::keep_alert(kind, message)
            }
        };
    };
}
