//! The write intents and the barrier number as the disk stores them.

/// The bits of a record that identify the volumes' layout.
const LAYOUT_MASK: u32 = (1 << 24) - 1;
/// Set in every record. A board of an earlier release leaves zeros in its place.
const PRESENT: u32 = 1 << 24;
/// See [`IntentRecord::is_tracked`].
const TRACKED: u32 = 1 << 25;

/// What is stored behind a replica's [metadata](crate::replication::ReplicaMetadata).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntentRecord {
    /// The regions whose checksums may be stale, one bit each.
    pub(super) regions: u64,
    /// The number of the last barrier that the disk has completed, or 0 if that is not known.
    pub(super) barrier_number: u32,
    /// Identifies the places and sizes of the volumes for which `regions` was computed.
    pub(super) layout: u32,
    /// Every stale checksum belongs to a write that the other members still have in their maps of changes.
    pub(super) is_tracked: bool,
}

impl IntentRecord {
    /// The size of a record on the disk.
    pub const BYTES: usize = 16;

    /// Encodes the record for the disk.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let head = self.layout | PRESENT | if self.is_tracked { TRACKED } else { 0 };
        let mut bytes = [0; Self::BYTES];
        bytes[..4].copy_from_slice(&head.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.barrier_number.to_le_bytes());
        bytes[8..].copy_from_slice(&self.regions.to_le_bytes());
        bytes
    }

    /// Decodes the record at the start of `bytes`. Returns `None` if the mark was written without one.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = bytes.split_first_chunk()?;
        let (barrier_number, rest) = rest.split_first_chunk()?;
        let head = u32::from_le_bytes(*head);
        (head & PRESENT != 0).then_some(Self {
            regions: u64::from_le_bytes(*rest.first_chunk()?),
            barrier_number: u32::from_le_bytes(*barrier_number),
            layout: head & LAYOUT_MASK,
            is_tracked: head & TRACKED != 0,
        })
    }

    /// Combines the records of two volumes of one replica, which differ if power failed between their writes.
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            regions: self.regions | other.regions,
            barrier_number: self.barrier_number.min(other.barrier_number),
            layout: self.layout,
            is_tracked: self.is_tracked && other.is_tracked,
        }
    }
}
