//! A year of a container's clock, simulated on the init's controller alone.

use hearth_init_protocol::clock::correction_us;

/// How far the board's counter is off, which is twice a crystal's tolerance.
const DRIFT_PPM: i64 = 200;
/// The time between two of the board's messages.
const INTERVAL_S: i64 = 64;
/// The rate at which Linux slews, in microseconds a second.
const SLEW_PPM: i64 = 500;
const MESSAGES_A_YEAR: i64 = 365 * 86_400 / INTERVAL_S;

/// The largest error of a clock that starts right, with a fast counter and with a slow one.
pub fn largest_error_ms() -> f64 {
    let errors = [DRIFT_PPM, -DRIFT_PPM].map(|it| largest_error_us(it, 0, 0));
    (errors[0].max(errors[1]) as f64 / 1_000.0).ceil()
}

/// The largest error after the first `ignored_s`, of a clock that gains `drift_ppm`.
fn largest_error_us(drift_ppm: i64, mut ahead_us: i64, ignored_s: i64) -> i64 {
    let (mut largest_us, mut unslewed_us) = (0, 0);
    for number in 0..MESSAGES_A_YEAR {
        // Some messages are lost, and some have waited while the guest was paused.
        let delay_us = if number % 97 == 0 { 4_000_000 } else { 2_000 };
        if number % 7 != 0 {
            unslewed_us = correction_us(-ahead_us - delay_us);
        }
        let slewed_us = unslewed_us.clamp(-SLEW_PPM * INTERVAL_S, SLEW_PPM * INTERVAL_S);
        unslewed_us -= slewed_us;
        ahead_us += drift_ppm * INTERVAL_S + slewed_us;
        if number * INTERVAL_S >= ignored_s {
            largest_us = largest_us.max(ahead_us.abs());
        }
    }
    largest_us
}

#[test]
fn a_drifting_clock_is_within_a_fifth_of_a_second_after_an_hour_and_stays_there() {
    for (drift_ppm, ahead_us) in [(DRIFT_PPM, 900_000), (-DRIFT_PPM, -900_000)] {
        let error_us = largest_error_us(drift_ppm, ahead_us, 3_600);
        assert!(error_us < 200_000, "{error_us} us at {drift_ppm} ppm");
    }
}
