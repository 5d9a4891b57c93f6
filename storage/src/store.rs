//! Reads, repairs and writes tree nodes, and bounds the requests for that.

use crate::cache::{Cache, LeafPlace, Slot, State, Step};
use crate::checksums::Checksums;
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, DEPTH, Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, Copies, Layout};
use crate::node::{self, Entry, LEVELS, Node, Pointer};
use crate::pins::Pins;
use crate::probe::Probe;
use crate::space::Space;
use crate::superblock::VERSION;

/// Each copy is tried twice before a node counts as damaged.
const READ_ATTEMPTS: u8 = 4;
/// A checkpoint repeats all those attempts so many times, since it gives up a damaged subtree for good.
const CHECKPOINT_REREADS: u8 = 2;
/// Readers are told so many times that a node is damaged before it is tried again.
const MAX_DAMAGE_REPORTS: u8 = 64;

/// The part of a tree's path to a chunk that was followed.
pub struct Path {
    /// The pointer to the node at each level, from `level` up.
    pub pointers: [Pointer; LEVELS],
    pub level: usize,
    /// The leaf's cache slot, if it was reached. It is valid while no other node is loaded.
    pub leaf: Option<usize>,
}

impl Path {
    /// The end of the chunks that have the same entry as chunk `index`, to which the path leads.
    pub fn end(&self, index: u32) -> u32 {
        self.leaf
            .map_or(node::span(self.level, index).end, |_| index + 1)
    }
}

/// What a tree has in the place of a leaf.
#[derive(Clone, Copy)]
pub enum Leaf {
    Hole,
    Lost,
    /// Its cache slot, which is valid while no other node is loaded.
    Cached(usize),
}

pub struct Store {
    pub layout: Layout,
    pub checksums: Checksums,
    /// The one of those that new data gets, which depends on the pool's version.
    pub data_checksum: Checksum,
    pub space: Space,
    pub cache: Cache,
    pub pins: Pins,
    pub probe: Probe,
    pub has_write_cache: bool,
    /// False if the pool was opened read-only.
    pub may_repair: bool,
    /// True during a checkpoint's step.
    pub is_for_checkpoint: bool,
    /// True until [`Self::check_copies`] has finished.
    pub is_checking: bool,
    /// The checkpoint's writes and flushes in flight.
    pub writes: usize,
    loads: usize,
    pub repaired: u64,
    pub damaged_nodes: u64,
}

impl Store {
    pub fn new(layout: Layout, checksums: Checksums, version: u32, has_write_cache: bool) -> Self {
        Self {
            space: Space::new(&layout),
            cache: Cache::new(&layout),
            layout,
            checksums,
            data_checksum: match version < VERSION {
                true => checksums.metadata,
                false => checksums.data,
            },
            pins: Pins::default(),
            probe: Probe::default(),
            has_write_cache,
            may_repair: true,
            is_for_checkpoint: false,
            is_checking: false,
            writes: 0,
            loads: 0,
            repaired: 0,
            damaged_nodes: 0,
        }
    }

    /// Like [`Self::load`], without a call if the node is in the cache.
    #[inline(always)]
    fn load_cached(
        &mut self,
        io: &mut dyn Queue,
        pointer: &Pointer,
        level: usize,
    ) -> Result<Option<usize>> {
        match self.cache.find(pointer, level) {
            Some(at) if matches!(self.cache.slots[at].state, State::Ready) => Ok(Some(at)),
            _ => self.load(io, pointer, level),
        }
    }

    /// The cache slot of a node, or `None` for a hole and for a lost or damaged node. Busy while it is being read.
    pub fn load(
        &mut self,
        io: &mut dyn Queue,
        pointer: &Pointer,
        level: usize,
    ) -> Result<Option<usize>> {
        if !pointer.is_stored() {
            return Ok(None);
        }
        let found = self.cache.find(pointer, level);
        if let Some(at) = found {
            let slot = &mut self.cache.slots[at];
            match &mut slot.state {
                State::Busy {
                    step: Step::Read { .. },
                    ..
                } => return Err(Error::Busy),
                State::Damaged { .. } if self.is_for_checkpoint => {
                    if slot.rereads == CHECKPOINT_REREADS {
                        return Ok(None);
                    }
                    ensure(self.loads < DEPTH, Error::Busy)?;
                    self.probe.await_disk(io, &self.layout)?;
                    slot.rereads += 1;
                }
                State::Damaged {
                    reports: MAX_DAMAGE_REPORTS,
                } => {}
                State::Damaged { reports } => {
                    *reports += 1;
                    return Ok(None);
                }
                _ => return Ok(Some(at)),
            }
        }
        let Some(copies) = self.space.node_copies(pointer.node) else {
            return Ok(None);
        };
        if self.loads < DEPTH {
            let at = found.unwrap_or_else(|| self.cache.insert(*pointer, level, State::Empty));
            self.read_first_copy(io, at, copies, Step::Read { attempt: 0 });
        }
        Err(Error::Busy)
    }

