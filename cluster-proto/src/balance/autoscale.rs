//! Which cap a guest has that is to have as much of its board as it needs, within the limits that its owner gave.

use crate::ids::{Micros, Span};
use crate::service::load::GuestLoad;
use crate::state::types::CapLimits;

/// A guest that uses more than this part of its cap is held back by it, percent.
const THROTTLED_PERCENT: u32 = 90;
/// A guest has been quiet if it never used more than this part of its cap, percent.
const IDLE_PERCENT: u32 = 50;
/// For so long a guest has to be quiet before its cap is lowered.
pub const QUIET_FOR: Span = Span::millis(5 * 60_000);
/// What a guest has beyond what it needs, percent of that.
const HEADROOM_PERCENT: u32 = 150;

/// What a leader remembers of a guest's need.
#[derive(Clone, Copy, Debug)]
pub struct CapScaler {
    /// The cap under which it was looked at.
    cap: u16,
    /// Since when it has been quiet.
    since: Option<Micros>,
    /// The most that it wanted in that time, thousandths of a core.
    peak: u32,
}

impl CapScaler {
    /// That of a guest of which nothing is known.
    pub const NONE: Self = Self {
        cap: 0,
        since: None,
        peak: 0,
    };

    /// Its board has said what the guest did lately under that cap. Which one it should have, if that is another: a
    /// higher one at once, a lower one when it was quiet for so long ([`QUIET_FOR`]). That is said again until it has
    /// it.
    pub fn observe(
        &mut self,
        now: Micros,
        cap: u16,
        (limits, quiet_for): (CapLimits, Span),
        load: &GuestLoad,
    ) -> Option<u16> {
        if self.cap != cap {
            *self = Self { cap, ..Self::NONE };
        }
        let (used, wants) = (
            u32::from(load.used),
            u32::from(load.used) + u32::from(load.waited),
        );
        // Thousandths of a core that are so many percent of the cap.
        let of_cap = |percent: u32| u32::from(cap) * percent / 10;
        let next = if used > of_cap(THROTTLED_PERCENT) {
            self.since = None;
            with_headroom(u32::from(cap) * 10)
        } else if wants > of_cap(IDLE_PERCENT) {
            self.since = None;
            cap
        } else {
            let since = *self.since.get_or_insert_with(|| {
                self.peak = 0;
                now
            });
            self.peak = self.peak.max(wants);
            if now.since(since) < quiet_for {
                cap
            } else {
                with_headroom(self.peak).min(cap)
            }
        };
        let next = next.clamp(limits.least, limits.most.max(limits.least));
        (next != cap).then_some(next)
    }
}

/// The cap, in percent, of a guest that needs so many thousandths of a core.
fn with_headroom(need: u32) -> u16 {
    u16::try_from(need.saturating_mul(HEADROOM_PERCENT).div_ceil(1_000)).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::GuestId;

    const LIMITS: CapLimits = CapLimits {
        least: 50,
        most: 200,
    };

    /// What becomes of the cap of a guest that wants so much every five seconds, thousandths of a core.
    fn caps(mut cap: u16, wants: impl IntoIterator<Item = u32>) -> Vec<u16> {
        let mut need = CapScaler::NONE;
        let mut caps = Vec::new();
        for (at, wants) in wants.into_iter().enumerate() {
            let load = GuestLoad {
                guest: GuestId(0),
                used: wants.min(u32::from(cap) * 10) as u16,
                waited: 0,
            };
            let now = Micros(at as u64 * 5_000_000);
            if let Some(next) = need.observe(now, cap, (LIMITS, QUIET_FOR), &load) {
                caps.push(next);
                cap = next;
            }
        }
        caps
    }

    #[test]
    fn a_guest_has_what_it_needs_within_seconds_and_never_more_than_it_may() {
        assert_eq!(caps(50, [1_200; 10]), [75, 113, 170]);
        assert_eq!(caps(50, [9_000; 10]), [75, 113, 170, 200]);
    }

    #[test]
    fn it_is_lowered_after_five_quiet_minutes_and_no_further_than_it_may() {
        assert_eq!(caps(200, [600; 60]), []);
        assert_eq!(caps(200, [600; 62]), [90]);
        assert_eq!(caps(200, [10; 62]), [50]);
        // One busy moment, and the five minutes begin anew.
        let busy = |at| if at == 40 { 1_500 } else { 600 };
        assert_eq!(caps(200, (0..100).map(busy)), []);
    }

    #[test]
    fn a_cap_outside_of_new_limits_moves_into_them() {
        assert_eq!(caps(300, [2_000]), [200]);
        assert_eq!(caps(10, [10]), [50]);
    }

    #[test]
    fn a_steady_need_ends_at_a_steady_cap() {
        for wants in (100..2_000).step_by(37) {
            let caps = caps(100, [wants; 500]);
            assert!(caps.len() <= 4, "{wants}: {caps:?}");
        }
    }
}
