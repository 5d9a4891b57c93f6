//! An operator who takes and deletes snapshots, grows volumes and rolls them back, and what must hold for those.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use cluster_proto::replication::pool::SnapshotInfo;
use cluster_proto::replication::queue::SectorRange;
use cluster_proto::replication::volume_change::VolumeChange;
use cluster_proto::service::jobs::{NewSnapshot, ReplicaRank};
use cluster_proto::state::types::{Operation, Phase};
use kernel::replication::Store as _;
use kernel::volumes::{RollbackTarget, take_snapshot};

use super::disk::Contents;
use super::fixture::NAMES;
use super::guest::Guest;
use super::world::{GUEST, World};
use crate::violation::{Violation, violation};

/// A change that the operator waits for.
struct Request {
    id: u64,
    /// The board that it was sent to.
    at: usize,
    change: VolumeChange,
    /// A snapshot must hold what these reads of the guest's whole volumes could return.
    reads: Vec<u32>,
}

/// What the operator has asked for, and has been told.
#[derive(Default)]
pub struct Operator {
    request: Option<Request>,
    last_id: u64,
    has_grown: bool,
    /// What each snapshot held when it was first seen on any board.
    seen: BTreeMap<u64, Contents>,
    /// The snapshots that must be on all copies in the end, and those that must be on none.
    taken: BTreeSet<u64>,
    deleted: BTreeSet<u64>,
    /// The snapshot to roll back to. The guest is not started meanwhile.
    pub rollback: Option<u64>,
    /// A copy has been rolled back, and so outranks the others without the cluster state.
    pub has_rolled_back: bool,
    /// The board whose copy is to be forced. The guest is not started meanwhile.
    pub force: Option<usize>,
    /// The guest as it was before each force that has cost it flushed writes.
    pub abandoned: Vec<Guest>,
    /// The guest has started on a copy that may lack writes which a flush had reached on another.
    pub may_have_diverged: bool,
}

impl Operator {
    /// Whether the operator waits for nothing.
    pub fn is_idle(&self) -> bool {
        self.request.is_none() && self.rollback.is_none() && self.force.is_none()
    }

    /// The guest continues from a copy that has these snapshots. Only those are passed on.
    pub fn continue_with(&mut self, snapshots: &BTreeMap<u64, Contents>) {
        self.taken.retain(|it| snapshots.contains_key(it));
        self.deleted.clear();
    }

    fn new_snapshot(&mut self) -> SnapshotInfo {
        self.last_id += 1;
        SnapshotInfo {
            id: self.last_id,
            time: self.last_id,
            name: format!("s{}", self.last_id)
                .as_str()
                .try_into()
                .expect("short"),
        }
    }
}

impl World {
    /// Sends a change to the guest's board. Returns false if the guest is not running, or the operator is busy.
    fn request(&mut self, change: VolumeChange) -> bool {
        let has_started = |at: &usize| {
            self.runs_on(*at) && self.boards[*at].instance.is_some_and(|it| it.has_started)
        };
        let Some(at) = self
            .owner()
            .filter(has_started)
            .filter(|_| self.operator.is_idle())
        else {
            return false;
        };
        let volumes =
            (0..NAMES.len() as u8).filter(|_| matches!(change, VolumeChange::Snapshot(_)));
        let read = |volume| {
            self.guest.read(SectorRange {
                volume,
                first: 0,
                sectors: self.guest.size(volume) as u32,
            })
        };
        let reads = volumes.map(read).collect();
        self.operator.request = Some(Request {
            id: self.dice.roll(),
            at,
            change,
            reads,
        });
        true
    }

    fn any_snapshot(&mut self) -> Option<u64> {
        let taken = &self.operator.taken;
        taken
            .iter()
            .nth(self.dice.pick(taken.len().max(1)))
            .copied()
    }

    pub(super) fn request_snapshot(&mut self) -> bool {
        let info = self.operator.new_snapshot();
        self.request(VolumeChange::Snapshot(info))
    }

