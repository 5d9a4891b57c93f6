//! The table of volumes and snapshots.
//!
//! A pool has two. The checkpoint's follows the trees and is written to the disk. The live one also has the changes
//! that are still in the log, and gets its roots from the other at each commit.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use crate::codec::{Reader, Writer};
use crate::error::{Error, Result, ensure};
use crate::layout::{CHUNK_BLOCKS, Layout, MAX_DATASETS, MAX_VOLUME_BLOCKS, PAGE_DATASETS, Page};
use crate::node::{Pointer, TREE_CHUNKS};

/// The longest name: enough for two DNS labels and a separator.
pub const NAME_BYTES: usize = 127;
/// The size of [`Properties::metadata`].
pub const METADATA_BYTES: usize = 232;
/// The size of [`Pool::pool_metadata`](crate::Pool::pool_metadata).
pub const POOL_METADATA_BYTES: usize = 64;
pub const PROPERTIES_BYTES: usize = 1 + NAME_BYTES + 1 + 4 + METADATA_BYTES;
/// The encoding of "no dataset".
pub const NO_SLOT: u16 = u16::MAX;
/// A reservation includes one chunk of tree nodes for this many chunks of data.
const CHUNKS_PER_NODE_CHUNK: u32 = 256;

/// A dataset's name, unique in its pool.
pub type Name = heapless::String<NAME_BYTES, u8>;

/// A handle to a volume or snapshot. It survives restarts once its creation is durable, and does not match a later
/// dataset in the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatasetId {
    pub(crate) slot: u16,
    pub(crate) created: u64,
}

impl DatasetId {
    /// Orders the datasets of one pool by age: a later one has a higher number.
    #[must_use]
    pub fn created(self) -> u64 {
        self.created
    }
}

/// What a dataset is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A volume for whose unwritten part space is set aside.
    Reserved = 0,
    /// A volume that takes space as it is written.
    Thin = 1,
    /// A read-only image of a volume.
    Snapshot = 2,
}

/// What the caller decides about a dataset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Properties {
    /// Not empty.
    pub name: Name,
    /// A volume can change between reserved and thin, but cannot become a snapshot.
    pub kind: Kind,
    /// The size, from 1 to [`MAX_VOLUME_BLOCKS`]. It never shrinks.
    pub blocks: u32,
    /// Opaque to the pool. It changes in order with the writes.
    pub metadata: [u8; METADATA_BYTES],
}

impl Properties {
    fn is_valid(&self) -> bool {
        !self.name.is_empty() && (1..=MAX_VOLUME_BLOCKS).contains(&self.blocks)
    }

    pub(crate) fn is_snapshot(&self) -> bool {
        self.kind == Kind::Snapshot
    }

    /// The chunks that are set aside for such a dataset while it has `mapped` chunks.
    pub(crate) fn reservation(&self, mapped: u32) -> u64 {
        match self.kind {
            Kind::Reserved => self.chunks_to_fill(mapped),
            Kind::Thin | Kind::Snapshot => 0,
        }
    }

    /// The chunks that such a volume needs for its unwritten part.
    pub(crate) fn chunks_to_fill(&self, mapped: u32) -> u64 {
        let unwritten = self.blocks.div_ceil(CHUNK_BLOCKS).saturating_sub(mapped);
        (unwritten + unwritten.div_ceil(CHUNKS_PER_NODE_CHUNK)).into()
    }

    pub(crate) fn encode(&self, to: &mut Writer<'_>) {
        let name = self.name.as_bytes();
        to.u8(name.len() as u8)
            .bytes(name)
            .bytes(&[0; NAME_BYTES][name.len()..]);
        to.u8(self.kind as u8)
            .u32(self.blocks)
            .bytes(&self.metadata);
    }

