//! What the counter's ticks are in microseconds, and to a guest. (The counter itself is the machine's: see
//! `arch::timer`.)

const MICROSECONDS: u32 = 1_000_000;

/// So many ticks of a counter of `hertz` in microseconds, rounded down. What 64 bits do not hold is as much as they do.
pub const fn microseconds(ticks: u64, hertz: u32) -> u64 {
    convert(ticks, hertz, MICROSECONDS)
}

/// So many microseconds in ticks of a counter of `hertz`, rounded down. What 64 bits do not hold is as much as they do.
pub const fn ticks(microseconds: u64, hertz: u32) -> u64 {
    convert(microseconds, MICROSECONDS, hertz)
}

/// A `count` of which `from` are a second, where `to` are one.
const fn convert(count: u64, from: u32, to: u32) -> u64 {
    let (from, to) = (from as u64, to as u64);
    // Two factors of 32 bits have a product of 64.
    let part = count % from * to / from;
    (count / from).saturating_mul(to).saturating_add(part)
}

/// One reading of the counter, as the board has it and as a guest does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    physical: u64,
    virt: u64,
}

impl Reading {
    /// A reading of `physical` for a guest whose counter is `offset` behind, modulo 2^64 as CNTVOFF_EL2 has it: a guest
    /// that came from another board may be older than this board's counter, which then is behind the guest's.
    pub const fn new(physical: u64, offset: u64) -> Self {
        let virt = physical.wrapping_sub(offset);
        Self { physical, virt }
    }

    /// The guest's count.
    pub const fn virtual_count(self) -> u64 {
        self.virt
    }

    /// When the guest's counter will be at `due`, by the board's; now, if it is past that.
    pub const fn physical(self, due: u64) -> u64 {
        self.physical.saturating_add(due.saturating_sub(self.virt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_guest_that_is_older_than_its_board_keeps_its_deadlines() {
        let (uptime, age) = (1_000, 50_000);
        let now = Reading::new(uptime, uptime.wrapping_sub(age));
        assert_eq!(now.virtual_count(), age);
        assert_eq!(now.physical(age + 300), uptime + 300);
        assert_eq!(now.physical(age - 300), uptime, "it is past");
        assert_eq!(now.physical(u64::MAX), u64::MAX - (age - uptime));
    }

    #[test]
    fn a_deadline_beyond_the_end_of_the_counter_is_never() {
        let now = Reading::new(50_000, 49_000);
        assert_eq!(now.physical(1_300), 50_300);
        assert_eq!(now.physical(u64::MAX), u64::MAX);
    }

    #[test]
    fn a_board_that_has_been_up_for_long_still_tells_the_time() {
        const YEAR: u64 = 365 * 24 * 3600;
        for hertz in [1_000_000, 19_200_000, 54_000_000, 62_500_000, 1_000_000_000] {
            let up = 100 * YEAR * u64::from(hertz);
            assert_eq!(microseconds(up, hertz), 100 * YEAR * 1_000_000);
            assert_eq!(ticks(100 * YEAR * 1_000_000, hertz), up);
        }
    }

    proptest! {
        #[test]
        fn no_time_is_too_long(count: u64, hertz in 1..=u32::MAX) {
            let exact = |from: u32, to: u32| {
                let exact = u128::from(count) * u128::from(to) / u128::from(from);
                u64::try_from(exact).unwrap_or(u64::MAX)
            };
            prop_assert_eq!(microseconds(count, hertz), exact(hertz, MICROSECONDS));
            prop_assert_eq!(ticks(count, hertz), exact(MICROSECONDS, hertz));
        }
    }
}
