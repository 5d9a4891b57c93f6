//! Reads and verifies all that the trees hold, at the caller's pace.
//!
//! Snapshots come first, oldest first, and then volumes. Each skips what it has inherited from an ancestor that the
//! scrub includes. Datasets that are created meanwhile are ignored, so taking or deleting snapshots hides nothing.

use core::ops::Range;

use super::{Extent, Pool, Read};
use crate::catalog::{Dataset, DatasetId, Properties};
use crate::checkpoint::sums::ChunkSums;
use crate::codec::{Reader, Writer};
use crate::error::{Error, Result, ensure};
use crate::io::{Purpose, Queue, Tag};
use crate::layout::{BLOCK_BYTES, CHUNK_BLOCKS};
use crate::node::{self, LEVELS, Pointer};
use crate::record::Lsn;
use crate::store::Path;

/// The rank of a cursor that has passed all datasets.
const END: u64 = u64::MAX;

/// What a scrub reads. Either kind gives unverified blocks their checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScrubScope {
    /// All data, and both copies of all nodes. The tables and the superblock are written afresh.
    #[default]
    Everything,
    /// Only the chunks that have unverified blocks.
    Unverified,
}

/// How far a scrub has come. It stays valid whatever happens to the pool, restarts included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubCursor {
    /// The LSN at which the scrub started.
    started: u64,
    /// The current dataset's [`rank`].
    rank: u64,
    slot: u16,
    block: u32,
    /// How many nodes on the path to `block` have been dealt with, from the root down.
    nodes: u8,
    scope: ScrubScope,
}

impl ScrubCursor {
    /// The size of an encoded cursor.
    pub const BYTES: usize = 24;

    /// Encodes it, for [`Pool::set_pool_metadata`].
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        Writer(&mut bytes)
            .u64(self.started)
            .u64(self.rank)
            .u16(self.slot)
            .u32(self.block)
            .u8(self.nodes)
            .u8(self.scope as u8);
        bytes
    }

    /// Decodes it. Any bytes are harmless.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; Self::BYTES]) -> Self {
        let mut from = Reader(bytes);
        Self {
            started: from.u64(),
            rank: from.u64(),
            slot: from.u16(),
            block: from.u32(),
            nodes: from.u8(),
            scope: if from.u8() == 0 {
                ScrubScope::Everything
            } else {
                ScrubScope::Unverified
            },
        }
    }

    fn advance(&mut self, block: u32) {
        (self.block, self.nodes) = (block, 0);
    }

    /// A deleted snapshot stays in the catalog while it has several children, and is read once for all of them.
    #[inline(never)]
    fn covers(&self, dataset: &Dataset, includes: Filter<'_>) -> bool {
        dataset.created < self.started
            && dataset.tree.reaped == 0
            && (dataset.properties.is_snapshot() || !dataset.is_deleted)
            && (self.scope == ScrubScope::Everything || dataset.tree.unverified > 0)
            && includes(&dataset.properties)
    }
}

/// The outcome of a scrub's step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// The scrub has advanced.
    Checked {
        /// What it has read from the disk for that: at most a chunk, and often nothing.
        bytes: u32,
    },
    /// Blocks are lost, unreadable or fail their checksums. This is reported for each dataset that shares them.
    Damaged {
        /// The volume or snapshot.
        dataset: DatasetId,
        /// Its blocks, all in one chunk.
        blocks: Range<u32>,
    },
    /// The scrub is over, and its repairs and checksums are durable.
    Finished,
}

type Filter<'a> = &'a dyn Fn(&Properties) -> bool;

const SKIPPED: Scrubbed = Scrubbed::Checked { bytes: 0 };

/// Orders datasets so that each follows its ancestors.
fn rank(dataset: &Dataset) -> u64 {
    u64::from(!dataset.properties.is_snapshot()) << 63 | dataset.created
}

/// Identifies damage in all datasets that share it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    Block {
        address: u32,
        checksum: u32,
    },
    /// So many blocks are lost according to this node, or because of it.
    Lost {
        node: Pointer,
        count: u32,
    },
}

impl Damage {
    fn first_block(read: &Read) -> Self {
        Self::Block {
            address: read.address,
            checksum: read.checksums()[0],
        }
    }

    fn lost(path: &Path, count: u32) -> Self {
        let node = path
            .pointers
            .into_iter()
            .find(Pointer::is_stored)
            .unwrap_or_default();
        Self::Lost { node, count }
    }