    pub(crate) fn decode(from: &mut Reader<'_>) -> Option<Self> {
        let (length, name) = (usize::from(from.u8()), from.array::<NAME_BYTES>());
        let properties = Self {
            name: str::from_utf8(name.get(..length)?).ok()?.try_into().ok()?,
            kind: *[Kind::Reserved, Kind::Thin, Kind::Snapshot].get(usize::from(from.u8()))?,
            blocks: from.u32(),
            metadata: from.array(),
        };
        Some(properties).filter(Self::is_valid)
    }
}

/// A change of one slot of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// An empty volume, a snapshot of the volume `origin`, or a clone of the snapshot `origin`.
    Create {
        origin: Option<u16>,
        properties: Properties,
    },
    Update(Properties),
    Delete,
}

/// The part of a dataset that checkpoints maintain.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tree {
    pub root: Pointer,
    /// The newest snapshot that it descends from.
    pub parent: Option<u16>,
    /// The chunks that it maps, shared or not.
    pub chunks: u32,
    /// The blocks without a checksum that it maps. Its parent maps all of them, too.
    pub unverified: u32,
    /// For a deleted dataset: everything before this chunk has been freed, or left to its child.
    pub reaped: u32,
}

#[derive(Clone, Debug)]
pub struct Dataset {
    pub properties: Properties,
    /// The LSN of its creation.
    pub created: u64,
    /// What it was created from. Reads need this until the creation has been applied, so it is not stored.
    pub origin: Option<u16>,
    pub is_deleted: bool,
    /// The LSN of the change that gave up its reservation, or 0. It matters only while that is in the log.
    pub unreserved: u64,
    /// The highest position of a write or discard.
    pub position: u64,
    pub tree: Tree,
}

impl Dataset {
    /// The chunks by which its reservation grows if it gets these properties.
    pub fn added_reservation(&self, properties: &Properties) -> u64 {
        properties
            .reservation(self.tree.chunks)
            .saturating_sub(self.properties.reservation(self.tree.chunks))
    }
}

#[derive(Clone)]
pub struct Catalog {
    pub slots: Vec<Option<Dataset>>,
    /// No slot from this one on has had a dataset, so searches end here.
    end: usize,
    /// The pool's own metadata, which starts the first page.
    pub metadata: [u8; POOL_METADATA_BYTES],
    /// For each table page, whether a dataset in it has been borrowed mutably.
    pub dirty: Vec<bool>,
}

impl Index<u16> for Catalog {
    type Output = Dataset;

    #[inline]
    fn index(&self, slot: u16) -> &Dataset {
        self.get(slot)
            .expect("references to datasets are checked on entry")
    }
}

impl IndexMut<u16> for Catalog {
    #[inline]
    fn index_mut(&mut self, slot: u16) -> &mut Dataset {
        self.slot_mut(slot)
            .as_mut()
            .expect("references to datasets are checked on entry")
    }
}

impl Catalog {
    pub fn new(layout: &Layout) -> Self {
        Self {
            slots: vec![None; layout.geometry.datasets.into()],
            end: 0,
            metadata: [0; _],
            dirty: vec![false; layout.catalog_pages],
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.slots) + self.dirty.len()
    }

    #[inline]
    pub fn get(&self, slot: u16) -> Option<&Dataset> {
        self.slots.get(usize::from(slot))?.as_ref()
    }

    #[inline]
    pub fn slot_mut(&mut self, slot: u16) -> &mut Option<Dataset> {
        self.dirty[usize::from(slot) / PAGE_DATASETS] = true;
        &mut self.slots[usize::from(slot)]
    }

    /// The metadata of a dataset, or for [`NO_SLOT`] of the pool.
    pub fn metadata_mut(&mut self, slot: u16) -> Result<&mut [u8]> {
        if slot == NO_SLOT {
            self.dirty[0] = true;
            return Ok(&mut self.metadata);
        }
        self.existing(slot)?;
        Ok(&mut self[slot].properties.metadata)
    }

