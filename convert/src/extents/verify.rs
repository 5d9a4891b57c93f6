//! [Checksums](super::checksums) for those who copy, clear or export whole volumes.
//!
//! Replication keeps the checksums of replicated volumes current. Any other volume may lie on checksums that an
//! earlier volume left behind, so its checksums count only if it has a *stamp*. A snapshot gets one when all of its
//! checksums are written, and loses it when a guest takes it as a local volume.
//!
//! Stamps are kept in the checksum entries of the disk's first MiB, which belongs to no volume. Earlier releases
//! leave those entries alone.

#[cfg(test)]
mod tests;

use core::task::{Poll, ready};

use super::checksums::{BLOCK_BYTES, Checksums, MAX_NOTED, Sum};
use super::table::{BLOCK_SECTORS, DATA_START, MAX_VOLUMES, Table, Volume};
use el2_hyp::volume::{Extent, Sector};
use storage::VolumeName;

/// The most blocks of a chunk.
pub const CHUNK_BLOCKS: usize = MAX_NOTED / BLOCK_BYTES;
/// The most blocks whose checksums one call of [`Eraser::poll`] looks at.
const ERASED_AT_ONCE: usize = 1024;
/// The entries that hold stamps: one for each volume, and one for a volume that is about to join the table.
const STAMPS: u64 = MAX_VOLUMES as u64 + 1;

const _: () = assert!(STAMPS * BLOCK_SECTORS <= DATA_START.0 && CHUNK_BLOCKS <= u16::BITS as usize);

/// A disk's checksums. After `Poll::Pending`, ask again when the disk has answered.
pub trait SumStore {
    /// The checksum of the block that begins at this sector, if it has one.
    fn get(&mut self, at: Sector) -> Poll<Option<Sum>>;

    /// Whether [`CHUNK_BLOCKS`] checksums can be [put](Self::put) now.
    fn can_put(&self) -> bool;

    /// Sets or clears the checksum of the block that begins at this sector.
    fn put(&mut self, at: Sector, sum: Option<Sum>);
}

impl SumStore for Checksums<'_> {
    fn get(&mut self, at: Sector) -> Poll<Option<Sum>> {
        self.find(at)
    }

    fn can_put(&self) -> bool {
        self.has_room()
    }

    fn put(&mut self, at: Sector, sum: Option<Sum>) {
        match sum {
            Some(sum) => self.set(at, sum),
            None => self.clear(at),
        }
    }
}

fn blocks(extent: Extent) -> impl Iterator<Item = Sector> {
    (extent.first().0..extent.end().0)
        .step_by(BLOCK_SECTORS as usize)
        .map(Sector)
}

/// The checksums of a chunk: up to [`CHUNK_BLOCKS`] consecutive blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkSums {
    sums: [Option<Sum>; CHUNK_BLOCKS],
    /// How many were loaded.
    loaded: usize,
}

impl ChunkSums {
    /// No block has one.
    pub const NONE: Self = Self {
        sums: [None; CHUNK_BLOCKS],
        loaded: 0,
    };

    /// Loads those that the disk has for a chunk, starting from [`NONE`](Self::NONE).
    ///
    /// It resumes where it had to wait, since the cache may not hold both pages of a chunk that spans two.
    pub fn load(&mut self, store: &mut impl SumStore, chunk: Extent) -> Poll<()> {
        for (sum, at) in self.sums.iter_mut().zip(blocks(chunk)).skip(self.loaded) {
            *sum = ready!(store.get(at));
            self.loaded += 1;
        }
        Poll::Ready(())
    }

    /// The blocks of `bytes` that fail their checksums, a bit each.
    pub fn mismatches(&self, bytes: &[u8]) -> u16 {
        let pairs = self
            .sums
            .iter()
            .zip(bytes.chunks_exact(BLOCK_BYTES))
            .enumerate();
        pairs.fold(0, |all, (bit, (sum, block))| {
            all | u16::from(sum.is_some_and(|sum| sum != Sum::of(block))) << bit
        })
    }

