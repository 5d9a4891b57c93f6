//! A board's part in a shutdown of the whole cluster: when it halts, and when the leader lets a board join.

use super::Node;
use crate::ids::{Micros, Span};
use crate::limits::HALT_DELAY;
use crate::state::types::ShutdownStage;
use crate::wire::auth::Authenticator;

/// The cluster's command to this board: flush the disk, and stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Halt {
    /// Since when it has been due.
    pub since: Micros,
    /// If set, the board idles for this long and then reboots. Otherwise it turns itself off.
    pub wake_after: Option<Span>,
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// Whether the driver has to halt this board. Until it does, it keeps driving the node.
    #[must_use]
    #[inline]
    pub fn halt(&self) -> Option<Halt> {
        let since = self.halt_at.filter(|it| *it <= self.now)?;
        let seconds = self.cluster_state.cluster_shutdown?.wake_after_s;
        Some(Halt {
            since,
            wake_after: seconds.map(|it| Span::millis(u64::from(it) * 1_000)),
        })
    }

    /// Starts or stops the [`HALT_DELAY`]. This runs with each heartbeat.
    pub(super) fn poll_halt(&mut self) {
        self.halt_at = match self.cluster_state.must_halt(self.board, self.incarnation) {
            true => self.halt_at.or(Some(self.now.after(HALT_DELAY))),
            false => None,
        };
    }

    /// True if the power has failed before the guests had shut down. A board that joined now would halt as soon as the
    /// others are fenced. So it waits for that, and its join then ends the shutdown.
    pub(super) fn has_lost_shutdown(&self) -> bool {
        self.cluster_state.shutdown_stage() == Some(ShutdownStage::Guests)
            && self.present_boards().is_empty()
    }
}
