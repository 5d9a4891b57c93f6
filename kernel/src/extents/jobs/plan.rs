//! What an order does to the disk's table, and which volumes it needs for that.

use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::service::jobs::JobError;
use cluster_proto::service::volumes::{VolumeRequest, VolumeTask};
use el2_hyp::volume::Extent;
use heapless::Vec;
use hearth_convert::extents::table::{CreateError, Table, UNIT_SECTORS};
use storage::VolumeName;

use crate::disk::{BoardDisk, DiskDriver, Holder};
use crate::volumes::context::Context;

/// What comes of an order.
pub struct Plan {
    /// The volume.
    pub name: VolumeName,
    /// The table with the order carried out.
    pub table: Table,
    /// Where the volume is then, if it is new or larger; or the one that is read.
    pub extent: Option<Extent>,
    /// What is copied to its beginning, one behind another.
    pub sources: Vec<Extent, MAX_GUEST_VOLUMES>,
    /// So many of its first sectors are not to be cleared.
    pub kept: u64,
    /// The volume with which it is exchanged.
    other: Option<VolumeName>,
}

impl Plan {
    /// Works an order out.
    ///
    /// # Errors
    /// Why it cannot be carried out.
    pub fn new(order: &VolumeRequest, disk: &BoardDisk<impl DiskDriver>) -> Result<Self, JobError> {
        // The disk may have a table in which sectors are taken that this one calls free.
        if !order.task.is_read() && disk.holders().has(Holder::Quarantine) {
            return Err(JobError::DiskFailed);
        }
        let table = disk.table().filter(|_| !disk.is_read_only());
        let label = |name: &str| VolumeName::new(name).ok_or(JobError::NotFound);
        let mut plan = Self {
            table: table.ok_or(JobError::NoDisk)?,
            name: label(&order.name)?,
            extent: None,
            sources: Vec::new(),
            kept: 0,
            other: None,
        };
        let (table, name) = (&mut plan.table, &plan.name);
        let known = |table: &Table, name: &VolumeName| {
            let volume = table.find(name).ok_or(JobError::NotFound);
            volume.map(|volume| volume.extent())
        };
        let sectors = u64::from(order.mib) * UNIT_SECTORS;
        match (order.task, &order.others[..]) {
            (VolumeTask::Read | VolumeTask::Salvage, _) => plan.extent = Some(known(table, name)?),
            (VolumeTask::Remove, _) => drop(table.remove(name).ok_or(JobError::NotFound)?),
            (VolumeTask::Exchange, [other, kept]) => {
                let other = plan.other.insert(label(other)?);
                known(table, name).and(known(table, other))?;
                let done = table.exchange(name, other, label(kept)?);
                done.ok_or(JobError::Exists)?;
            }
            (VolumeTask::Exchange, _) => return Err(JobError::NotFound),
            (VolumeTask::Grow, _) => {
                let before = known(table, name)?;
                plan.extent = table.grow(name, sectors).map_err(volume_error)?;
                plan.kept = before.sectors();
                let moves = plan.extent.is_some_and(|it| it.first() != before.first());
                plan.sources.extend(moves.then_some(before));
            }
            (VolumeTask::Make | VolumeTask::Fill, _) => {
                let made = table.create(name.clone(), sectors, false);
                plan.extent = Some(made.map_err(volume_error)?.extent());
            }
            (VolumeTask::Copy | VolumeTask::CopyWhenSaved, others) => {
                for other in others {
                    let source = known(table, &label(other)?)?;
                    if plan.sources.contains(&source) {
                        return Err(JobError::Exists);
                    }
                    plan.sources.extend([source]);
                    plan.kept += source.sectors();
                }
                let made = table.create(name.clone(), plan.kept, false);
                plan.extent = Some(made.map_err(volume_error)?.extent());
            }
        }
        Ok(plan)
    }

    /// Keeps its volumes from everybody else. A set of replicas without a guest gives them up for a while, unless they
    /// are to be removed.
    ///
    /// # Errors
    /// Somebody has one. One that is only read may be a guest's that is stopped.
    pub fn hold(&self, task: VolumeTask, board: &Context<impl DiskDriver>) -> Result<(), JobError> {
        let disk = board.disk;
        for name in [&self.name].into_iter().chain(&self.other) {
            let holder = disk.holders().of(name);
            match (holder, task) {
                (None, _) => {}
                (Some(_), _) if task.is_read() => continue,
                (Some(Holder::Group(set)), VolumeTask::Grow | VolumeTask::Exchange)
                    if board.replication.release(set) => {}
                (Some(_), _) => return Err(JobError::InUse),
            }
            disk.holders().add(name.clone(), Holder::Job);
        }
        Ok(())
    }

    /// Where a part of a source belongs.
    pub fn destination_of(&self, part: Extent) -> Option<Extent> {
        let at = self.sources.iter().position(|it| it.overlaps(&part))?;
        let before: u64 = self.sources[..at].iter().map(Extent::sectors).sum();
        let from = before + part.first().0 - self.sources[at].first().0;
        self.extent?.part(from, part.sectors())
    }
}

fn volume_error(why: CreateError) -> JobError {
    match why {
        CreateError::NameTaken => JobError::Exists,
        CreateError::TableFull | CreateError::Empty | CreateError::NoRoom(_) => JobError::NoSpace,
    }
}
