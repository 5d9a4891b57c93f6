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
            true => self
                .halt_at
                .or(Some(self.now.after(self.timing.scaled(HALT_DELAY)))),
            false => None,
        };
    }

    /// True while a shutdown keeps boards from joining.
    pub(super) fn defers_joins(&self) -> bool {
        match self.cluster_state.shutdown_stage() {
            None => false,
            // The power has failed before the guests had shut down. A board that joined now would halt as soon as the
            // others are fenced. So it waits for that, and its join then ends the shutdown.
            Some(ShutdownStage::Guests) => self.present_boards().is_empty(),
            // A board that has rebooted by accident must not start the guests again just before the UPS cuts the power.
            // If the leader has rebooted too, or a second board has, the power has returned.
            Some(ShutdownStage::Boards) => {
                let is_leader_halting = self.cluster_state.must_halt(self.board, self.incarnation);
                let hosts = self.cluster_state.boards().filter(|it| !it.1.witness);
                let (mut is_host, mut rebooted) = (false, 0);
                for (id, board) in hosts {
                    if id == self.board {
                        is_host = true;
                    } else if self.live_status(id).is_some() {
                        rebooted +=
                            usize::from(self.peers[id.at()].incarnation != board.incarnation);
                    }
                }
                is_host && is_leader_halting && rebooted < 2
            }
        }
    }
}
