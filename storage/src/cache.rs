//! A set-associative cache of tree nodes. Stored nodes never change, so nothing here is ever dirty.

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
}

pub struct Cache {
    pub slots: Vec<Slot>,
    pub nodes: Vec<Node>,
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
            clock: 0,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.slots) + size_of_val(&*self.nodes)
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
        };
        at
    }
}
