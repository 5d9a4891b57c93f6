//! How a move went, for the operator.

use core::fmt;

use el2_hyp::arch::timer::microseconds;
use el2_hyp::migration::sender::Report;

/// All of it, of a move that is over `now`.
pub fn summary(it: Report, now: u64) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        write!(
            f,
            "{} rounds, {} bytes, {} us in all, {} us still, of which {} us to stop and {} us for what was left",
            it.rounds,
            it.sent,
            microseconds(now - it.begun),
            microseconds(now - it.frozen_at),
            microseconds(it.still_at - it.frozen_at),
            microseconds(it.copied_at - it.still_at),
        )
    })
}
