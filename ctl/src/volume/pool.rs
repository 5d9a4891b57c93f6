//! The offline commands on a disk with a pool.

use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::lineage::Lineage;
use cluster_proto::replication::tombstones::Tombstones;
use hearth_client::{Code, Result, WithCode as _};
use hearth_pack::disk::Disk;
use hearth_pack::{DiskImage, Size, secret};
use storage::VolumeName;
use storage::dataset_info::{self, Metadata, Role};
use storage::label::PoolLabel;
use storage::{BLOCK_BYTES, DatasetId, DatasetInfo, Kind, MAX_POOL_BYTES, OpenMode, Update};

use super::answer::{
    CheckReport, Done, VolumeInfo, VolumeList, VolumeReport, bad_labels, free_bytes,
    size_of_dataset,
};
use super::bytes::{self, OnDamage, for_each_data_chunk};
use super::inputs::{ExportOptions, NewVolume, name_taken, no_volume, open_image_for};
use super::pool_disk::{PoolDisk, VerifiedChunks};

/// A new volume's size is rounded up to a multiple of this.
const SIZE_UNIT_BYTES: u64 = 1 << 20;
/// An import allows for this fraction of its data, and [`MIN_TREE_BYTES`], as tree nodes.
const DATA_PER_TREE: u64 = 128;
const MIN_TREE_BYTES: u64 = 512 << 10;

pub fn list(disk: &Disk, label: &PoolLabel) -> Result<VolumeList> {
    if label.is_blank() {
        return Ok(VolumeList::of_blank_pool(disk, label));
    }
    let open = PoolDisk::open(disk, label, OpenMode::ReadOnly)?;
    Ok(VolumeList::of_pool(disk, label, open.pool()))
}

/// Opening a pool for changes repairs its label and tables.
pub fn repair(disk: &Disk, label: &PoolLabel) -> Result<Done> {
    let mut open = PoolDisk::open_to_write(disk, label)?;
    open.settle()?;
    let list = VolumeList::of_pool(disk, &open.label, open.pool());
    Ok(Done::List(list))
}

fn find<'a>(open: &'a PoolDisk<'_>, name: &VolumeName) -> Result<DatasetInfo<'a>> {
    open.pool().find(name.as_str()).ok_or_else(|| {
        let volumes = open
            .pool()
            .datasets()
            .filter(|it| matches!(it.role(), Some(Role::Volume(_))));
        let names: Vec<_> = volumes.map(|it| it.properties.name.as_str()).collect();
        no_volume(open.disk.path(), name, &names)
    })
}

fn report(open: &PoolDisk<'_>, name: &VolumeName, volume: &DatasetInfo<'_>) -> VolumeReport {
    let info = VolumeInfo::of_dataset(open.pool(), name.as_str(), volume);
    VolumeReport::new(open.disk.path(), info)
}

/// A [`Metadata::id`] for contents that no other volume is known to have.
fn new_contents_id() -> Result<u64> {
    Ok(secret::random_number().code(Code::Failed)? | 1)
}

fn set_lineage(metadata: &mut Metadata, lineage: &Lineage) {
    metadata.replication[Lineage::OFFSET..][..Lineage::BYTES].copy_from_slice(&lineage.to_bytes());
}

/// Deletes what an interrupted creation of that volume has left.
fn delete_incomplete(open: &mut PoolDisk<'_>, name: &VolumeName) -> Result<()> {
    if let Some(id) =
        dataset_info::find(open.pool(), Role::IncompleteVolume(name.as_str())).map(|it| it.id)
    {
        open.call(|pool, _| pool.delete(id))?;
    }
    open.settle()
}

/// Creates an empty volume under a name that no guest can use. Returns `None` if its reservation does not fit.
fn create_incomplete(
    open: &mut PoolDisk<'_>,
    name: &VolumeName,
    kind: Kind,
    blocks: u32,
) -> Result<Option<DatasetId>> {
    let incomplete = Role::IncompleteVolume(name.as_str()).properties(kind, blocks, &Metadata::NEW);
    open.call(|pool, _| match pool.create(incomplete.clone(), None) {
        Err(storage::Error::Full) => Ok(None),
        created => created.map(Some),
    })
}

/// The volume gets its name only when it is complete.
pub fn create(disk: &Disk, label: &PoolLabel, new: &NewVolume<'_>) -> Result<Done> {
    let (mut image, size) = new.contents()?;
    if size > MAX_POOL_BYTES {
        return Err(Code::NoSpace.error(format!("a volume has at most {}", Size(MAX_POOL_BYTES))));
    }
    let (name, open) = (new.name, &mut PoolDisk::open_to_write(disk, label)?);
    if open.pool().find(name.as_str()).is_some() {
        return Err(name_taken(disk.path(), name));
    }
    delete_incomplete(open, name)?;
    let blocks = (size.next_multiple_of(SIZE_UNIT_BYTES) / BLOCK_BYTES as u64) as u32;
    let kind = if new.is_thin {
        Kind::Thin
    } else {
        Kind::Reserved
    };
    let created = create_incomplete(open, name, kind, blocks)?;
    let id = created.ok_or_else(|| {
        let (disk, free) = (disk.path().display(), Size(free_bytes(open.pool())));
        Code::NoSpace.error(format!("{disk} has no space for it and its checksums; {free} are free, and --thin reserves none"))
    })?;
    let mut metadata = Metadata {
        is_read_only: new.is_read_only,
        ..Metadata::NEW
    };
    if let Some(image) = &mut image {
        metadata.id = new_contents_id()?;
        // If the deletion fails too, the first error says more.
        let lineage = open
            .fill(id, image)
            .inspect_err(|_| _ = delete_incomplete(open, name))?;
        set_lineage(&mut metadata, &lineage);
    }
    let complete = Role::Volume(name.as_str()).properties(kind, blocks, &metadata);
    open.call(|pool, _| pool.update(id, complete.clone()))?;
    open.settle()?;
    Ok(Done::Created(report(open, name, &find(open, name)?)))
}

