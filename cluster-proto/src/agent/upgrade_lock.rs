//! Which tool upgrades the cluster's boards, so that no other begins meanwhile.
//!
//! Each board remembers it for itself, and not beyond its life: a tool claims all of them, and again before the time
//! runs out that it named.

use crate::ids::{Micros, Span};

/// Who upgrades boards, and until when that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UpgradeLock {
    tool: u64,
    until: Micros,
}

impl UpgradeLock {
    /// Nobody does.
    pub(super) const NONE: Self = Self {
        tool: 0,
        until: Micros(0),
    };

    /// `tool` claims it for so many seconds, unless another has it; 0 seconds give it up. Who has it now, 0 for nobody.
    /// A tool 0 only asks.
    pub(super) fn acquire(&mut self, now: Micros, tool: u64, seconds: u8) -> u64 {
        if now >= self.until {
            *self = Self::NONE;
        }
        if tool != 0 && [0, tool].contains(&self.tool) {
            *self = match seconds {
                0 => Self::NONE,
                _ => Self {
                    tool,
                    until: now.after(Span::millis(u64::from(seconds) * 1_000)),
                },
            };
        }
        self.tool
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tool_has_it_until_it_is_silent_or_done() {
        let mut claim = UpgradeLock::NONE;
        let at = |seconds: u64| Micros(seconds * 1_000_000);
        assert_eq!(claim.acquire(at(1), 0, 30), 0);
        assert_eq!(claim.acquire(at(1), 7, 10), 7);
        assert_eq!(claim.acquire(at(2), 8, 10), 7);
        assert_eq!(claim.acquire(at(2), 8, 0), 7);
        assert_eq!(claim.acquire(at(9), 7, 10), 7);
        assert_eq!(
            (claim.acquire(at(18), 8, 10), claim.acquire(at(19), 8, 10)),
            (7, 8)
        );
        assert_eq!(
            (claim.acquire(at(20), 8, 0), claim.acquire(at(20), 0, 0)),
            (0, 0)
        );
    }
}
