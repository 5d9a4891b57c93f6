//! Waking the board's cores, and waiting for an RCU-style grace period.

use el2_hyp::lock::Yield;
use el2_hyp::published::Round;
use spin::relax::RelaxStrategy as _;

pub use crate::limits::MAX_CORES;
use crate::system::{self, QuiescenceCounters};

/// The core that takes device interrupts, keeps the board's timers and runs the cluster agent, beside its vCPUs.
pub const HOUSEKEEPING_CORE: usize = 0;

/// The number of cores that have come up.
#[inline]
pub fn online() -> usize {
    system::hearth_online_cores()
}

/// Makes a core, possibly this one, check for work.
#[inline]
pub fn reschedule(core: usize) {
    system::hearth_reschedule(core);
}

/// Makes every core check for work.
pub fn reschedule_all() {
    (0..online()).for_each(reschedule);
}

/// Starts a grace period, which ends when every core has passed a quiescent point. An idle core passes none, so call
/// [`reschedule_all`] afterwards.
pub fn begin_round() -> Round<MAX_CORES> {
    quiescence().begin_round(online())
}

/// Whether a grace period has ended.
pub fn is_round_over(round: &Round<MAX_CORES>) -> bool {
    round.is_over(quiescence())
}

#[inline]
pub(crate) fn quiescence() -> &'static QuiescenceCounters {
    system::hearth_quiescence()
}

/// Yields while waiting for another core. Unlike [`core::hint::spin_loop`], which is a barrier, this makes an emulator
/// that runs its cores in turn switch to the next one.
#[inline]
pub fn relax() {
    Yield::relax();
}