    /// Gives the blocks that have no checksum that of their `bytes`. The others keep theirs, and so any damage.
    pub fn complete(&mut self, bytes: &[u8]) {
        for (sum, block) in self.sums.iter_mut().zip(bytes.chunks_exact(BLOCK_BYTES)) {
            sum.get_or_insert_with(|| Sum::of(block));
        }
    }

    /// Makes them the checksums of a chunk.
    pub fn store(&self, store: &mut impl SumStore, chunk: Extent) -> Poll<()> {
        if !store.can_put() {
            return Poll::Pending;
        }
        self.sums
            .iter()
            .zip(blocks(chunk))
            .for_each(|(sum, at)| store.put(at, *sum));
        Poll::Ready(())
    }
}

/// A volume's stamp depends on its name and place, so a later volume in the same place does not inherit it.
fn stamp_of(volume: &Volume) -> Sum {
    let mut bytes = [0; size_of::<u64>() + VolumeName::MAX_BYTES];
    let (place, name) = bytes.split_at_mut(size_of::<u64>());
    place.copy_from_slice(&volume.extent().first().0.to_le_bytes());
    let own = volume.name().as_str().as_bytes();
    name[..own.len()].copy_from_slice(own);
    Sum::of(&bytes)
}

/// The first entry for stamps whose value is wanted.
fn find_stamp(
    store: &mut impl SumStore,
    is_wanted: impl Fn(Option<Sum>) -> bool,
) -> Poll<Option<Sector>> {
    for at in (0..STAMPS).map(|entry| Sector(entry * BLOCK_SECTORS)) {
        if is_wanted(ready!(store.get(at))) {
            return Poll::Ready(Some(at));
        }
    }
    Poll::Ready(None)
}

/// Whether a volume has a stamp.
pub fn is_stamped(store: &mut impl SumStore, volume: &Volume) -> Poll<bool> {
    let own = Some(stamp_of(volume));
    find_stamp(store, |it| it == own).map(|at| at.is_some())
}

/// Gives a volume of `table` a stamp, in an entry that none of its volumes uses.
pub fn stamp(store: &mut impl SumStore, table: &Table, volume: &Volume) -> Poll<()> {
    if ready!(is_stamped(store, volume)) {
        return Poll::Ready(());
    }
    let is_free = |it| {
        table
            .volumes()
            .iter()
            .all(|other| it != Some(stamp_of(other)))
    };
    match ready!(find_stamp(store, is_free)) {
        Some(_) if !store.can_put() => return Poll::Pending,
        Some(at) => store.put(at, Some(stamp_of(volume))),
        None => {}
    }
    Poll::Ready(())
}

/// Takes a volume's stamp away and clears its checksums, a slice at a time.
#[derive(Clone, Debug)]
pub struct Eraser {
    volume: Volume,
    next: Sector,
}

impl Eraser {
    /// One that has not begun.
    pub fn new(volume: Volume) -> Self {
        let next = volume.extent().first();
        Self { volume, next }
    }

    /// The volume.
    pub fn volume(&self) -> &Volume {
        &self.volume
    }

    /// Does the next slice. Returns `Poll::Ready` when nothing is left.
    pub fn poll(&mut self, store: &mut impl SumStore) -> Poll<()> {
        let extent = self.volume.extent();
        if self.next == extent.first() {
            let own = Some(stamp_of(&self.volume));
            if let Some(at) = ready!(find_stamp(store, |it| it == own)) {
                ready!(clear(store, at));
            }
        }
        for _ in 0..ERASED_AT_ONCE {
            if self.next >= extent.end() {
                return Poll::Ready(());
            }
            if ready!(store.get(self.next)).is_some() {
                ready!(clear(store, self.next));
            }
            self.next.0 += BLOCK_SECTORS;
        }
        Poll::Pending
    }
}

fn clear(store: &mut impl SumStore, at: Sector) -> Poll<()> {
    if !store.can_put() {
        return Poll::Pending;
    }
    store.put(at, None);
    Poll::Ready(())
}
