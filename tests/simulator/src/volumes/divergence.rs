//! An operator who forces an older copy, and the rule that no resync destroys what the guest had flushed until then.

use cluster_proto::state::types::{Operation, Phase};

use super::world::{GUEST, World};
use crate::violation::{Violation, violation};

impl World {
    /// Stops the guest in order to force a copy. Returns false if the operator is busy.
    pub(super) fn request_force(&mut self, at: usize) -> bool {
        let is_possible = self.operator.is_idle();
        if is_possible {
            self.operator.force = Some(at);
            self.submit(Operation::Restart { guest: GUEST });
        }
        is_possible
    }

    /// Once the guest has stopped, forces the copy if that is complete.
    pub(super) fn poll_force(&mut self, at: usize) -> Result<(), Violation> {
        let phase = self.newest().guest(GUEST).expect("known").phase;
        let board = &mut self.boards[at];
        if !board.is_up || !matches!(phase, Phase::Leaving | Phase::Unowned) {
            self.operator.force = None;
            return Ok(());
        }
        if phase != Phase::Unowned || !board.wake_group().release() || !board.group().has_ended() {
            return Ok(());
        }
        self.operator.force = None;
        // An ended group has to be replaced. The disk is flushed, so that the guest starts with what it holds now.
        let disk = board.take_disk();
        board.insert_disk(disk);
        board
            .disk()
            .run_job(|_, _| Ok(()))
            .expect("it does nothing");
        let (id, contents) = (board.id, board.disk().contents());
        if board.metadata().name == 0 {
            return Ok(());
        }
        self.submit(Operation::Force {
            guest: GUEST,
            board: id,
        });
        if self.guest.clone().start(&contents, true).is_err() {
            self.stats.see("forced_older_copy");
            self.operator.abandoned.push(self.guest.clone());
        }
        let snapshots = self.check_snapshots_of(at)?;
        self.operator.continue_with(&snapshots);
        self.operator.may_have_diverged = true;
        self.guest.roll_back(&contents);
        Ok(())
    }

    /// Checks that some snapshot has all that the guest had flushed before each force, when all copies are in sync.
    pub(super) fn check_abandoned_writes(&mut self) -> Result<(), Violation> {
        for guest in self.operator.abandoned.clone() {
            let mut snapshots = Vec::new();
            for at in 0..self.boards.len() {
                snapshots.extend(self.check_snapshots_of(at)?.into_values());
            }
            if !snapshots
                .iter()
                .any(|it| guest.clone().start(it, true).is_ok())
            {
                let detail = format!("no snapshot has the writes up to {}", guest.durable);
                return violation("a diverged copy is kept", detail);
            }
        }
        Ok(())
    }
}
