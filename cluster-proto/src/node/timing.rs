//! How patient the cluster is: agreed, so that a lease is never longer than what voters promise.
//!
//! It follows the boards' packages once every voter has the same one. Then each promises by its own package for as
//! long, since it booted, and the leases may grow. They shrink first, and the promises when every board that is in has
//! said that it has the shorter lease.

use super::{Node, Sink};
use crate::ids::Span;
use crate::lease::promise_span;
use crate::limits::QUORUM_TIMEOUT;
use crate::state::types::Command;
use crate::wire::auth::Authenticator;

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Node<A, B, G, D, L>
{
    /// How long a leader goes on that no majority echoes.
    pub(super) fn quorum_timeout(&self) -> Span {
        self.timing.scaled(QUORUM_TIMEOUT)
    }

    /// Takes up what the cluster state says; before it says anything, what the package says.
    pub(super) fn adopt_timing(&mut self) {
        let settings = &self.cluster_state.settings;
        let is_agreed = self.cluster_state.index.0 > 0;
        let timing = if is_agreed {
            settings.timing()
        } else {
            self.configured_timing
        };
        let mut promise_ms = settings
            .promise_ms
            .max(self.configured_timing.milliseconds());
        // Others may have agreed to what stands in the log, and take leases by it.
        let mut index = self.log.last();
        while index > self.cluster_state.index {
            let command = self.log.get(index).map(|entry| &entry.command);
            if let Some(Command::Pace { promise_ms: ms, .. }) = command {
                promise_ms = promise_ms.max(*ms);
            }
            index = index.previous();
        }
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::PaceUnpromised) {
            promise_ms = self.configured_timing.milliseconds();
        }
        let promised = Span::millis(promise_ms.into());
        #[cfg(feature = "mutations")]
        let drift_ppm = if self.mutated(super::Mutation::LeaseWithoutDrift) {
            0
        } else {
            self.drift_ppm
        };
        #[cfg(not(feature = "mutations"))]
        let drift_ppm = self.drift_ppm;
        let before = core::mem::replace(&mut self.promise_span, promise_span(promised, drift_ppm));
        if self.promise_span > before {
            // Others may have promised for as long before this board knew.
            self.hold_fences();
        }
        if timing != self.timing {
            self.timing = timing;
            self.lease.shorten(self.now.after(timing.lease()));
            for peer in &mut self.peers {
                peer.detector.set_timing(timing);
            }
        }
    }

    /// As leader, has the cluster be as patient as the packages say, once all voters have the same.
    pub(super) fn propose_timing(&mut self, out: &mut dyn Sink) {
        let settings = &self.cluster_state.settings;
        let (lease_ms, promise_ms) = (settings.lease_ms, settings.promise_ms);
        let wanted = self.configured_timing.milliseconds();
        let (is_time, promise_ms) = if wanted == lease_ms {
            let is_longer = promise_ms != lease_ms;
            (is_longer && self.all_have_applied(), lease_ms)
        } else {
            (self.voters_share_package(), promise_ms.max(wanted))
        };
        if is_time && self.log.last() == self.cluster_state.index {
            let lease_ms = wanted;
            let command = Command::Pace {
                lease_ms,
                promise_ms,
            };
            self.propose(command, out);
        }
    }

    /// Whether every voter is heard and has this board's package.
    fn voters_share_package(&self) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(super::Mutation::PaceUnpromised) {
            return true;
        }
        self.config.iter().all(|(_, board, storage_id)| {
            let is_alike = self.live_status(board).is_some_and(|it| {
                (it.memory, it.manifest) == (storage_id, self.manifest) && it.era == self.era
            });
            board == self.board || is_alike
        })
    }

    /// Whether every board that is in has said that it has all that this one has applied.
    fn all_have_applied(&self) -> bool {
        self.cluster_state.boards().all(|(board, entry)| {
            let status = self.peers.get(board.at()).and_then(|it| it.status.as_ref());
            let has = status.is_some_and(|it| {
                it.era == self.era
                    && it.tenure == entry.tenure
                    && it.commit >= self.cluster_state.index
            });
            entry.tenure.0 == 0 || board == self.board || has
        })
    }
}
