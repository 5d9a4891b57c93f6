//! Stores the checksums that a scrub has computed for unverified blocks.
//!
//! This is the only change to a snapshot's tree. A leaf and its path are replaced in all datasets that have them, with
//! their births unchanged, so whatever was shared still is. The checksums are not logged: a power cut only means that
//! they are computed again. They cannot be stale, since a block that is written or moved is no longer unverified.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::editor::Context;
use crate::error::{Error, Result, ensure};
use crate::layout::{BLOCK_BYTES, PerBlock};
use crate::node::{self, LEVELS, Node, Pointer};
use crate::store::Path;

/// The most entries that wait for a checkpoint, which starts at half of that: one for 16 MiB of data.
const MAX_QUEUED: usize = 512;
/// A block that more datasets share stays unverified.
const MAX_SHARERS: usize = 256;

/// Checksums for some blocks of a chunk.
#[derive(Clone, Copy, Default)]
pub struct ChunkSums {
    /// The chunk's index in its datasets.
    pub index: u32,
    /// The chunk on the disk.
    pub chunk: u32,
    pub blocks: u16,
    pub checksums: PerBlock<u32>,
}

struct Replacement {
    old: u32,
    new: u32,
    checksum: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Start,
    /// Counts the datasets that have the blocks, and checks that all paths can be read, before anything is changed.
    Survey,
    Replace,
}

pub struct SumWriter {
    queue: VecDeque<ChunkSums>,
    /// How many entries the current checkpoint has yet to store, and how many of those belong to the current leaf.
    due: usize,
    group: usize,
    phase: Phase,
    slot: u16,
    sharers: usize,
    replaced: Vec<Replacement>,
    node: Box<Node>,
    /// True if a checkpoint is wanted however few entries there are.
    pub is_draining: bool,
}

impl SumWriter {
    pub const MEMORY_BYTES: usize = MAX_QUEUED * size_of::<ChunkSums>()
        + LEVELS * MAX_SHARERS * size_of::<Replacement>()
        + BLOCK_BYTES;

    pub fn new() -> Self {
        Self {
            queue: VecDeque::with_capacity(MAX_QUEUED),
            due: 0,
            group: 0,
            phase: Phase::Start,
            slot: 0,
            sharers: 0,
            replaced: Vec::with_capacity(LEVELS * MAX_SHARERS),
            node: Box::new(Node::ZEROS),
            is_draining: false,
        }
    }

    /// Busy while the queue is full.
    pub fn push(&mut self, sums: ChunkSums) -> Result<()> {
        ensure(self.queue.len() < MAX_QUEUED, Error::Busy)?;
        self.queue.push_back(sums);
        self.is_draining = false;
        Ok(())
    }

    pub fn needs_checkpoint(&self) -> bool {
        self.queue.len() >= if self.is_draining { 1 } else { MAX_QUEUED / 2 }
    }

    /// Call this only after the log has been applied, and while no dataset is half freed.
    pub fn start(&mut self) {
        self.due = self.queue.len();
    }

    pub fn is_done(&self) -> bool {
        self.due == 0
    }

    /// `debt` is that of the log which later checkpoints will apply.
    #[inline(never)]
    pub fn step(&mut self, cx: &mut Context<'_>, debt: u64) -> Result<()> {
        let index = self.queue[0].index;
        if self.phase == Phase::Start {
            // The nodes of the last leaf may be read back.
            cx.store.barrier()?;
            let (leaf, due) = (node::span(0, index), self.queue.iter().take(self.due));
            self.group = due.take_while(|it| leaf.contains(&it.index)).count();
            (self.phase, self.slot, self.sharers) = (Phase::Survey, 0, 0);
        }
        let Some((slot, dataset)) = cx
            .catalog
            .iter_from(self.slot)
            .find(|it| it.1.tree.unverified > 0)
        else {
            // Each path takes half a chunk, which is the unit of debt.
            let paths = self.sharers as u64;
            if self.phase == Phase::Survey
                && self.sharers <= MAX_SHARERS
                && debt + paths <= cx.store.space.credit(0, 0)
            {
                (self.phase, self.slot, cx.store.space.set_aside) = (Phase::Replace, 0, paths);
            } else {
                self.end_group(cx);
            }
            return Ok(());
        };
        let path = cx
            .store
            .descend(cx.io, dataset.tree.root, index, &|_, _| true)?;
        if path.leaf.is_none() && path.pointers[path.level].is_stored() {
            // The damaged node may lead to one that is about to be freed.
            ensure(self.phase == Phase::Survey, Error::Damaged)?;
            self.end_group(cx);
            return Ok(());
        }
        let verified = path
            .leaf
            .map_or(0, |at| self.patch_leaf(&cx.store.cache.nodes[at]));
        if self.phase == Phase::Survey {
            self.sharers += usize::from(verified > 0);
        } else if verified > 0 {
            let root = self.replace_path(cx, &path, index)?;
            let tree = &mut cx.catalog[slot].tree;
            (tree.root, tree.unverified) = (root, tree.unverified.saturating_sub(verified));
        }
        self.slot = slot + 1;
        Ok(())
    }

    /// Copies a leaf and enters the checksums in the copy. Returns how many were missing.
    fn patch_leaf(&mut self, leaf: &Node) -> u32 {
        self.node.0.copy_from_slice(&leaf.0);
        let mut verified = 0;
        for sums in self.queue.iter().take(self.group) {
            let mut entry = self.node.entry(sums.index);
            if entry.chunk == sums.chunk {
                for at in node::bits(entry.unverified & sums.blocks) {
                    entry.checksums[at] = sums.checksums[at];
                    verified += 1;
                }
                entry.unverified &= !sums.blocks;
                self.node.set_entry(sums.index, &entry);
            }
        }
        verified
    }

    /// Replaces the nodes of a path, unless an earlier call or another dataset has done so. Returns the new root.
    fn replace_path(&mut self, cx: &mut Context<'_>, path: &Path, index: u32) -> Result<Pointer> {
        let mut new = Pointer::default();
        for (level, old) in path.pointers.iter().enumerate() {
            if let Some(known) = self.replaced.iter().find(|it| it.old == old.node) {
                new = Pointer {
                    node: known.new,
                    checksum: known.checksum,
                    ..*old
                };
                continue;
            }
            if level > 0 {
                let at = cx.store.load(cx.io, old, level)?.ok_or(Error::Damaged)?;
                self.node.0.copy_from_slice(&cx.store.cache.nodes[at].0);
                self.node.set_pointer(level, index, &new);
            }
            new = cx.store.write_node(cx.io, &self.node, level, old.born)?;
            cx.store.space.free_node(old.node)?;
            self.replaced.push(Replacement {
                old: old.node,
                new: new.node,
                checksum: new.checksum,
            });
        }
        Ok(new)
    }

    fn end_group(&mut self, cx: &mut Context<'_>) {
        (0..self.group).for_each(|_| _ = self.queue.pop_front());
        self.due -= self.group;
        self.replaced.clear();
        (self.phase, cx.store.space.set_aside) = (Phase::Start, 0);
    }
}
