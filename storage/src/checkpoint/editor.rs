//! Changes a tree by copy on write, with one path open at a time. A node is stored when the path leaves it.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::catalog::Catalog;
use crate::error::Result;
use crate::io::Queue;
use crate::node::{self, Entry, LEVELS, Node, Pointer};
use crate::store::Store;

/// What the steps of a checkpoint work on.
pub struct Context<'a> {
    pub io: &'a mut dyn Queue,
    pub store: &'a mut Store,
    pub catalog: &'a mut Catalog,
}

#[derive(Clone)]
struct OpenNode {
    node: Node,
    original: Pointer,
    span: Range<u32>,
    is_dirty: bool,
}

pub struct Editor {
    path: Vec<OpenNode>,
    /// The lowest open level, or [`LEVELS`] if none is.
    level: usize,
    slot: u16,
    /// The birth of new nodes and chunks.
    pub born: u64,
}

impl Editor {
    pub fn new() -> Self {
        let closed = OpenNode {
            node: Node::ZEROS,
            original: Pointer::default(),
            span: 0..0,
            is_dirty: false,
        };
        Self {
            path: vec![closed; LEVELS],
            level: LEVELS,
            slot: 0,
            born: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.path)
    }

    /// Opens the path to chunk `index`. After `Busy` the same call continues.
    pub fn open(&mut self, cx: &mut Context<'_>, slot: u16, index: u32) -> Result<()> {
        while self.open_to_hole(cx, slot, index)?.is_some() {
            self.open_child(cx, index)?;
        }
        Ok(())
    }

    /// An entry of the open leaf.
    #[inline]
    pub fn entry(&self, index: u32) -> Entry {
        self.path[0].node.entry(index)
    }

    /// As [`Self::open`], but stops at a subtree that is a hole, and returns the first chunk after it.
    pub fn open_to_hole(
        &mut self,
        cx: &mut Context<'_>,
        slot: u16,
        index: u32,
    ) -> Result<Option<u32>> {
        while self.level < LEVELS
            && (self.slot != slot || !self.path[self.level].span.contains(&index))
        {
            self.close_lowest(cx)?;
        }
        self.slot = slot;
        while self.level > 0 {
            if self.child(cx, index).is_hole() {
                return Ok(Some(node::span(self.level - 1, index).end));
            }
            self.open_child(cx, index)?;
        }
        Ok(None)
    }

    fn child(&self, cx: &Context<'_>, index: u32) -> Pointer {
        match self.path.get(self.level) {
            Some(parent) => parent.node.pointer(self.level, index),
            None => cx.catalog[self.slot].tree.root,
        }
    }

    fn open_child(&mut self, cx: &mut Context<'_>, index: u32) -> Result<()> {
        let (pointer, level) = (self.child(cx, index), self.level - 1);
        if pointer.born == self.born {
            // It may have left the cache before its write has completed.
            cx.store.barrier()?;
        }
        let open = &mut self.path[level];
        match cx.store.load(cx.io, &pointer, level)? {
            Some(at) => open.node.0.copy_from_slice(&cx.store.cache.nodes[at].0),
            None => open.node.expand(level, &pointer),
        }
        (open.original, open.span, open.is_dirty) = (pointer, node::span(level, index), false);
        self.level = level;
        Ok(())
    }

    /// True if what was born at `born` belongs to the open dataset alone.
    #[inline]
    pub fn is_exclusive(&self, cx: &Context<'_>, index: u32, born: u64) -> bool {
        born > cx.catalog.shared_until(self.slot, index)
    }

    /// Replaces an entry of the open leaf, and frees a chunk that nobody needs any more.
    pub fn set(&mut self, cx: &mut Context<'_>, index: u32, entry: &mut Entry) -> Result<()> {
        let old = self.entry(index);
        if entry.present == 0 {
            let chunk = core::mem::take(&mut entry.chunk);
            if chunk != old.chunk {
                cx.store.space.free(chunk)?;
            }
        }
        if old.chunk != 0 && old.chunk != entry.chunk && self.is_exclusive(cx, index, old.born) {
            cx.store.space.free(old.chunk)?;
        }
        let tree = &mut cx.catalog[self.slot].tree;
        tree.chunks = tree
            .chunks
            .saturating_add_signed(i32::from(entry.chunk != 0) - i32::from(old.chunk != 0));
        if old.unverified != 0 {
            tree.unverified = tree
                .unverified
                .saturating_sub((old.unverified & !entry.unverified).count_ones());
        }
        self.path[0].node.set_entry(index, entry);
        self.path[0].is_dirty = true;
        Ok(())
    }

    fn close_lowest(&mut self, cx: &mut Context<'_>) -> Result<()> {
        let open = &self.path[self.level];
        let (index, above) = (open.span.start, self.level + 1);
        if open.is_dirty {
            let pointer = cx
                .store
                .write_node(cx.io, &open.node, self.level, self.born)?;
            if open.original.is_stored() && self.is_exclusive(cx, index, open.original.born) {
                cx.store.space.free_node(open.original.node)?;
            }
            match self.path.get_mut(above) {
                Some(parent) => {
                    parent.node.set_pointer(above, index, &pointer);
                    parent.is_dirty = true;
                }
                None => cx.catalog[self.slot].tree.root = pointer,
            }
        }
        self.level = above;
        Ok(())
    }

    /// Stores the open path. Busy until everything that was written can be read back.
    pub fn close(&mut self, cx: &mut Context<'_>) -> Result<()> {
        while self.level < LEVELS {
            self.close_lowest(cx)?;
        }
        cx.store.barrier()
    }
}
