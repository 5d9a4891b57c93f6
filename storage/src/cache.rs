//! A set-associative cache of tree nodes. Stored nodes never change, so nothing here is ever dirty.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::io::DEPTH;
use crate::layout::{Copies, Layout};
use crate::node::{LEVELS, Node, Pointer};
use crate::pins::Pin;

/// One set can hold the two paths that a deletion compares, whatever else is being loaded.
const WAYS: usize = 2 * LEVELS + DEPTH;
const MAX_SETS: usize = 32;
/// A small pool has a set for this many chunks, which is enough for all its leaves.
const CHUNKS_PER_SET: usize = 704;
/// As many as the largest cache has slots.
const SHORTCUTS: usize = WAYS * MAX_SETS;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Empty,
    /// The slot has a request in flight.
    Busy {
        copies: Copies,
        step: Step,
        pin: Pin,
    },
    Ready,
    /// Neither copy is good, which has been reported so many times.
    Damaged {
        reports: u8,
    },
}

/// A slot's request. Except while reading, the node is in the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Attempts alternate between the copies.
    Read { attempt: u8 },
    /// The node is written over the copy that could not be read.
    Repair,
    /// A scrub compares a copy with the node.
    Check { copy: u8 },
    /// The node is written over the copy that differed.
    Restore { copy: u8 },
}

#[derive(Clone, Copy, Default)]
pub struct Slot {
    pub pointer: Pointer,
    pub level: usize,
    pub state: State,
    /// How often a checkpoint has had it read again, having found the disk working.
    pub rereads: u8,
    last_use: u64,
    /// Where this leaf was last reached from. That stays true, since a pointer determines its whole subtree.
    place: LeafPlace,
}

/// A leaf's place in a tree.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct LeafPlace {
    pub root: Pointer,
    /// Leaves count from the start of the dataset.
    pub number: u32,
}

impl LeafPlace {
    #[inline]
    fn shortcut(&self) -> usize {
        self.number.wrapping_add(self.root.checksum) as usize % SHORTCUTS
    }
}

pub struct Cache {
    pub slots: Vec<Slot>,
    pub nodes: Vec<Node>,
    /// By the hash of a [`LeafPlace`], the slot that may have its leaf.
    shortcuts: Box<[u16; SHORTCUTS]>,
    clock: u64,
}

impl Cache {
    /// The number of nodes that it holds.
    pub fn capacity(layout: &Layout) -> usize {
        WAYS * layout.data.len().div_ceil(CHUNKS_PER_SET).min(MAX_SETS)
    }

    pub fn new(layout: &Layout) -> Self {
        let slots = Self::capacity(layout);
        Self {
            slots: vec![Slot::default(); slots],
            nodes: vec![Node::ZEROS; slots],
            shortcuts: Box::new([0; _]),
            clock: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.slots) + size_of_val(&*self.nodes) + size_of_val(&*self.shortcuts)
    }

    fn set_of(&self, pointer: &Pointer) -> Range<usize> {
        let first = pointer.node as usize * WAYS % self.slots.len();
        first..first + WAYS
    }

    /// The slot that has a node. The whole pointer is the key, since node numbers are reused.
    #[inline(always)]
    pub fn find(&mut self, pointer: &Pointer, level: usize) -> Option<usize> {
        let at = self
            .set_of(pointer)
            .find(|at| self.slots[*at].pointer == *pointer && self.slots[*at].level == level)?;
        self.clock += 1;
        self.slots[at].last_use = self.clock;
        Some(at)
    }

    /// The slot of a [remembered](Self::remember_leaf) leaf, which saves the walk from its root.
    #[inline(always)]
    pub fn find_leaf(&mut self, place: &LeafPlace) -> Option<usize> {
        let at = usize::from(self.shortcuts[place.shortcut()]);
        let slot = &mut self.slots[at];
        // A slot that was never remembered has the place of a hole.
        if place.root.is_hole() || slot.place != *place || !matches!(slot.state, State::Ready) {
            return None;
        }
        self.clock += 1;
        slot.last_use = self.clock;
        Some(at)
    }

    pub fn remember_leaf(&mut self, place: LeafPlace, at: usize) {
        self.shortcuts[place.shortcut()] = at as u16;
        self.slots[at].place = place;
    }

    /// Lets the nodes that could not be read be tried again.
    pub fn forget_damaged(&mut self) {
        for slot in self
            .slots
            .iter_mut()
            .filter(|it| matches!(it.state, State::Damaged { .. }))
        {
            *slot = Slot::default();
        }
    }

    /// Gives a node the least recently used slot of its set that has no request in flight.
    pub fn insert(&mut self, pointer: Pointer, level: usize, state: State) -> usize {
        let is_idle = |at: &usize| !matches!(self.slots[*at].state, State::Busy { .. });
        let idle = self.set_of(&pointer).filter(is_idle);
        let at = idle
            .min_by_key(|at| self.slots[*at].last_use)
            .expect("a set has more ways than there are loads");
        self.clock += 1;
        self.slots[at] = Slot {
            pointer,
            level,
            state,
            rereads: 0,
            last_use: self.clock,
            place: LeafPlace::default(),
        };
        at
    }
}
