//! Proves that two copies hold the same version of a block, which a repair has to know.
//!
//! Equal checksums do not prove that. Blocks that a pool of version 1 has written have a CRC-32C, which is the same in
//! all versions of a block that ends in its own, as ext4's metadata does. The proof is a point in a shared
//! [history](super::lineage) that both copies have reached, and since which neither has changed the block.

use super::lineage::{HISTORIES, History, Lineage};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// A span for each history, and one for the dataset's own identity.
const SPANS: usize = HISTORIES + 1;

/// The block is what history `id` has after each of the writes `first..=last`. The `id` is zero in an unused entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Span {
    id: u64,
    first: u32,
    last: u32,
}

impl Span {
    /// The span of a block at `sector` that was last changed with the stamp `changed_at`.
    fn of(history: &History, sector: u64, changed_at: u64) -> Option<Self> {
        let first = changed_at.saturating_sub(history.stamp(0) - 1).div_ceil(2);
        let first = u32::try_from(first).ok()?;
        let is_covered = history.limit().is_none_or(|limit| sector < limit);
        (is_covered && first <= history.reach).then_some(Self {
            id: history.id,
            first,
            last: history.reach,
        })
    }

    fn intersection(&self, other: &Self) -> Option<Self> {
        let first = self.first.max(other.first);
        let last = self.last.min(other.last);
        let id = self.id;
        (id != 0 && id == other.id && first <= last).then_some(Self { id, first, last })
    }
}

/// The points in time whose contents a block is known to have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BlockVersion([Span; SPANS]);

impl BlockVersion {
    /// Its encoded length.
    pub const BYTES: usize = SPANS * (size_of::<u64>() + 2 * size_of::<u32>());

    /// The version of the block at `sector`, which was last changed with the stamp `changed_at` or a lower one. Its
    /// dataset has this `lineage`, and `stamp` as its highest.
    #[must_use]
    pub fn new(lineage: Lineage, stamp: u64, sector: u64, changed_at: u64) -> Self {
        let mut version = Self::default();
        for (span, history) in version.0.iter_mut().zip(lineage.histories(stamp)) {
            *span = Span::of(&history, sector, changed_at).unwrap_or_default();
        }
        version
    }

    /// Adds that the block belongs to the snapshot or template with this identity, all of whose copies are equal.
    #[must_use]
    pub fn in_snapshot(mut self, id: u64) -> Self {
        self.0[HISTORIES] = Span {
            id,
            ..Span::default()
        };
        self
    }

    /// The points that both versions have. Of a block's versions before and after a read, it is that of the data.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let shared = |own: Span| other.0.iter().find_map(|it| own.intersection(it));
        Self(self.0.map(|own| shared(own).unwrap_or_default()))
    }

    /// Whether the two blocks are proven to have been written with the same bytes.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.intersection(other) != Self::default()
    }

    /// Encodes the version.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; _];
        let fits = self.put(&mut Writer::new(&mut bytes));
        debug_assert!(fits.is_ok(), "a version has a fixed length");
        bytes
    }

    /// Decodes the version at the start of `bytes`. It matches nothing if they are too few.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        Self::get(&mut Reader::new(bytes)).unwrap_or_default()
    }
}

impl Wire for BlockVersion {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.0.iter().try_for_each(|span| {
            span.id.put(to)?;
            span.first.put(to)?;
            span.last.put(to)
        })
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut version = Self::default();
        for span in &mut version.0 {
            span.id = Wire::get(from)?;
            span.first = Wire::get(from)?;
            span.last = Wire::get(from)?;
        }
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::SEGMENT_SECTORS;

    /// A block in a copy of history 7 that began at the stamp `base`, which is even. The other stamps count from there.
    fn version(base: u64, stamp: u64, changed_at: u64) -> BlockVersion {
        let lineage = Lineage::seeded(7, base - 1);
        BlockVersion::new(lineage, base + stamp, 0, base + changed_at)
    }

    #[test]
    fn a_copy_that_is_behind_matches_only_if_it_has_the_blocks_last_write() {
        let own = version(10, 18, 6);
        assert!(own.matches(&version(100, 6, 6)));
        assert!(!own.matches(&version(100, 4, 4)));
        assert!(
            !own.matches(&version(100, 5, 5)),
            "it has a part of that write"
        );
        assert_eq!(BlockVersion::read(&own.to_bytes()), own);
    }

    #[test]
    fn a_copy_that_is_ahead_matches_only_if_it_has_not_changed_the_block() {
        let own = version(10, 6, 0);
        assert!(own.matches(&version(100, 18, 6)));
        assert!(!own.matches(&version(100, 18, 8)));
        assert!(
            !own.matches(&version(100, 7, 7)),
            "it was written outside the history"
        );
    }

    #[test]
    fn without_a_shared_history_or_snapshot_nothing_matches() {
        let unknown = BlockVersion::new(Lineage::default(), 1, 0, 1);
        let other = BlockVersion::new(Lineage::seeded(8, 9), 10, 0, 0);
        assert!(!unknown.matches(&unknown));
        assert!(!version(10, 0, 0).matches(&other));
        assert!(unknown.in_snapshot(3).matches(&other.in_snapshot(3)));
        assert!(!unknown.in_snapshot(3).matches(&other.in_snapshot(4)));
    }

    #[test]
    fn an_interrupted_resync_proves_only_what_it_has_passed() {
        let mut lineage = Lineage::default();
        lineage.begin(History::new(7, SEGMENT_SECTORS), 1);
        let at = |sector| BlockVersion::new(lineage, 1, sector, 1);
        assert!(version(10, 0, 0).matches(&at(SEGMENT_SECTORS - 8)));
        assert!(!version(10, 0, 0).matches(&at(SEGMENT_SECTORS)));
    }
}