pub fn remove(
    disk: &Disk,
    label: &PoolLabel,
    name: &VolumeName,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let open = &mut PoolDisk::open_to_write(disk, label)?;
    let incomplete = dataset_info::find(open.pool(), Role::IncompleteVolume(name.as_str()));
    let volume = find(open, name).or_else(|error| incomplete.ok_or(error))?;
    let removed = report(open, name, &volume);
    let mut losses = vec![format!(
        "volume {name} is lost ({})",
        Size(size_of_dataset(&volume))
    )];
    let snapshots = removed.snapshot_names();
    losses.extend(snapshots.map(|it| format!("snapshot {it} of volume {name} is lost with it")));
    if !accepts(&losses)? {
        return Ok(None);
    }
    // The volume goes last, so that a crash leaves no snapshot for the next volume of that name.
    let datasets =
        dataset_info::snapshots(open.pool(), name.as_str()).chain(open.pool().find(name.as_str()));
    for id in datasets.map(|it| it.id).collect::<Vec<_>>() {
        open.call(|pool, _| pool.delete(id))?;
    }
    delete_incomplete(open, name)?;
    Ok(Some(Done::Removed(removed)))
}

/// Writes the image beside the volume, and then exchanges the two in one step. The volume keeps its snapshots.
pub fn import(
    disk: &Disk,
    label: &PoolLabel,
    name: &VolumeName,
    image: &hearth_pack::ImageSource,
    accepts: impl FnOnce(&[String]) -> Result<bool>,
) -> Result<Option<Done>> {
    let open = &mut PoolDisk::open_to_write(disk, label)?;
    let volume = find(open, name)?;
    let (old, bytes, mut metadata) = (volume.id, size_of_dataset(&volume), volume.metadata());
    let (kind, blocks) = (volume.properties.kind, volume.properties.blocks);
    let mut image = open_image_for(image, name, bytes)?;
    delete_incomplete(open, name)?;
    let needed = match kind {
        Kind::Thin => thin_bytes(&mut image)?,
        _ => bytes,
    };
    let free = free_bytes(open.pool());
    let loss = format!("the contents of volume {name} are lost ({})", Size(bytes));
    if needed <= free && !accepts(&[loss])? {
        return Ok(None);
    }
    let created = match needed <= free {
        true => create_incomplete(open, name, kind, blocks)?,
        false => None,
    };
    let new = created.ok_or_else(|| {
        let (disk, needed, free) = (disk.path().display(), Size(needed), Size(free));
        Code::NoSpace.error(format!(
            "the new contents need {needed} beside the old, and {disk} has {free} free. Nothing was changed. Free some \
             space, or give up the old contents first with `hearth volume remove {disk} {name}`, and use `hearth \
             volume create --from`"
        ))
    })?;
    // If the deletion fails too, the first error says more.
    let lineage = open
        .fill(new, &mut image)
        .inspect_err(|_| _ = delete_incomplete(open, name))?;
    open.settle()?;
    detach_siblings(open, name)?;
    // The new contents are no replica, and share no history with the old. Tombstones stay with the name.
    metadata.id = new_contents_id()?;
    metadata.replication[..Tombstones::OFFSET].fill(0);
    set_lineage(&mut metadata, &lineage);
    let exchange = [
        Update {
            id: old,
            properties: Role::IncompleteVolume(name.as_str()).properties(
                kind,
                blocks,
                &Metadata::NEW,
            ),
        },
        Update {
            id: new,
            properties: Role::Volume(name.as_str()).properties(kind, blocks, &metadata),
        },
    ];
    open.call(|pool, _| pool.update_all(&exchange))?;
    delete_incomplete(open, name)?;
    Ok(Some(Done::Imported(report(open, name, &find(open, name)?))))
}

/// The space that an image takes as a thin volume.
fn thin_bytes(image: &mut DiskImage) -> Result<u64> {
    let mut data = 0;
    for_each_data_chunk(image, "measuring", |_, chunk| {
        data += chunk.len() as u64;
        Ok(())
    })?;
    Ok(data + data / DATA_PER_TREE + MIN_TREE_BYTES)
}

