//! The leader tells a guest's reboot from a reset loop (docs/internals/health.md, "Reboots").

use super::Node;
use crate::ids::{Epoch, GuestId, Micros};
use crate::limits::{QUICK_REBOOTS, STEADY};
use crate::state::types::{Command, Observation, Phase, Reason};
use crate::wire::auth::Authenticator;

const MICROS_PER_SECOND: u64 = 1_000_000;

/// A guest's resets in consecutive epochs, each within [`STEADY`] of the one before. A node has one for every guest, so
/// the fields are narrow.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct ResetStreak {
    /// When the last one was reported, in seconds.
    at_s: u32,
    /// The low bits of its epoch.
    epoch: u16,
    length: u8,
}

impl ResetStreak {
    pub const NONE: Self = Self {
        at_s: 0,
        epoch: 0,
        length: 0,
    };

    /// Counts the reset that has ended `epoch` once, however often it is reported.
    fn count(&mut self, epoch: Epoch, failures: u8, now: Micros) {
        let (epoch, at_s) = (epoch.0 as u16, (now.0 / MICROS_PER_SECOND) as u32);
        let is_recent = u64::from(at_s.wrapping_sub(self.at_s)) < STEADY.0 / MICROS_PER_SECOND;
        // A loop counts failures, so if there are none, an operator has given the guest a fresh start.
        let is_forgiven = self.is_loop() && failures == 0;
        let length = match epoch.wrapping_sub(self.epoch) {
            0 if is_recent => return,
            1 if is_recent && !is_forgiven => self.length.saturating_add(1),
            _ => 1,
        };
        *self = Self {
            at_s,
            epoch,
            length,
        };
    }

    fn is_loop(self) -> bool {
        self.length > QUICK_REBOOTS
    }
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// The next log command for an owner's report that its guest has reset. The owner repeats the report until the
    /// guest has no owner, and the end of a guest that was retired first is no failure.
    pub(super) fn command_for_reset(&mut self, guest: GuestId, epoch: Epoch) -> Command {
        if let Some(known) = self.cluster_state.guest(guest)
            && known.phase != Phase::Leaving
        {
            let streak = &mut self.resets[guest.at()];
            streak.count(epoch, known.failures, self.now);
            if !streak.is_loop() {
                return Command::Retire {
                    guest,
                    epoch,
                    reason: Reason::RESET_IN_LOG,
                };
            }
        }
        let seen = Observation::Gone {
            reason: Reason::Crashed,
        };
        Command::Observe { guest, epoch, seen }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEXT: u64 = QUICK_REBOOTS as u64 + 2;

    fn looping() -> ResetStreak {
        let mut streak = ResetStreak::NONE;
        for epoch in 1..NEXT {
            assert!(!streak.is_loop());
            (0..3).for_each(|_| streak.count(Epoch(epoch), 0, Micros(0)));
        }
        assert!(streak.is_loop());
        streak
    }

    #[test]
    fn a_loop_lasts_until_a_steady_run_or_another_kind_of_start() {
        for (epoch, failures, at, is_loop) in [
            (NEXT, 1, STEADY.0 - 1, true),
            (NEXT, 1, STEADY.0, false),
            (NEXT, 0, 0, false),
            (NEXT + 1, 1, 0, false),
        ] {
            let mut streak = looping();
            streak.count(Epoch(epoch), failures, Micros(at));
            assert_eq!(streak.is_loop(), is_loop, "{epoch} {failures} {at}");
        }
    }
}