    fn blocks(self, first: u32) -> Range<u32> {
        match self {
            Self::Block { .. } => first..first + 1,
            Self::Lost { count, .. } => first..first + count,
        }
    }
}

#[derive(Clone, Copy, Default)]
enum Finding {
    #[default]
    None,
    /// The disk has failed a read of several blocks, so the first is tried alone.
    Unclear,
    /// So many blocks are good.
    Good(u32),
    /// It has yet to be reported for the datasets from this slot on.
    Bad(Damage, u16),
}

/// The read of a scrub. It ends without the caller, so a scrub that pauses holds up no checkpoint.
#[derive(Default)]
pub struct Scrubber {
    read: Option<Read>,
    /// Where `finding` and `sums` apply.
    cursor: ScrubCursor,
    finding: Finding,
    sums: ChunkSums,
}

impl Pool {
    /// The cursor of a new scrub. Only one can make progress at a time.
    pub fn start_scrub(&mut self, scope: ScrubScope) -> ScrubCursor {
        self.scrubber.finding = Finding::None;
        self.store.cache.forget_damaged();
        ScrubCursor {
            started: self.log.end.lsn,
            scope,
            ..ScrubCursor::default()
        }
    }

    /// Takes one short step of a scrub of the datasets that `includes` accepts.
    ///
    /// # Errors
    /// `Busy`, or the pool's failure.
    #[inline(never)]
    pub fn scrub(
        &mut self,
        io: &mut dyn Queue,
        cursor: &mut ScrubCursor,
        includes: Filter<'_>,
    ) -> Result<Scrubbed> {
        self.failure.map_or(Ok(()), Err)?;
        cursor.started = cursor.started.min(self.log.end.lsn);
        self.apply(Lsn(cursor.started));
        let is_ready = self.scrubber.read.is_none() && !self.store.is_checking;
        ensure(
            is_ready && self.log.start.lsn >= cursor.started,
            Error::Busy,
        )?;
        if self.scrubber.cursor != *cursor {
            (self.scrubber.cursor, self.scrubber.finding) = (*cursor, Finding::None);
        }
        let is_current = |it: &Dataset| {
            rank(it) == cursor.rank
                && cursor.block < it.properties.blocks
                && cursor.covers(it, includes)
        };
        match self.scrubber.finding {
            Finding::Good(count) => {
                if self.scrubber.sums.blocks != 0 {
                    self.checkpoint.sums.push(self.scrubber.sums)?;
                }
                cursor.advance(cursor.block + count);
                Ok(Scrubbed::Checked {
                    bytes: count * BLOCK_BYTES as u32,
                })
            }
            Finding::Bad(damage, slot) => self.report(io, cursor, damage, slot),
            _ if cursor.rank == END => {
                ensure(self.checkpoint.has_served_scrub(), Error::Busy).map(|()| Scrubbed::Finished)
            }
            _ if self.catalog.get(cursor.slot).is_some_and(is_current) => {
                self.scrub_tree(io, cursor, includes)
            }
            _ => {
                self.next_dataset(cursor, includes);
                Ok(SKIPPED)
            }
        }
    }

    fn next_dataset(&mut self, cursor: &mut ScrubCursor, includes: Filter<'_>) {
        let covered = self
            .catalog
            .iter()
            .filter(|it| cursor.covers(it.1, includes));
        let later = covered
            .map(|(slot, it)| (rank(it), slot))
            .filter(|it| *it > (cursor.rank, cursor.slot));
        (cursor.rank, cursor.slot) = later.min().unwrap_or((END, 0));
        cursor.advance(0);
        if cursor.rank == END {
            self.checkpoint.sums.is_draining = true;
            self.checkpoint.rewrites_tables |= cursor.scope == ScrubScope::Everything;
        }
    }

