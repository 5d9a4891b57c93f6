//! Reads, repairs and writes tree nodes, and bounds the requests for that.

use crate::cache::{Cache, Slot, State};
use crate::error::{Error, Result, ensure};
use crate::io::{Checksum, DEPTH, Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, Copies, Layout, Page};
use crate::node::{self, Entry, LEVELS, Pointer};
use crate::pins::Pins;
use crate::space::Space;

/// Each copy is tried twice before a node counts as damaged.
const READ_ATTEMPTS: usize = 4;

/// The part of a tree's path to a chunk that was followed.
pub struct Path {
    /// The pointer to the node at each level, from `level` up.
    pub pointers: [Pointer; LEVELS],
    pub level: usize,
    /// The leaf's cache slot, if it was reached. It is valid while no other node is loaded.
    pub leaf: Option<usize>,
}

pub struct Store {
    pub layout: Layout,
    pub checksum: Checksum,
    pub space: Space,
    pub cache: Cache,
    pub pins: Pins,
    /// The checkpoint's writes and flushes in flight.
    pub writes: usize,
    loads: usize,
    pub repaired: u64,
    pub damaged_nodes: u64,
}

impl Store {
    pub fn new(layout: Layout, checksum: Checksum) -> Self {
        Self {
            space: Space::new(&layout),
            cache: Cache::new(&layout),
            layout,
            checksum,
            pins: Pins::default(),
            writes: 0,
            loads: 0,
            repaired: 0,
            damaged_nodes: 0,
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
        if let Some(at) = self.cache.find(pointer, level) {
            return match self.cache.slots[at].state {
                State::Reading { .. } => Err(Error::Busy),
                state => Ok((state != State::Damaged).then_some(at)),
            };
        }
        let Some(copies) = self.space.node_copies(pointer.node) else {
            return Ok(None);
        };
        if self.loads < DEPTH {
            self.loads += 1;
            let reading = State::Reading {
                copies,
                attempt: 0,
                pin: self.pins.pin(),
            };
            let at = self.cache.insert(*pointer, level, reading);
            io.read(Tag(Purpose::Node(at as u16)), copies[0], BLOCK_BYTES);
        }
        Err(Error::Busy)
    }

    pub fn is_good(&self, node: &Page, pointer: &Pointer, level: usize) -> bool {
        (self.checksum)(node) == pointer.checksum && node::is_valid(node, level, &self.layout.data)
    }

    /// Takes the completion of a cache slot's request, which failed if there is no `data`.
    pub fn complete(&mut self, io: &mut dyn Queue, slot: u16, data: Option<&[u8]>) {
        let (at, tag) = (usize::from(slot), Tag(Purpose::Node(slot)));
        let Slot {
            pointer,
            level,
            state,
            ..
        } = self.cache.slots[at];
        let (next, pin) = match state {
            State::Reading {
                copies,
                attempt,
                pin,
            } => {
                let other = copies[(attempt + 1) % 2];
                let node = data.and_then(|it| <&Page>::try_from(it).ok());
                let next = if let Some(node) = node.filter(|it| self.is_good(it, &pointer, level)) {
                    self.cache.nodes[at].copy_from_slice(node);
                    if attempt == 0 {
                        State::Ready
                    } else {
                        io.write(tag, other, node);
                        State::Repairing { pin }
                    }
                } else if attempt + 1 < READ_ATTEMPTS {
                    io.read(tag, other, BLOCK_BYTES);
                    State::Reading {
                        copies,
                        attempt: attempt + 1,
                        pin,
                    }
                } else {
                    self.damaged_nodes += 1;
                    State::Damaged
                };
                (next, pin)
            }
            State::Repairing { pin } => {
                self.repaired += u64::from(data.is_some());
                (State::Ready, pin)
            }
            _ => unreachable!("a request completes once"),
        };
        self.cache.slots[at].state = next;
        if matches!(next, State::Ready | State::Damaged) {
            self.loads -= 1;
            self.pins.unpin(pin);
        }
    }

    /// Follows the path to chunk `index` for as long as `enter` accepts the pointer to each level.
    pub fn descend(
        &mut self,
        io: &mut dyn Queue,
        root: Pointer,
        index: u32,
        enter: impl Fn(&Pointer, usize) -> bool,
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
            path.pointers[path.level - 1] = Pointer::get(&self.cache.nodes[at], path.level, index);
            path.level -= 1;
        }
        Ok(path)
    }

    /// The entry of chunk `index` at the end of its path.
    pub fn entry_at(&self, path: &Path, index: u32) -> Entry {
        match path.leaf {
            Some(at) => Entry::get(&self.cache.nodes[at], index),
            None => Entry::placeholder(&path.pointers[path.level]),
        }
    }

    pub fn entry(&mut self, io: &mut dyn Queue, root: Pointer, index: u32) -> Result<Entry> {
        let path = self.descend(io, root, index, |_, _| true)?;
        Ok(self.entry_at(&path, index))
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
        node: &Page,
        level: usize,
        born: u64,
    ) -> Result<Pointer> {
        self.can_write()?;
        let position = node::highest_position(node, level);
        if node::is_hole(node, level) {
            return Ok(Pointer {
                position,
                ..Pointer::default()
            });
        }
        let pointer = Pointer {
            node: self.space.allocate_node()?,
            checksum: (self.checksum)(node),
            born,
            position,
        };
        self.write_both(
            io,
            self.space
                .node_copies(pointer.node)
                .expect("it was just allocated"),
            node,
        );
        let at = self.cache.insert(pointer, level, State::Ready);
        self.cache.nodes[at].copy_from_slice(node);
        Ok(pointer)
    }
}