    pub(super) fn request_deletion(&mut self) -> bool {
        self.any_snapshot().is_some_and(|id| {
            self.request(VolumeChange::DeleteSnapshot { id }) && self.operator.taken.remove(&id)
        })
    }

    pub(super) fn request_growth(&mut self, volume: u8, by: u64) -> bool {
        self.operator.has_grown = true;
        self.request(VolumeChange::Grow {
            volume,
            sectors: self.guest.size(volume) + by,
        })
    }

    pub(super) fn request_rollback(&mut self) -> bool {
        let Some(id) = self.any_snapshot().filter(|_| self.operator.is_idle()) else {
            return false;
        };
        self.operator.rollback = Some(id);
        self.submit(Operation::Restart { guest: GUEST });
        true
    }

    /// Follows up on what the operator waits for.
    pub(super) fn poll_operator(&mut self) -> Result<(), Violation> {
        if self.operator.has_grown {
            self.provision();
        }
        if let Some(id) = self.operator.rollback {
            self.poll_rollback(id)?;
        }
        if let Some(at) = self.operator.force {
            self.poll_force(at)?;
        }
        let Some(request) = self.operator.request.take() else {
            return Ok(());
        };
        let succeeded = self.runs_on(request.at)
            && match self.boards[request.at]
                .wake_group()
                .change(request.id, &request.change)
            {
                Poll::Ready(result) => result.is_ok(),
                Poll::Pending => {
                    self.operator.request = Some(request);
                    return Ok(());
                }
            };
        self.log(format!("{:?} has ended: {succeeded}", request.change));
        match request.change {
            _ if !succeeded => request
                .reads
                .iter()
                .try_for_each(|it| self.guest.complete(*it, false, &[]))?,
            VolumeChange::Snapshot(SnapshotInfo { id, .. }) => {
                self.stats.see("snapshot_taken");
                self.operator.taken.insert(id);
                if !self.check_snapshots_of(request.at)?.contains_key(&id) {
                    return violation(
                        "snapshots are kept",
                        format!("the owner lacks snapshot {id}"),
                    );
                }
                for (read, numbers) in request.reads.iter().zip(&self.operator.seen[&id].0) {
                    self.guest.complete(*read, true, numbers)?;
                }
            }
            VolumeChange::DeleteSnapshot { id } => {
                self.stats.see("snapshot_deleted");
                self.operator.deleted.insert(id);
            }
            VolumeChange::Grow { volume, sectors } => {
                self.stats.see("grown");
                self.guest.grow(volume, sectors);
            }
        }
        Ok(())
    }

    /// Once the guest has stopped, rolls one member back and declares it current, as the tool does.
    fn poll_rollback(&mut self, id: u64) -> Result<(), Violation> {
        let (state, mut boards) = (self.newest(), self.boards.iter());
        let set = state.replicas(GUEST).expect("it has some");
        let member = boards.position(|it| {
            it.is_up
                && set
                    .on(it.id)
                    .is_some_and(|its| its.name == it.metadata().name)
        });
        let (phase, can_serve) = (state.guest(GUEST).expect("known").phase, |at: &usize| {
            !self.boards[*at].group().is_full()
        });
        let Some(at) = member.filter(can_serve).filter(|at| {
            !self.boards[*at].has_failed() && matches!(phase, Phase::Leaving | Phase::Unowned)
        }) else {
            self.operator.rollback = None;
            return Ok(());
        };
        let board = &mut self.boards[at];
        if phase != Phase::Unowned || !board.wake_group().release() || !board.group().has_ended() {
            return Ok(());
        }
        self.operator.rollback = None;
        let Some(contents) = self.check_snapshots_of(at)?.remove(&id) else {
            return violation(
                "snapshots are kept",
                format!("member {at} lacks snapshot {id}"),
            );
        };
        self.operator.has_rolled_back = true;
        let rank = ReplicaRank {
            board: self.boards[at].id,
            generation: self
                .newest()
                .replicas(GUEST)
                .expect("it has some")
                .generation,
        };
        let (info, mut disk) = (self.operator.new_snapshot(), self.boards[at].take_disk());
        let kept = NewSnapshot {
            name: info.name.as_str().try_into().expect("short"),
            id: info.id,
            time: info.time,
        };
        let volumes = NAMES.map(|it| it.try_into().expect("short"));
        disk.run_job(|pool, _| {
            take_snapshot(pool, &volumes, &kept, Some(RollbackTarget { id, rank }))
        })
        .expect("a working pool can always roll back");
        self.boards[at].insert_disk(disk);
        self.submit(Operation::Force {
            guest: GUEST,
            board: self.boards[at].id,
        });
        // A board that has had a keeper rolls back only once it knows that its copy is forced.
        self.boards[at].sees = self.states.len() - 1;
        self.operator.taken.insert(kept.id);
        self.guest.roll_back(&contents);
        self.stats.see("rolled_back");
        Ok(())
    }

