//! Changes of the catalog that count only after a flush. A store makes one at a time.

use alloc::boxed::Box;

use cluster_proto::replication::barriers::BarrierRecord;
use cluster_proto::replication::tombstones::Tombstones;
use cluster_proto::replication::{ReplicaMetadata, Tag};
use storage::DatasetId;
use storage::requests::Change;

use super::{PoolAccess, PoolStore, Purpose, catalog};

/// The deletion of some of a volume's snapshots.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Prune {
    pub volume: DatasetId,
    pub deleted: Tombstones,
}

#[derive(Clone, Copy)]
enum Task {
    /// It has no tag if only the barrier number has changed.
    Metadata {
        tag: Option<Tag>,
        metadata: ReplicaMetadata,
        record: BarrierRecord,
    },
    Prune(Prune),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    ChangeDue,
    Changing,
    FlushDue,
    Flushing,
    Ended { succeeded: bool },
}

pub struct DurableChange {
    task: Task,
    step: Step,
}

impl DurableChange {
    /// Takes the completion of the change or the flush.
    pub fn complete(&mut self, succeeded: bool) {
        self.step = match self.step {
            Step::Changing if succeeded => Step::FlushDue,
            _ => Step::Ended { succeeded },
        };
    }
}

impl<A: PoolAccess> PoolStore<A> {
    /// Returns true while metadata that the protocol has asked for is on its way to the disk.
    pub fn is_writing_metadata(&self) -> bool {
        matches!(
            self.durable_change,
            Some(DurableChange {
                task: Task::Metadata { tag: Some(_), .. },
                ..
            })
        )
    }

    #[cold]
    pub(super) fn begin_metadata_write(&mut self, tag: Option<Tag>, metadata: ReplicaMetadata) {
        let record = self.barriers.begin_record();
        self.begin(Task::Metadata {
            tag,
            metadata,
            record,
        });
    }

    pub(super) fn begin_prune(&mut self, prune: Prune) {
        self.begin(Task::Prune(prune));
    }

    fn begin(&mut self, task: Task) {
        self.durable_change = Some(DurableChange {
            task,
            step: Step::ChangeDue,
        });
        self.poll_durable_change();
    }

    #[cold]
    #[inline(never)]
    pub(super) fn poll_durable_change(&mut self) {
        let Some(DurableChange { task, step }) = &mut self.durable_change else {
            return;
        };
        let (client, id) = (self.general_client, Purpose::DurableChange.id(0_u32));
        match (*step, *task) {
            (Step::ChangeDue, task) => {
                let volumes = catalog::handles(&self.volumes);
                let change: Change = Box::new(move |pool| match &task {
                    Task::Metadata {
                        metadata, record, ..
                    } => catalog::set_metadata(pool, &volumes, metadata, record),
                    Task::Prune(prune) => catalog::prune(pool, prune.volume, &prune.deleted),
                });
                if self.access.lock().0.change(client, id, change).is_ok() {
                    *step = Step::Changing;
                }
            }
            (Step::FlushDue, _) => {
                if self.access.lock().0.flush(client, id).is_ok() {
                    *step = Step::Flushing;
                }
            }
            (Step::Changing | Step::Flushing, _) => {}
            (Step::Ended { succeeded }, Task::Prune(prune)) => {
                (self.durable_change, self.finished_prune) = (None, Some((prune, succeeded)))
            }
            (Step::Ended { succeeded }, Task::Metadata { tag, metadata, .. }) => {
                self.durable_change = None;
                self.barriers.end_record(succeeded);
                if succeeded {
                    self.metadata = metadata;
                }
                if let Some(tag) = tag {
                    self.complete_early(tag, succeeded);
                }
            }
        }
    }
}