    /// Checks the next node at the cursor, starts to read its blocks, or skips them.
    fn scrub_tree(
        &mut self,
        io: &mut dyn Queue,
        cursor: &mut ScrubCursor,
        includes: Filter<'_>,
    ) -> Result<Scrubbed> {
        let (dataset, index) = (&self.catalog[cursor.slot], cursor.block / CHUNK_BLOCKS);
        let mut ancestors =
            core::iter::successors(Some(dataset), |it| self.catalog.get(it.tree.parent?)).skip(1);
        let inherited = ancestors
            .find(|it| cursor.covers(it, includes))
            .map_or(0, |it| it.created);
        let path = self
            .store
            .descend(io, dataset.tree.root, index, &|it, _| it.born > inherited)?;
        let is_complete = cursor.scope == ScrubScope::Everything;
        for level in (path.level..LEVELS).rev().skip(cursor.nodes.into()) {
            let (pointer, start) = (&path.pointers[level], node::span(level, index).start);
            if is_complete && pointer.born > inherited && start * CHUNK_BLOCKS == cursor.block {
                self.store.check_copies(io, pointer, level)?;
                cursor.nodes = (LEVELS - level) as u8;
                return Ok(Scrubbed::Checked {
                    bytes: 2 * BLOCK_BYTES as u32,
                });
            }
        }
        let (entry, last) = (
            self.store.entry_at(&path, index),
            &path.pointers[path.level],
        );
        let is_lost = entry.lost != 0 && (!last.is_stored() || last.born > inherited);
        let is_own = entry.chunk != 0 && entry.born > inherited;
        let is_wanted = if is_complete {
            is_own || is_lost
        } else {
            is_own && entry.unverified != 0
        };
        if !is_wanted {
            cursor.advance(path.end(index) * CHUNK_BLOCKS);
            return Ok(SKIPPED);
        }
        let end = match self.scrubber.finding {
            Finding::Unclear => cursor.block + 1,
            _ => dataset.properties.blocks,
        };
        // The log has to be consulted: a checkpoint may be overwriting the tree's blocks.
        match self.locate(io, cursor.slot, cursor.block..end)? {
            Extent::Zeros(count) => cursor.advance(cursor.block + count),
            Extent::Lost(count) => {
                self.scrubber.finding = Finding::Bad(Damage::lost(&path, count), 0)
            }
            Extent::Data(read) => {
                io.read(
                    Tag(Purpose::Scrub),
                    read.offset(),
                    read.checksums().len() * BLOCK_BYTES,
                );
                self.scrubber.read = Some(read);
            }
        }
        Ok(SKIPPED)
    }

    /// Takes the completion of the scrub's read, which failed if there is no `data`.
    #[inline(never)]
    pub(super) fn complete_scrub(&mut self, data: Option<&[u8]>) {
        let Scrubber {
            read,
            cursor,
            finding,
            sums,
        } = &mut self.scrubber;
        let read = read.take().expect("a request completes once");
        let (first, mut good) = ((cursor.block % CHUNK_BLOCKS) as usize, 0);
        (sums.index, sums.chunk, sums.blocks) =
            (cursor.block / CHUNK_BLOCKS, read.address / CHUNK_BLOCKS, 0);
        for block in data.unwrap_or_default().as_chunks::<BLOCK_BYTES>().0 {
            if read.unverified & 1 << good != 0 {
                sums.checksums[first + good] = (self.store.data_checksum)(block);
                sums.blocks |= 1 << (first + good);
            } else if !read.accepts(good, block, self.store.checksums) {
                break;
            }
            good += 1;
        }
        *finding = match good {
            0 if data.is_none() && read.checksums().len() > 1 => Finding::Unclear,
            0 => Finding::Bad(Damage::first_block(&read), 0),
            _ => Finding::Good(good as u32),
        };
        self.finish_read(read);
    }

    /// Looks for damage in the first dataset from slot `from` on.
    #[cold]
    fn report(
        &mut self,
        io: &mut dyn Queue,
        cursor: &mut ScrubCursor,
        damage: Damage,
        from: u16,
    ) -> Result<Scrubbed> {
        let blocks = damage.blocks(cursor.block);
        let Some((slot, found)) = self
            .catalog
            .iter_from(from)
            .find(|it| !it.1.is_deleted && blocks.end <= it.1.properties.blocks)
        else {
            cursor.advance(blocks.end);
            return Ok(SKIPPED);
        };
        let dataset = DatasetId {
            slot,
            created: found.created,
        };
        let path =
            self.store
                .descend(io, found.tree.root, blocks.start / CHUNK_BLOCKS, &|_, _| {
                    true
                })?;
        let is_damaged = match self.locate(io, slot, blocks.clone())? {
            Extent::Zeros(_) => false,
            Extent::Lost(count) => {
                damage == Damage::lost(&path, count)
                    || slot == cursor.slot && count as usize == blocks.len()
            }
            Extent::Data(read) => {
                let is_same = damage == Damage::first_block(&read);
                self.finish_read(read);
                is_same
            }
        };
        self.scrubber.finding = Finding::Bad(damage, slot + 1);
        Ok(if is_damaged {
            Scrubbed::Damaged { dataset, blocks }
        } else {
            SKIPPED
        })
    }
}