/// Erases the replica metadata of the other volumes of a volume's replica, which are useless without its old contents.
fn detach_siblings(open: &mut PoolDisk<'_>, name: &VolumeName) -> Result<()> {
    let replica = |it: &DatasetInfo<'_>| {
        ReplicaMetadata::read(&it.metadata().replication)
            .map(|it| it.name)
            .filter(|it| *it != 0)
    };
    let volume = find(open, name)?;
    let is_sibling = |it: &DatasetInfo<'_>| {
        it.id != volume.id
            && matches!(it.role(), Some(Role::Volume(_)))
            && replica(it).is_some()
            && replica(it) == replica(&volume)
    };
    let siblings = open.pool().datasets().filter(is_sibling);
    let changed: Vec<_> = siblings.map(|it| (it.id, it.metadata())).collect();
    for (id, mut metadata) in changed {
        metadata.replication[..Lineage::OFFSET].fill(0);
        open.call(|pool, _| pool.set_metadata(id, &metadata.encode()))?;
    }
    Ok(())
}

fn find_snapshot<'a>(
    open: &'a PoolDisk<'_>,
    volume: &VolumeName,
    wanted: &str,
) -> Result<DatasetInfo<'a>> {
    let is_wanted = |it: &DatasetInfo<'_>| matches!(it.role(), Some(Role::Snapshot { name, .. }) if name == wanted);
    dataset_info::snapshots(open.pool(), volume.as_str())
        .find(is_wanted)
        .ok_or_else(|| {
            let disk = open.disk.path().display();
            Code::NotFound.error(format!(
                "volume {volume} has no snapshot {wanted}; `hearth volume list {disk}` shows all"
            ))
        })
}

pub fn export(
    disk: &Disk,
    label: &PoolLabel,
    name: &VolumeName,
    options: &ExportOptions<'_>,
) -> Result<Done> {
    if label.is_blank() {
        return Err(no_volume(disk.path(), name, &[]));
    }
    let (mut open, on_damage) = match options.salvage {
        true => (PoolDisk::open_or_salvage(disk, label)?, OnDamage::Salvage),
        false => (
            PoolDisk::open(disk, label, OpenMode::ReadOnly)?,
            OnDamage::Refuse,
        ),
    };
    let open = &mut open;
    let dataset = match options.snapshot {
        Some(snapshot) => find_snapshot(open, name, snapshot)?,
        None => find(open, name)?,
    };
    let (id, mut exported) = (dataset.id, report(open, name, &dataset));
    exported.problems = losses(open);
    let replica = ReplicaMetadata::read(&dataset.metadata().replication);
    if options.snapshot.is_none() && replica.is_some_and(|it| it.is_incomplete()) {
        let problem = format!("this copy of {name} is incomplete, since its resync did not finish");
        if !options.salvage {
            return Err(Code::Conflict.error(format!(
                "{problem}. Export another board's copy, or add --salvage to save what it has"
            )));
        }
        exported.problems.push(problem);
    }
    exported.damaged_blocks =
        bytes::export(&mut open.contents(id)?, name, on_damage, options.file)?;
    Ok(Done::Exported(exported))
}

/// What a salvage has had to do without.
fn losses(open: &PoolDisk<'_>) -> Vec<String> {
    let (health, mut losses) = (open.pool().health(), Vec::new());
    if open.mode == OpenMode::Salvage {
        losses.push("the pool is too damaged for a board to open it".into());
    }
    if health.lost_pages > 0 {
        losses.push(format!(
            "{} pages of the pool's tables are lost, so volumes may be missing or outdated",
            health.lost_pages
        ));
    }
    if health.lost_log {
        losses.push("a part of the pool's log is lost, so recent writes may be missing".into());
    }
    losses
}

pub fn check(disk: &Disk, label: &PoolLabel) -> Result<CheckReport> {
    let mut report = CheckReport::new(disk);
    if label.is_blank() {
        return Ok(report);
    }
    let open = &mut PoolDisk::open_or_salvage(disk, label)?;
    report.problems = losses(open);
    report.unverified_bytes = open.pool().unverified_bytes();
    let audit = match open.mode {
        OpenMode::Salvage => Default::default(),
        _ => open.call(|pool, _| pool.audit(&mut disk.device()))?,
    };
    let mut note = |count: u32, what: &str| {
        if count > 0 {
            report.problems.push(format!("{what}: {count}"));
        }
    };
    note(bad_labels(disk, label) as u32, "bad copies of the label");
    note(
        u32::try_from(open.pool().lost_copies()).unwrap_or(u32::MAX),
        "bad copies of the pool's tables and journal, which the next boot repairs",
    );
    note(
        audit.degraded_nodes,
        "tree nodes with one bad copy, which the next scrub repairs",
    );
    note(audit.damaged_nodes, "tree nodes that are lost");
    note(
        audit.conflicts,
        "references to space that is free or used otherwise",
    );
    note(audit.leaked, "chunks and nodes that nothing refers to");
    let datasets: Vec<(DatasetId, String)> = open
        .pool()
        .datasets()
        .map(|it| (it.id, it.properties.name.to_string()))
        .collect();
    let mut verified = VerifiedChunks::default();
    for (id, name) in datasets {
        report.add(&name, open.check(id, &mut verified)?);
    }
    Ok(report)
}