    fn read_first_copy(&mut self, io: &mut dyn Queue, at: usize, copies: Copies, step: Step) {
        self.loads += 1;
        self.cache.slots[at].state = State::Busy {
            copies,
            step,
            pin: self.pins.pin(),
        };
        io.read(Tag(Purpose::Node(at as u16)), copies[0], BLOCK_BYTES);
    }

    /// Starts to read both copies of a node and to restore the bad ones, unless the node is lost.
    pub fn check_copies(
        &mut self,
        io: &mut dyn Queue,
        pointer: &Pointer,
        level: usize,
    ) -> Result<()> {
        if let Some(at) = self.load(io, pointer, level)?
            && let Some(copies) = self.space.node_copies(pointer.node)
        {
            ensure(
                self.loads < DEPTH && self.cache.slots[at].state == State::Ready,
                Error::Busy,
            )?;
            self.is_checking = true;
            self.read_first_copy(io, at, copies, Step::Check { copy: 0 });
        }
        Ok(())
    }

    pub fn is_good(&self, node: &Node, pointer: &Pointer, level: usize) -> bool {
        (self.checksums.metadata)(&node.0) == pointer.checksum
            && node.is_valid(level, &self.layout.data)
    }

    /// Takes the completion of a cache slot's request, which failed if there is no `data`.
    #[inline(never)]
    pub fn complete(&mut self, io: &mut dyn Queue, slot: u16, data: Option<&[u8]>) {
        let (at, tag) = (usize::from(slot), Tag(Purpose::Node(slot)));
        let Slot {
            pointer,
            level,
            state: State::Busy { copies, step, pin },
            ..
        } = self.cache.slots[at]
        else {
            unreachable!("a request completes once")
        };
        match (step, data) {
            (Step::Read { .. }, Some(data)) => self.cache.nodes[at].0.copy_from_slice(data),
            (Step::Repair | Step::Restore { .. }, Some(_)) => self.repaired += 1,
            _ => {}
        }
        let node = &self.cache.nodes[at];
        let mut start = |step, copy: u8| {
            let offset = copies[usize::from(copy % 2)];
            match step {
                Step::Read { .. } | Step::Check { .. } => io.read(tag, offset, BLOCK_BYTES),
                Step::Repair | Step::Restore { .. } => io.write(tag, offset, &node.0),
            }
            State::Busy { copies, step, pin }
        };
        let next = match step {
            Step::Read { attempt } if data.is_some() && self.is_good(node, &pointer, level) => {
                if attempt > 0 && self.may_repair {
                    start(Step::Repair, attempt + 1)
                } else {
                    State::Ready
                }
            }
            Step::Read { attempt } if attempt + 1 < READ_ATTEMPTS => start(
                Step::Read {
                    attempt: attempt + 1,
                },
                attempt + 1,
            ),
            Step::Read { .. } => {
                self.damaged_nodes += 1;
                State::Damaged { reports: 0 }
            }
            Step::Repair => State::Ready,
            Step::Check { copy } if data.map(self.checksums.metadata) != Some(pointer.checksum) => {
                start(Step::Restore { copy }, copy)
            }
            Step::Check { copy: 0 } | Step::Restore { copy: 0 } => {
                start(Step::Check { copy: 1 }, 1)
            }
            Step::Check { .. } | Step::Restore { .. } => {
                self.is_checking = false;
                State::Ready
            }
        };
        self.cache.slots[at].state = next;
        if !matches!(next, State::Busy { .. }) {
            self.loads -= 1;
            self.pins.unpin(pin);
        }
    }

