//! The blink patterns by which a board without a console shows its state.

use core::sync::atomic::{AtomicU16, Ordering};

use cluster_proto::ids::Micros;

/// The length of one step. A pattern has a bit for each of its 16 steps, the first step lowest.
const STEP_US: u64 = 125_000;
/// The LED flickers while the NIC has no carrier.
const NO_CARRIER: u16 = 0b0101_0101_0101_0101;

/// The board's role in its cluster. The value is its pattern.
#[repr(u16)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterRole {
    /// The board is standalone or has no lease: one flash.
    Outside = 0b1,
    /// It has a lease: two flashes.
    Member = 0b101,
    /// It has a lease and is the leader: three flashes.
    Leader = 0b1_0101,
}

/// What the LED does now.
pub struct Phase {
    /// Whether it is on.
    pub is_on: bool,
    /// When that changes.
    pub until: Micros,
}

/// The pattern that is being shown.
pub struct StatusLed(AtomicU16);

impl Default for StatusLed {
    fn default() -> Self {
        Self::new()
    }
}

impl StatusLed {
    /// Starts with [`ClusterRole::Outside`].
    pub const fn new() -> Self {
        Self(AtomicU16::new(ClusterRole::Outside as u16))
    }

    /// Shows another role.
    pub fn set_role(&self, role: ClusterRole) {
        self.0.store(role as u16, Ordering::Relaxed);
    }

    /// The role that is being shown.
    pub fn role(&self) -> ClusterRole {
        let pattern = self.0.load(Ordering::Relaxed);
        let mut roles = [ClusterRole::Member, ClusterRole::Leader].into_iter();
        let role = roles.find(|it| *it as u16 == pattern);
        role.unwrap_or(ClusterRole::Outside)
    }

    /// The phase at `now`.
    pub fn phase(&self, now: Micros, has_carrier: bool) -> Phase {
        let pattern = if has_carrier {
            self.0.load(Ordering::Relaxed)
        } else {
            NO_CARRIER
        };
        let step = now.0 / STEP_US;
        let upcoming = pattern.rotate_right((step % u64::from(u16::BITS)) as u32);
        let is_on = upcoming & 1 != 0;
        let steps = if is_on {
            upcoming.trailing_ones()
        } else {
            upcoming.trailing_zeros()
        };
        Phase {
            is_on,
            until: Micros((step + u64::from(steps)) * STEP_US),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flashes_per_period(role: ClusterRole, has_carrier: bool) -> u32 {
        let (led, mut now, mut flashes) = (StatusLed::new(), Micros(0), 0);
        led.set_role(role);
        while now.0 < 16 * STEP_US {
            let phase = led.phase(now, has_carrier);
            flashes += u32::from(phase.is_on);
            now = phase.until;
        }
        flashes
    }

    #[test]
    fn the_flashes_count_the_role_unless_the_cable_is_out() {
        let roles = [
            ClusterRole::Outside,
            ClusterRole::Member,
            ClusterRole::Leader,
        ];
        assert_eq!(roles.map(|role| flashes_per_period(role, true)), [1, 2, 3]);
        assert_eq!(roles.map(|role| flashes_per_period(role, false)), [8; 3]);
    }
}