    /// The dataset in a slot, unless it has been deleted.
    #[inline]
    pub fn existing(&self, slot: u16) -> Result<&Dataset> {
        self.get(slot)
            .filter(|it| !it.is_deleted)
            .ok_or(Error::NotFound)
    }

    #[inline]
    pub fn resolve(&self, id: DatasetId) -> Result<&Dataset> {
        let dataset = self.existing(id.slot)?;
        ensure(dataset.created == id.created, Error::NotFound).map(|()| dataset)
    }

    /// All datasets with their slots, including deleted ones that still hold space.
    pub fn iter(&self) -> impl Iterator<Item = (u16, &Dataset)> {
        self.iter_from(0)
    }

    /// Those from slot `first` on.
    pub fn iter_from(&self, first: u16) -> impl Iterator<Item = (u16, &Dataset)> {
        (first..)
            .zip(&self.slots[self.end.min(first.into())..self.end])
            .filter_map(|(slot, it)| Some((slot, it.as_ref()?)))
    }

    pub fn children(&self, parent: u16) -> impl Iterator<Item = u16> {
        self.iter()
            .filter(move |it| it.1.tree.parent == Some(parent))
            .map(|it| it.0)
    }

    /// What the dataset maps at chunk `index` belongs to an ancestor, too, if it was born at or before this LSN.
    #[inline]
    pub fn shared_until(&self, slot: u16, index: u32) -> u64 {
        let parent =
            self[slot]
                .tree
                .parent
                .and_then(|parent| match index < self[parent].tree.reaped {
                    true => self[parent].tree.parent,
                    false => Some(parent),
                });
        parent.map_or(0, |it| self[it].created)
    }

    /// The deleted dataset whose space is freed next. One that has been started on is finished first, because its tree
    /// cannot be compared with any more.
    pub fn next_to_reap(&self) -> Option<u16> {
        let mut children = [0u8; MAX_DATASETS as usize];
        for parent in self.iter().filter_map(|it| it.1.tree.parent) {
            let count = &mut children[usize::from(parent)];
            *count = count.saturating_add(1);
        }
        let deleted = || self.iter().filter(|it| it.1.is_deleted);
        let started = deleted().find(|it| it.1.tree.reaped > 0);
        started
            .or_else(|| deleted().find(|it| children[usize::from(it.0)] <= 1))
            .map(|it| it.0)
    }

    /// Checks all about a change on which the structure depends. Names are the caller's concern.
    pub fn check(&self, slot: u16, change: &Change) -> Result<()> {
        let is_valid = match change {
            Change::Create { origin, properties } => {
                let origin = origin
                    .map(|it| self.existing(it))
                    .transpose()?
                    .map(|it| &it.properties);
                matches!(self.slots.get(usize::from(slot)), Some(None))
                    && properties.is_valid()
                    && properties.is_snapshot() == origin.is_some_and(|it| !it.is_snapshot())
                    && origin
                        .is_none_or(|it| properties.is_snapshot() || it.blocks <= properties.blocks)
            }
            Change::Update(new) => {
                let old = &self.existing(slot)?.properties;
                let largest = if old.is_snapshot() {
                    old.blocks
                } else {
                    MAX_VOLUME_BLOCKS
                };
                new.is_valid()
                    && new.is_snapshot() == old.is_snapshot()
                    && (old.blocks..=largest).contains(&new.blocks)
            }
            Change::Delete => self.existing(slot).map(|_| true)?,
        };
        ensure(is_valid, Error::Invalid)
    }