    /// Has each board that missed a growth catch up, as its agent does with a job.
    fn provision(&mut self) {
        let sizes = self.largest_sizes();
        let set = self.newest().replicas(GUEST).expect("it has some").clone();
        for board in self
            .boards
            .iter_mut()
            .filter(|it| it.is_up && set.on(it.id).is_none())
        {
            if *board.group().store().sizes() == *sizes
                || !board.wake_group().release()
                || !board.group().has_ended()
            {
                continue;
            }
            let mut disk = board.take_disk();
            disk.grow(&sizes);
            board.insert_disk(disk);
        }
    }

    /// The sizes that a new disk gets, as a board takes them from the cluster state.
    pub(super) fn largest_sizes(&self) -> Vec<u64> {
        let size = |volume: usize| {
            self.boards
                .iter()
                .map(|it| it.group().store().sizes()[volume])
                .max()
                .unwrap_or(0)
        };
        (0..NAMES.len()).map(size).collect()
    }

    /// Checks that each snapshot on a board has the bytes that it has had anywhere. Returns those that are complete.
    pub(super) fn check_snapshots_of(
        &mut self,
        at: usize,
    ) -> Result<BTreeMap<u64, Contents>, Violation> {
        let mut snapshots = self.boards[at].disk().snapshots();
        for (id, contents) in &snapshots {
            if !self.has_seen_damage()
                && let Some(block) = contents.first_bad(|_| true)
            {
                return violation(
                    "no error without damage",
                    format!("snapshot {id} on board {at}, block {block:?}"),
                );
            }
            let seen = self
                .operator
                .seen
                .entry(*id)
                .or_insert_with(|| contents.clone());
            let mut difference =
                seen.difference(contents, |it| !self.guest.unguarded.contains(&it));
            for (seen, found) in seen
                .0
                .iter_mut()
                .zip(&contents.0)
                .filter(|it| !it.1.is_empty())
            {
                if seen.is_empty() {
                    seen.clone_from(found);
                } else if seen.len() != found.len() {
                    difference = Some(format!("{} sectors, not {}", found.len(), seen.len()));
                }
            }
            if let Some(difference) = difference {
                return violation(
                    "one snapshot has one content",
                    format!("snapshot {id} on board {at}: {difference}"),
                );
            }
        }
        snapshots.retain(|_, contents| contents.0.iter().all(|it| !it.is_empty()));
        Ok(snapshots)
    }

    /// Checks the snapshots of all boards, when the replicas are in sync.
    pub(super) fn check_all_snapshots(&mut self) -> Result<(), Violation> {
        for at in 0..self.boards.len() {
            let found = self.check_snapshots_of(at)?;
            let Operator { taken, deleted, .. } = &self.operator;
            let is_right = taken.iter().all(|it| found.contains_key(it))
                && !deleted.iter().any(|it| found.contains_key(it));
            if !is_right && self.keepers().has(self.boards[at].id) {
                let detail = format!(
                    "board {at} has {:?}; taken {taken:?}, deleted {deleted:?}",
                    found.keys()
                );
                return violation("snapshots are kept", detail);
            }
        }
        Ok(())
    }
}