    /// Follows the path to chunk `index` for as long as `enter` accepts the pointer to each level.
    #[inline(never)]
    pub fn descend(
        &mut self,
        io: &mut dyn Queue,
        root: Pointer,
        index: u32,
        enter: &dyn Fn(&Pointer, usize) -> bool,
    ) -> Result<Path> {
        let mut path = Path {
            pointers: [Pointer::default(); LEVELS],
            level: LEVELS - 1,
            leaf: None,
        };
        path.pointers[path.level] = root;
        while enter(&path.pointers[path.level], path.level)
            && let Some(at) = self.load(io, &path.pointers[path.level], path.level)?
        {
            if path.level == 0 {
                path.leaf = Some(at);
                break;
            }
            path.pointers[path.level - 1] = self.cache.nodes[at].pointer(path.level, index);
            path.level -= 1;
        }
        Ok(path)
    }

    /// The entry of chunk `index` at the end of its path.
    pub fn entry_at(&self, path: &Path, index: u32) -> Entry {
        match path.leaf {
            Some(at) => self.cache.nodes[at].entry(index),
            None => Entry::placeholder(&path.pointers[path.level]),
        }
    }

    /// The leaf that maps chunk `index`. Every read needs one, so this keeps no [`Path`].
    #[inline(always)]
    pub fn leaf(&mut self, io: &mut dyn Queue, root: Pointer, index: u32) -> Result<Leaf> {
        let place = LeafPlace {
            root,
            number: index / node::ENTRIES,
        };
        match self.cache.find_leaf(&place) {
            Some(at) => Ok(Leaf::Cached(at)),
            None => self.walk_to_leaf(io, place),
        }
    }

    #[inline(never)]
    fn walk_to_leaf(&mut self, io: &mut dyn Queue, place: LeafPlace) -> Result<Leaf> {
        let (mut pointer, mut level) = (place.root, LEVELS - 1);
        while pointer.is_stored()
            && let Some(at) = self.load_cached(io, &pointer, level)?
        {
            if level == 0 {
                self.cache.remember_leaf(place, at);
                return Ok(Leaf::Cached(at));
            }
            pointer = self.cache.nodes[at].pointer(level, place.number * node::ENTRIES);
            level -= 1;
        }
        Ok(if pointer.is_hole() {
            Leaf::Hole
        } else {
            Leaf::Lost
        })
    }

    /// Busy unless the checkpoint may submit two more writes.
    pub fn can_write(&self) -> Result<()> {
        ensure(self.writes + 2 <= DEPTH, Error::Busy)
    }

    /// Busy until all of the checkpoint's writes and flushes have completed.
    pub fn barrier(&self) -> Result<()> {
        ensure(self.writes == 0, Error::Busy)
    }

    pub fn write(&mut self, io: &mut dyn Queue, offset: u64, data: &[u8]) {
        self.writes += 1;
        io.write(Tag(Purpose::Checkpoint), offset, data);
    }

    /// Like [`Self::write`], for a volume's data.
    pub fn write_moved(&mut self, io: &mut dyn Queue, offset: u64, data: &[u8]) {
        self.writes += 1;
        io.write(Tag(Purpose::Moved), offset, data);
    }

    pub fn write_both(&mut self, io: &mut dyn Queue, copies: Copies, data: &[u8]) {
        copies
            .into_iter()
            .for_each(|offset| self.write(io, offset, data));
    }

    /// Flushes the disk once the checkpoint's writes have completed.
    pub fn flush(&mut self, io: &mut dyn Queue) -> Result<()> {
        self.barrier()?;
        self.writes += 1;
        io.flush(Tag(Purpose::Checkpoint));
        Ok(())
    }

    /// Stores a new node, unless a hole can stand for it.
    pub fn write_node(
        &mut self,
        io: &mut dyn Queue,
        node: &Node,
        level: usize,
        born: u64,
    ) -> Result<Pointer> {
        self.can_write()?;
        let position = node.highest_position(level);
        if node.is_hole(level) {
            return Ok(Pointer {
                position,
                ..Pointer::default()
            });
        }
        let pointer = Pointer {
            node: self.space.allocate_node()?,
            checksum: (self.checksums.metadata)(&node.0),
            born,
            position,
        };
        self.write_both(
            io,
            self.space
                .node_copies(pointer.node)
                .expect("it was just allocated"),
            &node.0,
        );
        let at = self.cache.insert(pointer, level, State::Ready);
        self.cache.nodes[at].0.copy_from_slice(&node.0);
        Ok(pointer)
    }
}
