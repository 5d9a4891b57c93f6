//! Creates, changes and deletes volumes and snapshots.
//!
//! Each operation is atomic, and ordered after every write that has begun. It costs a few records in the log, and is
//! durable once [`Pool::end`] has been synced.

use super::Pool;
use crate::catalog::{Change, Dataset, DatasetId, Kind, METADATA_BYTES, Name, Properties};
use crate::error::{Error, Result, ensure};
use crate::layout::{CHUNK_BYTES, MAX_VOLUME_BLOCKS, offset_of};
use crate::record::Operation;

/// The most datasets of one snapshot, rollback or update.
pub const MAX_GROUP: usize = 8;

/// A volume or snapshot.
#[derive(Clone, Copy, Debug)]
pub struct DatasetInfo<'a> {
    /// Its handle.
    pub id: DatasetId,
    /// Its name, kind and size.
    pub properties: &'a Properties,
    /// The highest position of a write or discard. After a power cut, a write at that position may be there in part.
    pub position: u64,
    /// The data that it mapped at the last checkpoint, shared or not.
    pub mapped_bytes: u64,
    /// The part of that which was taken over and has no checksums yet.
    pub unverified_bytes: u64,
}

impl<'a> DatasetInfo<'a> {
    fn new(slot: u16, dataset: &'a Dataset) -> Self {
        Self {
            id: DatasetId {
                slot,
                created: dataset.created,
            },
            properties: &dataset.properties,
            position: dataset.position,
            mapped_bytes: u64::from(dataset.tree.chunks) * CHUNK_BYTES as u64,
            unverified_bytes: offset_of(dataset.tree.unverified),
        }
    }
}

/// New properties for a dataset.
#[derive(Clone, Debug)]
pub struct Update {
    /// The dataset.
    pub id: DatasetId,
    /// What it is to have.
    pub properties: Properties,
}

/// A snapshot that is to be taken.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Of which volume.
    pub volume: DatasetId,
    /// The snapshot's name.
    pub name: Name,
    /// The snapshot's metadata.
    pub metadata: [u8; METADATA_BYTES],
}

/// A volume that is to get a snapshot's contents and position.
#[derive(Clone, Debug)]
pub struct Rollback {
    /// The volume, and the name under which its present state is kept.
    pub keep: Snapshot,
    /// The snapshot to return to.
    pub target: DatasetId,
    /// The volume's size afterwards, unless the snapshot is larger.
    pub blocks: u32,
    /// The volume's metadata afterwards.
    pub metadata: [u8; METADATA_BYTES],
}

fn snapshot_of(volume: &Dataset, snapshot: &Snapshot) -> Change {
    let properties = Properties {
        name: snapshot.name.clone(),
        kind: Kind::Snapshot,
        blocks: volume.properties.blocks,
        metadata: snapshot.metadata,
    };
    Change::Create {
        origin: Some(snapshot.volume.slot),
        properties,
    }
}

