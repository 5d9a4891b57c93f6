//! Shuts the whole cluster down (`docs/internals/shutdown.md`).
//!
//! One record drives it, so it needs no tool after the first command. While the record exists no guest is placed. It
//! never changes a guest's desired state, so removing it is all that it takes to start the guests again.

use super::ClusterState;
use super::events::EventKind;
use super::machine_options::PowerOffAction;
use super::records::{Denied, NO_NUMBER, Phase, Reason, Wanted};
use super::shutdown::{Shutdown, ShutdownMode};
use crate::ids::{BoardId, GuestId, Incarnation, Index};
use crate::limits::{SHUTDOWN_TIMEOUT_MAX_S, WAKE_AFTER_MAX_S};
use crate::wire::codec::{choice, record};

choice! {
    /// How far a cluster's shutdown has come.
    ShutdownStage {
        /// Guests are shutting down.
        Guests = 0,
        /// No guest has an owner, and the boards halt.
        Boards = 1,
    }
}

record! {
    /// A shutdown of the whole cluster.
    #[derive(Copy)]
    ClusterShutdown {
        /// The log index at which it began.
        id: Index,
        /// How far it has come.
        stage: ShutdownStage,
        /// How long each guest may take before its plug is pulled, in seconds.
        force_after_s: u16,
        /// If set, boards idle for this many seconds and then reboot, instead of turning off.
        wake_after_s: Option<u32>,
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True from the command to shut the cluster down until that is cancelled, or a board has booted again.
    #[must_use]
    pub fn is_shutting_down(&self) -> bool {
        self.cluster_shutdown.is_some()
    }

    /// The stage of the cluster's shutdown, if there is one.
    #[must_use]
    pub fn shutdown_stage(&self) -> Option<ShutdownStage> {
        self.cluster_shutdown.map(|it| it.stage)
    }

    /// True if that boot of `board` has to halt. A later boot never has: its join ends the shutdown.
    #[must_use]
    pub fn must_halt(&self, board: BoardId, incarnation: Incarnation) -> bool {
        self.shutdown_stage() == Some(ShutdownStage::Boards)
            && self
                .board(board)
                .is_some_and(|it| it.incarnation == incarnation)
    }

    /// Begins a shutdown, or gives the one in flight new times.
    ///
    /// # Errors
    /// `Invalid` for a time out of range, `ShuttingDown` once the boards halt.
    pub(super) fn shut_down_cluster(
        &mut self,
        force_after_s: u16,
        wake_after_s: Option<u32>,
    ) -> Result<u16, Denied> {
        if force_after_s > SHUTDOWN_TIMEOUT_MAX_S
            || wake_after_s.is_some_and(|it| !(1..=WAKE_AFTER_MAX_S).contains(&it))
        {
            return Err(Denied::Invalid);
        }
        if self.shutdown_stage() == Some(ShutdownStage::Boards) {
            return Err(Denied::ShuttingDown);
        }
        self.cluster_shutdown = Some(ClusterShutdown {
            id: self.cluster_shutdown.map_or(self.index, |it| it.id),
            stage: ShutdownStage::Guests,
            force_after_s,
            wake_after_s,
        });
        self.record_operator_event(EventKind::ClusterStopping, None, None);
        Ok(NO_NUMBER)
    }

    /// Ends a shutdown, if there is one. It pulls no further plug, but a guest that an operator has asked to stay off
    /// is still asked to.
    ///
    /// # Errors
    /// `ShuttingDown` once the boards halt, since some may be off already.
    pub(super) fn cancel_cluster_shutdown(&mut self) -> Result<u16, Denied> {
        let Some(cluster) = self.cluster_shutdown else {
            return Ok(NO_NUMBER);
        };
        if cluster.stage == ShutdownStage::Boards {
            return Err(Denied::ShuttingDown);
        }
        self.cluster_shutdown = None;
        let shutdowns = self.guests_mut().flat_map(|it| &mut it.shutdown);
        for shutdown in shutdowns.filter(|it| it.id >= cluster.id) {
            shutdown.relent();
        }
        self.record_operator_event(EventKind::ClusterResumed, None, None);
        Ok(NO_NUMBER)
    }

    /// If the cluster is ending this guest, notes only what is to become of it afterwards, and returns true. A new
    /// shutdown would start the guest's time again, so repeated commands could hold the cluster up for ever.
    pub(super) fn amend_cluster_shutdown(&mut self, id: GuestId, then: PowerOffAction) -> bool {
        let is_shutting_down = self.is_shutting_down();
        let shutdown = self.shutdown_mut(id);
        let forced = shutdown.filter(|it| is_shutting_down && it.is_forced());
        forced.map(|it| it.then = then).is_some()
    }

    /// Ends a shutdown because `board` has booted again.
    pub(super) fn resume_cluster(&mut self, board: BoardId) {
        if self.cluster_shutdown.take().is_some() {
            self.record_event(EventKind::ClusterResumed, Reason::None, board, None);
        }
    }

    /// Asks the guests whose turn has come to shut down, and halts the boards after the last one. This runs after each
    /// log entry, so it also undoes whatever that entry has begun.
    #[cold]
    pub(super) fn advance_cluster_shutdown(&mut self) {
        let Some(cluster) = self
            .cluster_shutdown
            .filter(|it| it.stage == ShutdownStage::Guests)
        else {
            return;
        };
        let owned = self.owned_guests();
        let needed = self.all_dependencies(owned);
        for id in owned.iter() {
            if self.guest(id).is_some_and(|it| it.moving.is_some()) {
                self.abort_migration(id, Reason::Operator);
            }
            if !needed.has(id) {
                self.shut_down_for_cluster(id, cluster.force_after_s);
            }
        }
        if owned.is_empty() {
            self.cluster_shutdown = Some(ClusterShutdown {
                stage: ShutdownStage::Boards,
                ..cluster
            });
            self.record_operator_event(EventKind::ClusterHalting, None, None);
        }
    }

    /// Makes sure that a guest's copy ends within `timeout_s`.
    fn shut_down_for_cluster(&mut self, id: GuestId, timeout_s: u16) {
        let Some(guest) = self.guest(id).filter(|it| it.phase != Phase::Leaving) else {
            return;
        };
        if guest.wanted == Wanted::Stopped {
            // It is being restored from a file, and has not run yet.
            return self.retire(id, self.epoch(id), Reason::Operator);
        }
        if self
            .forced_shutdown(id)
            .is_some_and(|it| it.timeout_s <= timeout_s && it.reason == Reason::Operator)
        {
            return;
        }
        let owner = guest.owner;
        let shutdown = Shutdown {
            id: self.index,
            // A guest that an operator is shutting down must not come back.
            then: self
                .shutdown(id)
                .map_or(PowerOffAction::Restart, |it| it.then),
            mode: ShutdownMode::Force,
            timeout_s,
            reason: Reason::Operator,
        };
        self.update(id, |it| it.shutdown = Some(shutdown));
        self.record_event(EventKind::ShuttingDown, Reason::Operator, owner, Some(id));
    }
}
