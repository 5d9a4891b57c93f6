//! Finds what only one dataset holds, and frees that of a deleted one.
//!
//! The datasets that map a node or chunk are connected in the tree of parents, and all map it at the same index. So
//! nobody else has what neither the dataset's parent nor its only child has.

use super::editor::Context;
use crate::catalog::Catalog;
use crate::error::Result;
use crate::io::Queue;
use crate::node::{self, LEVELS, Pointer, TREE_CHUNKS};
use crate::space::Space;
use crate::store::Store;

/// Something that no other dataset has.
pub enum Exclusive {
    Chunk(u32),
    Node(u32),
}

/// A dataset with at most one child.
#[derive(Clone, Copy)]
pub struct Victim {
    slot: u16,
    child: Option<u16>,
}

impl Victim {
    pub fn new(catalog: &Catalog, slot: u16) -> Option<Self> {
        let mut children = catalog.children(slot);
        let victim = Self {
            slot,
            child: children.next(),
        };
        children.next().is_none().then_some(victim)
    }

    /// Visits the leaf or skips the subtree that starts at chunk `index`, and returns the index after it. A node is
    /// reported when the walk leaves it. Nothing is reported before `Busy`.
    pub fn visit(
        self,
        io: &mut dyn Queue,
        store: &mut Store,
        catalog: &Catalog,
        index: u32,
        report: &mut dyn FnMut(&mut Space, Exclusive) -> Result<()>,
    ) -> Result<u32> {
        let shared_until = catalog.shared_until(self.slot, index);
        let created = catalog[self.slot].created;
        let child_root = self
            .child
            .map_or_else(Pointer::default, |it| catalog[it].tree.root);
        let child = store.descend(io, child_root, index, &|it, _| it.born > created)?;
        // The child's path ends at a stored node if that is inherited, or damaged so that anything below might be.
        let may_share = |level: usize| {
            level == child.level && child.leaf.is_none() && child.pointers[level].is_stored()
        };
        let is_exclusive =
            |it: &Pointer, level| it.is_stored() && it.born > shared_until && !may_share(level);
        let own = store.descend(io, catalog[self.slot].tree.root, index, &is_exclusive)?;
        let span = node::span(own.level, index);
        if own.leaf.is_some() {
            for index in span.clone() {
                let entry = store.entry_at(&own, index);
                if entry.chunk != 0
                    && entry.born > shared_until
                    && entry.chunk != store.entry_at(&child, index).chunk
                {
                    report(&mut store.space, Exclusive::Chunk(entry.chunk))?;
                }
            }
        }
        for (level, pointer) in own.pointers[..LEVELS].iter().enumerate().skip(own.level) {
            if node::span(level, index).end == span.end && is_exclusive(pointer, level) {
                report(&mut store.space, Exclusive::Node(pointer.node))?;
            }
        }
        Ok(span.end)
    }

    /// Frees the next part of a deleted dataset. Returns true once it is gone.
    pub fn reap(self, cx: &mut Context<'_>) -> Result<bool> {
        let tree = cx.catalog[self.slot].tree;
        let next = self.visit(
            cx.io,
            cx.store,
            cx.catalog,
            tree.reaped,
            &mut |space, it| match it {
                Exclusive::Chunk(chunk) => space.free(chunk),
                Exclusive::Node(node) => space.free_node(node),
            },
        )?;
        cx.catalog[self.slot].tree.reaped = next;
        if next == TREE_CHUNKS {
            if let Some(child) = self.child {
                cx.catalog[child].tree.parent = tree.parent;
            }
            *cx.catalog.slot_mut(self.slot) = None;
        }
        Ok(next == TREE_CHUNKS)
    }
}