impl Pool {
    /// All volumes and snapshots.
    pub fn datasets(&self) -> impl Iterator<Item = DatasetInfo<'_>> {
        let existing = self.catalog.iter().filter(|it| !it.1.is_deleted);
        existing.map(|(slot, it)| DatasetInfo::new(slot, it))
    }

    /// The dataset with this handle. Unlike [`Self::find`], it searches nothing.
    ///
    /// # Errors
    /// `NotFound`.
    pub fn get(&self, id: DatasetId) -> Result<DatasetInfo<'_>> {
        Ok(DatasetInfo::new(id.slot, self.catalog.resolve(id)?))
    }

    /// The data that was taken over and had no checksums at the last checkpoint. What is shared counts once.
    #[must_use]
    pub fn unverified_bytes(&self) -> u64 {
        self.unverified_bytes
    }

    /// How many more datasets fit at once. Deleted ones make room in the background.
    #[must_use]
    pub fn free_datasets(&self) -> usize {
        self.catalog.slots.iter().filter(|it| it.is_none()).count()
    }

    /// Returns true if there is space to grow a volume to `blocks`, as of the last checkpoint.
    #[must_use]
    pub fn can_grow(&self, id: DatasetId, blocks: u32) -> bool {
        self.catalog.resolve(id).is_ok_and(|old| {
            let grown = Properties {
                blocks,
                ..old.properties.clone()
            };
            let added = old.added_reservation(&grown);
            blocks <= MAX_VOLUME_BLOCKS && (added == 0 || self.fits_without_log(added))
        })
    }

    /// The dataset called `name`.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<DatasetInfo<'_>> {
        self.datasets().find(|it| it.properties.name == name)
    }

    /// Creates a volume: empty, or as a clone of the snapshot `origin` and at least as large. Or takes a snapshot of
    /// the volume `origin`, which must have only holes past the snapshot's size.
    ///
    /// # Errors
    /// `Busy`, `NameTaken`, `Invalid`, `NotFound`, `TooManyDatasets`, the pool's failure, or `Full` for a reservation.
    pub fn create(
        &mut self,
        properties: Properties,
        origin: Option<DatasetId>,
    ) -> Result<DatasetId> {
        ensure(self.find(&properties.name).is_none(), Error::NameTaken)?;
        let source = origin.map(|it| self.catalog.resolve(it)).transpose()?;
        let reservation = properties.reservation(source.map_or(0, |it| it.tree.chunks));
        let change = Change::Create {
            origin: origin.map(|it| it.slot),
            properties,
        };
        let id = DatasetId {
            slot: self.free_slot(0)?,
            created: self.log.end.lsn,
        };
        self.change_one(id.slot, change, reservation).map(|()| id)
    }

    /// Renames or grows a dataset, or changes its reservation or metadata.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn update(&mut self, id: DatasetId, properties: Properties) -> Result<()> {
        let old = &self.catalog.resolve(id)?.properties;
        if (&old.name, old.kind, old.blocks)
            == (&properties.name, properties.kind, properties.blocks)
        {
            return self.set_metadata(id, &properties.metadata);
        }
        self.update_all(&[Update { id, properties }])
    }

    /// Updates 1 to [`MAX_GROUP`] datasets at one instant. One may take the name that another gives up.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn update_all(&mut self, updates: &[Update]) -> Result<()> {
        ensure((1..=MAX_GROUP).contains(&updates.len()), Error::Invalid)?;
        let mut reservation = 0;
        for (at, Update { id, properties }) in updates.iter().enumerate() {
            let old = self.catalog.resolve(*id)?;
            for earlier in &updates[..at] {
                ensure(earlier.id != *id, Error::Invalid)?;
                ensure(earlier.properties.name != properties.name, Error::NameTaken)?;
            }
            let is_updated = |holder: DatasetInfo<'_>| updates.iter().any(|it| it.id == holder.id);
            ensure(
                self.find(&properties.name).is_none_or(is_updated),
                Error::NameTaken,
            )?;
            self.catalog
                .check(id.slot, &Change::Update(properties.clone()))?;
            reservation += old.added_reservation(properties);
        }
        self.admit(Operation::Change, updates.len())?;
        self.admit_promise(reservation)?;
        for Update { id, properties } in updates {
            self.push_change(id.slot, Change::Update(properties.clone()));
        }
        self.end_changes();
        Ok(())
    }

    /// Deletes a dataset, but not its snapshots or clones. Its space returns in the background.
    ///
    /// # Errors
    /// `Busy`, `NotFound`, or the pool's failure.
    pub fn delete(&mut self, id: DatasetId) -> Result<()> {
        self.catalog.resolve(id)?;
        self.change_one(id.slot, Change::Delete, 0)
    }

    /// Deletes up to [`MAX_GROUP`] different datasets, and replaces the metadata of up to as many others, at one
    /// instant.
    ///
    /// # Errors
    /// As [`Self::delete`], or `Invalid`.
    pub fn delete_all(
        &mut self,
        ids: &[DatasetId],
        others: &[(DatasetId, [u8; METADATA_BYTES])],
    ) -> Result<()> {
        ensure(
            (1..=MAX_GROUP).contains(&ids.len()) && others.len() <= MAX_GROUP,
            Error::Invalid,
        )?;
        for (at, id) in ids.iter().enumerate() {
            self.catalog.resolve(*id)?;
            self.catalog.check(id.slot, &Change::Delete)?;
            ensure(!ids[..at].contains(id), Error::Invalid)?;
        }
        for (id, _) in others {
            self.catalog.resolve(*id)?;
            ensure(!ids.contains(id), Error::Invalid)?;
        }
        self.admit(Operation::Change, ids.len() + others.len())?;
        for (id, metadata) in others {
            let properties = Properties {
                metadata: *metadata,
                ..self.catalog[id.slot].properties.clone()
            };
            self.push_change(id.slot, Change::Update(properties));
        }
        for id in ids {
            self.push_change(id.slot, Change::Delete);
        }
        self.end_changes();
        Ok(())
    }

    /// True while deleted datasets are still giving their space back.
    #[must_use]
    pub fn is_reclaiming(&self) -> bool {
        self.failure.is_none()
            && (self.can_reap || self.log.changes().any(|it| matches!(it, Change::Delete)))
    }

    /// Takes snapshots of 1 to [`MAX_GROUP`] volumes at one instant. No write waits for that.
    ///
    /// # Errors
    /// As [`Self::create`], but never `Full`.
    pub fn snapshot(&mut self, snapshots: &[Snapshot]) -> Result<()> {
        self.check_snapshots(snapshots.iter())?;
        self.free_slot(snapshots.len() - 1)?;
        self.admit(Operation::Change, snapshots.len())?;
        for snapshot in snapshots {
            self.push_creation(snapshot_of(&self.catalog[snapshot.volume.slot], snapshot));
        }
        self.end_changes();
        Ok(())
    }

    /// Rolls 1 to [`MAX_GROUP`] volumes back at one instant. Each keeps its name and kind, and gets a new handle.
    ///
    /// # Errors
    /// As [`Self::create`], but never `Full`: a rollback is how people recover, so it may overcommit reservations.
    pub fn rollback(&mut self, rollbacks: &[Rollback]) -> Result<()> {
        self.check_snapshots(rollbacks.iter().map(|it| &it.keep))?;
        for rollback in rollbacks {
            ensure(
                self.catalog
                    .resolve(rollback.target)?
                    .properties
                    .is_snapshot()
                    && rollback.blocks <= MAX_VOLUME_BLOCKS,
                Error::Invalid,
            )?;
        }
        self.free_slot(2 * rollbacks.len() - 1)?;
        self.admit(Operation::Change, 3 * rollbacks.len())?;
        for Rollback {
            keep,
            target,
            blocks,
            metadata,
        } in rollbacks
        {
            let volume = &self.catalog[keep.volume.slot];
            let Properties { name, kind, .. } = volume.properties.clone();
            let properties = Properties {
                name,
                kind,
                blocks: self.catalog[target.slot].properties.blocks.max(*blocks),
                metadata: *metadata,
            };
            self.push_creation(snapshot_of(volume, keep));
            self.push_change(keep.volume.slot, Change::Delete);
            self.push_creation(Change::Create {
                origin: Some(target.slot),
                properties,
            });
        }
        self.end_changes();
        Ok(())
    }

    fn check_snapshots<'a>(
        &self,
        all: impl ExactSizeIterator<Item = &'a Snapshot> + Clone,
    ) -> Result<()> {
        ensure((1..=MAX_GROUP).contains(&all.len()), Error::Invalid)?;
        for (at, Snapshot { volume, name, .. }) in all.clone().enumerate() {
            let earlier = || all.clone().take(at);
            let is_volume = !self.catalog.resolve(*volume)?.properties.is_snapshot();
            ensure(
                is_volume && !name.is_empty() && earlier().all(|it| it.volume != *volume),
                Error::Invalid,
            )?;
            ensure(
                self.find(name).is_none() && earlier().all(|it| it.name != *name),
                Error::NameTaken,
            )?;
        }
        Ok(())
    }

    /// The free slot that follows `skipped` others.
    fn free_slot(&mut self, skipped: usize) -> Result<u16> {
        self.failure.map_or(Ok(()), Err)?;
        let free = (0..)
            .zip(&self.catalog.slots)
            .filter(|it| it.1.is_none())
            .nth(skipped);
        match free {
            Some((slot, _)) => Ok(slot),
            None if self.is_reclaiming() => Err(self.await_checkpoint()),
            None => Err(Error::TooManyDatasets),
        }
    }

    fn change_one(&mut self, slot: u16, change: Change, reservation: u64) -> Result<()> {
        self.catalog.check(slot, &change)?;
        self.admit(Operation::Change, 1)?;
        self.admit_promise(reservation)?;
        self.push_change(slot, change);
        self.end_changes();
        Ok(())
    }

    fn push_creation(&mut self, change: Change) {
        let slot = self.free_slot(0).expect("the slots were counted");
        self.push_change(slot, change);
    }

    pub(super) fn push_change(&mut self, slot: u16, change: Change) {
        let lsn = self.log.end.lsn;
        let is_reserved = |it: &Dataset| !it.is_deleted && it.properties.kind == Kind::Reserved;
        let was_reserved = self.catalog.get(slot).is_some_and(is_reserved);
        self.catalog.apply(slot, &change, lsn);
        self.log.push_change(slot, change);
        let dataset = &mut self.catalog[slot];
        if was_reserved && !is_reserved(dataset) {
            dataset.unreserved = lsn;
        }
        if dataset.is_deleted || dataset.unreserved == lsn {
            self.last_release = lsn;
            self.apply(self.end());
        }
    }

    fn end_changes(&mut self) {
        self.log.end_operation();
        self.count_reservations();
    }
}
