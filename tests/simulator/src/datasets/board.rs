//! What a board does with its pool. This stands in for the kernel's `volumes::reconcile`, and for its guests.

use cluster_proto::agent::VolumeJobs;
use cluster_proto::ids::{Epoch, GuestId, VolumeId};
use cluster_proto::service::jobs::JobTask;
use cluster_proto::state::types::{
    AbsentVolumes, CopyRole, DiskSummary, Name, Operation, Replica, SetChange, Volume,
};

use super::{Dataset, Scenario, board_id};
use crate::machine::{GUESTS, effective};
use crate::violation::Violation;

/// A deliberate fault of all boards, which the oracle must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoardBug {
    /// They delete the datasets that their cluster state lacks.
    DeletesForeign,
    /// They create a missing volume that is not blank.
    CreatesMissing,
}

impl Scenario {
    /// Makes a board's pool match its own cluster state, and reports what it has found.
    pub(super) fn reconcile(&mut self, board: usize) -> Result<(), Violation> {
        let machine = &mut self.world.machines[board];
        machine.node.report_disk(DiskSummary {
            has_pool: true,
            ..DiskSummary::default()
        });
        let now = machine.clock.local(self.world.now);
        if !machine.node.lease().holds(now) {
            return Ok(());
        }
        let reports = [self.absence(board), self.confirmation(board)];
        for task in self.tasks(board) {
            self.run_task(board, task)?;
        }
        for report in reports.into_iter().flatten() {
            self.world.order(board, report)?;
        }
        Ok(())
    }

    fn own_dataset(&self, board: usize, volume: &Volume) -> Option<&Dataset> {
        let dataset = self.pools[board].get(&volume.name);
        dataset.filter(|it| volume.owns_dataset(it.id))
    }

    /// The role of a board's copy of a volume, if it has one.
    pub(super) fn role(&self, board: usize, name: &Name, id: VolumeId) -> Option<CopyRole> {
        let state = self.world.machines[board].node.cluster_state();
        let dataset = self.pools[board].get(name).filter(|it| it.id == id)?;
        Some(state.copy_role(board_id(board), name, dataset.id))
    }

    fn tasks(&self, board: usize) -> Vec<JobTask> {
        let state = self.world.machines[board].node.cluster_state();
        let pool = &self.pools[board];
        let mut tasks = Vec::new();
        for (name, dataset) in pool {
            let is_deleted = match self.role(board, name, dataset.id) {
                Some(CopyRole::Deleted { .. }) => true,
                Some(CopyRole::Foreign) => self.bug == Some(BoardBug::DeletesForeign),
                _ => false,
            };
            tasks.extend(is_deleted.then(|| JobTask::Remove {
                name: name.clone(),
                with_snapshots: true,
            }));
        }
        let board = board_id(board);
        let due = VolumeJobs { state, board };
        for volume in due.volumes() {
            tasks.extend(match self.own_dataset(board.at(), volume) {
                Some(dataset) => due.growth(volume, u64::from(dataset.mib) << 20),
                None if self.bug == Some(BoardBug::CreatesMissing) => due.creation(&Volume {
                    is_blank: true,
                    ..volume.clone()
                }),
                None => due.creation(volume),
            });
        }
        tasks
    }

    fn run_task(&mut self, board: usize, task: JobTask) -> Result<(), Violation> {
        let pool = &mut self.pools[board];
        match task {
            // A pool refuses a name that is taken.
            JobTask::Create { name, .. } if pool.contains_key(&name) => {}
            JobTask::Create {
                name,
                volume_id: id,
                mib,
                ..
            } => {
                self.oracle.check_creation(&self.world, board, id)?;
                pool.insert(name, Dataset { id, mib });
                self.world.stats.see("dataset_created");
            }
            JobTask::Grow { name, mib } => {
                pool.entry(name).and_modify(|it| it.mib = mib);
                self.world.stats.see("dataset_grown");
            }
            JobTask::Remove { name, .. } => {
                let dataset = pool.remove(&name).expect("a dataset of this pool");
                self.oracle.check_deletion(&self.world, board, dataset.id)?;
                self.world.stats.see("dataset_deleted");
            }
            _ => unreachable!("a board starts no other job"),
        }
        Ok(())
    }

    fn absence(&self, board: usize) -> Option<Operation> {
        let state = self.world.machines[board].node.cluster_state();
        let board = board_id(board);
        let mut volumes = AbsentVolumes::new();
        for record in state.detached.iter().filter(|it| it.boards.has(board)) {
            match self.role(board.at(), &record.name, record.id) {
                Some(_) if record.is_kept() => {}
                Some(CopyRole::Deleted { .. }) => {}
                _ => _ = volumes.push(record.id),
            }
        }
        (!volumes.is_empty()).then_some(Operation::ConfirmAbsent { board, volumes })
    }

    fn confirmation(&self, board: usize) -> Option<Operation> {
        let state = self.world.machines[board].node.cluster_state();
        let board = board_id(board);
        let due = VolumeJobs { state, board };
        let guest = due.unconfirmed(&|it| self.own_dataset(board.at(), it).is_some())?;
        Some(Operation::ConfirmCreated {
            guest,
            expected: state.guest(guest)?.revision,
            board,
        })
    }

    /// Has each guest that may have effects on a board write to all its volumes. One that lacks a volume fails.
    pub(super) fn run_guests(&mut self, board: usize) -> Result<(), Violation> {
        for slot in 0..GUESTS {
            let machine = &self.world.machines[board];
            let Some(epoch) = effective(machine, slot, self.world.now) else {
                continue;
            };
            let guest = GuestId(slot as u16);
            let mut volumes = machine.node.cluster_state().volumes_of(guest);
            if volumes.any(|it| self.own_dataset(board, it).is_none()) {
                self.world.stats.see("volume_missing");
                self.world.crash_guest(slot)?;
            } else if !self.request_sole_membership(board, guest, epoch)? {
                let state = self.world.machines[board].node.cluster_state();
                for volume in state.volumes_of(guest) {
                    self.oracle.note_write(&self.world, board, volume.id);
                }
            }
        }
        Ok(())
    }

    /// Asks for an in-sync set of `board` alone. Returns false if the guest has that set, or needs none.
    fn request_sole_membership(
        &mut self,
        board: usize,
        guest: GuestId,
        epoch: Epoch,
    ) -> Result<bool, Violation> {
        let node = &self.world.machines[board].node;
        let state = node.cluster_state();
        let own = Replica {
            board: board_id(board),
            incarnation: node.incarnation(),
            name: 1,
        };
        let Some(set) = state.replicas(guest).filter(|it| it.in_sync != [own]) else {
            return Ok(false);
        };
        let change = SetChange {
            from: set.generation,
            to: set.generation + 1,
            in_sync: [own].into_iter().collect(),
            sizes: state.replicated(guest).map(|_| 1).collect(),
        };
        (self.world).request_in_sync_set(board, (guest, epoch), change)?;
        Ok(true)
    }
}
