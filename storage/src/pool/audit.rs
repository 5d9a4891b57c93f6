//! Checks the trees against the allocation tables. Unlike the rest of an open pool, this blocks and allocates.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::Pool;
use crate::error::{Error, Result, ensure};
use crate::io::Device;
use crate::node::{self, LEVELS, Node, Pointer};
use crate::store::Store;

/// What is wrong with a pool's metadata. The default means nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// Chunks and nodes that are allocated, but that nothing refers to.
    pub leaked: u32,
    /// References to free space or to space that has another use, and slabs with both copies in one erase block.
    pub conflicts: u32,
    /// Nodes with one bad copy.
    pub degraded_nodes: u32,
    /// Nodes with two.
    pub damaged_nodes: u32,
}

struct Auditor<'a> {
    device: &'a mut dyn Device,
    store: &'a Store,
    /// The first reference to each node, with its level and first chunk. Any other must be the same.
    nodes: BTreeMap<u32, (Pointer, usize, u32)>,
    /// Likewise for each chunk: its index and the low half of its birth, or 0 while it has not been seen.
    chunks: Vec<u64>,
    found: Audit,
}

impl Pool {
    /// Reads both copies of every node.
    ///
    /// # Errors
    /// `Busy` during a checkpoint, or the failure that has stopped one. A pool that has just been opened is never busy.
    pub fn audit(&self, device: &mut dyn Device) -> Result<Audit> {
        ensure(
            self.checkpoint.is_idle(),
            self.failure.unwrap_or(Error::Busy),
        )?;
        let (store, space) = (&self.store, &self.store.space);
        let chunks = vec![0; store.layout.data.end as usize];
        let mut auditor = Auditor {
            device,
            store,
            nodes: BTreeMap::new(),
            chunks,
            found: Audit::default(),
        };
        for (slab, chunks) in (0..).zip(space.slab_chunks()) {
            auditor.found.conflicts += u32::from(store.layout.data.share_erase_block(chunks));
            chunks
                .into_iter()
                .for_each(|chunk| auditor.see_chunk(chunk, u64::MAX - slab));
        }
        for (_, dataset) in self.checkpoint.catalog.iter() {
            auditor.see_node(dataset.tree.root, LEVELS - 1, 0, dataset.tree.reaped);
        }
        let seen = auditor.chunks.iter().filter(|it| **it != 0).count() + auditor.nodes.len();
        Ok(Audit {
            leaked: space.owned_chunks + space.owned_nodes() - seen as u32,
            ..auditor.found
        })
    }
}

impl Auditor<'_> {
    fn see_chunk(&mut self, chunk: u32, user: u64) {
        let known = &mut self.chunks[chunk as usize];
        if self.store.space.is_owned(chunk) && [0, user].contains(known) {
            *known = user;
        } else {
            self.found.conflicts += 1;
        }
    }

    /// Visits the subtree that starts at chunk `first`, except for what lies before `reaped`.
    fn see_node(&mut self, pointer: Pointer, level: usize, first: u32, reaped: u32) {
        if !pointer.is_stored() || node::span(level, first).end <= reaped {
            return;
        }
        let Some(copies) = self.store.space.node_copies(pointer.node) else {
            self.found.conflicts += 1;
            return;
        };
        if let Some(known) = self.nodes.insert(pointer.node, (pointer, level, first)) {
            self.found.conflicts += u32::from(known != (pointer, level, first));
            return;
        }
        let read = |offset| {
            let mut bytes = Node::ZEROS;
            self.device.read(offset, &mut bytes.0).ok()?;
            self.store.is_good(&bytes, &pointer, level).then_some(bytes)
        };
        let good: Vec<_> = copies.into_iter().filter_map(read).collect();
        self.found.degraded_nodes += u32::from(good.len() == 1);
        match good.first() {
            None => self.found.damaged_nodes += 1,
            Some(leaf) if level == 0 => {
                for index in node::parts(level, first) {
                    let entry = leaf.entry(index);
                    if entry.chunk != 0 {
                        self.see_chunk(entry.chunk, entry.born << 32 | u64::from(index + 1));
                    }
                }
            }
            Some(parent) => {
                for start in node::parts(level, first) {
                    self.see_node(parent.pointer(level, start), level - 1, start, reaped);
                }
            }
        }
    }
}
