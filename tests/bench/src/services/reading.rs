//! A board's count of instructions, without what its cluster costs.
//!
//! The board counts its cluster agent's instructions apart, so heartbeats are taken off exactly. Their interrupts and
//! other timers are taken off at the rate of an idle board.

use crate::measure::number;

/// Instructions in some time of a board.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Reading {
    pub instructions: f64,
    pub microseconds: f64,
}

impl Reading {
    /// EL2's instructions on the only core, from what the board prints for `Ctrl-] s`.
    ///
    /// # Panics
    /// If the board does not count.
    pub fn of_el2(status: &str) -> Self {
        Self::of_total(number(status, "core 0 has retired "), status)
    }

    /// The same for a count that includes EL2's.
    ///
    /// # Panics
    /// If the board does not count.
    pub fn of_total(instructions: f64, status: &str) -> Self {
        Self {
            instructions: instructions - number(status, "cluster: has taken "),
            microseconds: number(status, " instructions at EL2 by "),
        }
    }

    pub fn minus(self, other: Self) -> Self {
        Self {
            instructions: self.instructions - other.instructions,
            microseconds: self.microseconds - other.microseconds,
        }
    }

    /// Instructions a microsecond.
    pub fn rate(self) -> f64 {
        self.instructions / self.microseconds
    }

    /// Its instructions beyond those of an idle board with this [`rate`](Self::rate).
    pub fn beyond(self, idle_rate: f64) -> f64 {
        self.instructions - idle_rate * self.microseconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_and_the_idle_cost_are_taken_off() {
        let read = |agent: u32, all: u32, us: u32| {
            Reading::of_el2(&format!(
                "status: cluster: has taken {agent} instructions of core 0 by 1 us\n\
                 status: core 0 has retired {all} instructions at EL2 by {us} us\n"
            ))
        };
        let [start, rested, worked] = [
            read(10, 50, 100),
            read(110, 200, 200),
            read(410, 7_600, 400),
        ];
        assert_eq!(
            worked.minus(rested).beyond(rested.minus(start).rate()),
            7_000.0
        );
    }
}