    /// Applies a checked change, without linking a new dataset to its relatives.
    pub fn apply(&mut self, slot: u16, change: &Change, lsn: u64) {
        match change {
            Change::Create { origin, properties } => {
                self.end = self.end.max(usize::from(slot) + 1);
                let source = origin.map(|it| &self[it]);
                *self.slot_mut(slot) = Some(Dataset {
                    properties: properties.clone(),
                    created: lsn,
                    origin: *origin,
                    is_deleted: false,
                    unreserved: 0,
                    position: source.map_or(0, |it| it.position),
                    tree: Tree {
                        chunks: source.map_or(0, |it| it.tree.chunks),
                        unverified: source.map_or(0, |it| it.tree.unverified),
                        ..Tree::default()
                    },
                });
            }
            Change::Update(properties) => self[slot].properties = properties.clone(),
            Change::Delete => self[slot].is_deleted = true,
        }
    }

    /// Lets a new dataset share its origin's tree. Whichever of the two is the snapshot becomes the other's parent.
    pub fn link(&mut self, slot: u16, origin: u16) {
        self[slot].tree = self[origin].tree;
        match self[slot].properties.is_snapshot() {
            true => self[origin].tree.parent = Some(slot),
            false => self[slot].tree.parent = Some(origin),
        }
    }

    pub fn encode_page(&self, page: usize, to: &mut Writer<'_>) {
        if page == 0 {
            to.bytes(&self.metadata);
        }
        for slot in self.slots[page * PAGE_DATASETS..]
            .iter()
            .take(PAGE_DATASETS)
        {
            to.u8(slot.as_ref().map_or(0, |it| 1 + u8::from(it.is_deleted)));
            if let Some(Dataset {
                properties,
                created,
                position,
                tree,
                ..
            }) = slot
            {
                properties.encode(to);
                to.u64(*created).u64(*position);
                tree.root.encode(to);
                to.u16(tree.parent.unwrap_or(NO_SLOT))
                    .u32(tree.chunks)
                    .u32(tree.unverified)
                    .u32(tree.reaped);
            }
        }
    }

    pub fn load_page(&mut self, page: usize, bytes: &Page) -> Result<()> {
        let from = &mut Reader(bytes);
        if page == 0 {
            self.metadata = from.array();
        }
        let slots = self.slots.iter_mut().enumerate();
        for (at, slot) in slots.skip(page * PAGE_DATASETS).take(PAGE_DATASETS) {
            let state = from.u8();
            if state != 0 {
                self.end = self.end.max(at + 1);
                *slot = Some(Dataset {
                    properties: Properties::decode(from).ok_or(Error::Damaged)?,
                    created: from.u64(),
                    origin: None,
                    is_deleted: state > 1,
                    unreserved: 0,
                    position: from.u64(),
                    tree: Tree {
                        root: Pointer::decode(from),
                        parent: Some(from.u16()).filter(|it| *it != NO_SLOT),
                        chunks: from.u32(),
                        unverified: from.u32(),
                        reaped: from.u32(),
                    },
                });
            }
        }
        Ok(())
    }

    /// Makes any catalog safe for reading, which needs neither parents nor deleted datasets.
    pub fn reduce_to_roots(&mut self, lsn: u64) {
        for slot in &mut self.slots {
            slot.take_if(|it| it.is_deleted || it.created >= lsn);
            if let Some(dataset) = slot {
                (dataset.tree.parent, dataset.tree.reaped) = (None, 0);
            }
        }
    }

    /// True if a catalog that was stored when the log started at `lsn` is safe to use.
    pub fn is_valid(&self, lsn: u64) -> bool {
        self.iter().all(|(slot, it)| {
            let is_ancestor = |parent: &Dataset| {
                parent.properties.is_snapshot()
                    && (!it.properties.is_snapshot() || parent.created < it.created)
            };
            let may_be_reaped = || {
                it.is_deleted
                    && it.tree.reaped < TREE_CHUNKS
                    && self.children(slot).nth(1).is_none()
            };
            it.created < lsn
                && it
                    .tree
                    .parent
                    .is_none_or(|parent| self.get(parent).is_some_and(is_ancestor))
                && (it.tree.reaped == 0 || may_be_reaped())
        }) && self.iter().filter(|it| it.1.tree.reaped > 0).count() <= 1
    }
}
