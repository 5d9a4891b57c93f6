//! The board's clock as the cluster's protocol counts it: microseconds since the counter was zero.

use cluster_proto::ids::Micros;
use el2_hyp::arch::timer::{self, microseconds};

/// Now.
pub fn now() -> Micros {
    Micros(microseconds(timer::now()))
}

/// The counter at the first tick at which the clock shows `at`, or later.
pub fn ticks_at(at: Micros) -> u64 {
    let frequency = u128::from(timer::frequency());
    let ticks = (u128::from(at.0) * frequency).div_ceil(1_000_000);
    u64::try_from(ticks).unwrap_or(u64::MAX)
}
