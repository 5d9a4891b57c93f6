//! The controller that keeps a container's clock with its board's. It is here so that a benchmark can simulate it.

/// The most that one message slews the clock, which bounds the harm of a late one. Linux needs 128 s for that.
const MAX_SLEW_US: i64 = 64_000;

/// How far to slew a clock that is `lag_us` behind, or ahead if that is negative.
#[must_use]
pub fn correction_us(lag_us: i64) -> i64 {
    lag_us.clamp(-MAX_SLEW_US, MAX_SLEW_US)
}
