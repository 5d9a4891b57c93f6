//! The snapshots that were deleted from a volume lately.
//!
//! An owner may lack a snapshot because its disk is old or has no pool. Only a tombstone therefore makes a follower
//! delete one. A copy that has missed more deletions than are remembered keeps the rest.

use super::lineage::Lineage;

/// How many deletions a volume remembers.
const TOMBSTONES: usize = 16;

/// A 32-bit fingerprint of each deleted snapshot's identity, newest first. Unused entries are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tombstones([u32; TOMBSTONES]);

fn fingerprint(id: u64) -> u32 {
    ((id ^ id >> 32) as u32).max(1)
}

impl Tombstones {
    /// Where they are stored in replication's part of a dataset's metadata.
    pub const OFFSET: usize = Lineage::OFFSET + Lineage::BYTES;
    /// Their encoded length.
    pub const BYTES: usize = TOMBSTONES * size_of::<u32>();

    /// Records the deletion of a snapshot.
    pub fn add(&mut self, id: u64) {
        let new = fingerprint(id);
        let replaced = self.0.iter().position(|it| *it == new);
        self.0.copy_within(..replaced.unwrap_or(TOMBSTONES - 1), 1);
        self.0[0] = new;
    }

    /// Whether this snapshot is known to be deleted.
    #[must_use]
    pub fn contains(&self, id: u64) -> bool {
        self.0.contains(&fingerprint(id))
    }

    /// Adds all of `other` as the newest. Doing so again changes nothing.
    pub fn merge(&mut self, other: &Self) {
        for fingerprint in other.0.iter().rev().filter(|it| **it != 0) {
            self.add((*fingerprint).into());
        }
    }

    /// The fingerprint of the last deletion, which every further one changes.
    pub(super) fn newest(&self) -> u32 {
        self.0[0]
    }

    /// Decodes the tombstones at the start of `bytes`.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        let mut all = Self::default();
        for (to, from) in all.0.iter_mut().zip(bytes.as_chunks().0) {
            *to = u32::from_le_bytes(*from);
        }
        all
    }

    /// Encodes the tombstones.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; _];
        bytes.copy_from_slice(self.0.map(u32::to_le_bytes).as_flattened());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_keeps_the_newest_and_can_be_repeated() {
        let [mut own, mut other] = [Tombstones::default(); 2];
        (1..=16).for_each(|id| own.add(id << 40));
        [1, 20, 21].iter().for_each(|id| other.add(id << 40));
        own.merge(&other);
        let once = Tombstones::read(&own.to_bytes());
        own.merge(&other);
        assert_eq!(own, once);
        assert_eq!(
            [1, 2, 3, 4, 21].map(|id| own.contains(id << 40)),
            [true, false, false, true, true]
        );
    }
}
