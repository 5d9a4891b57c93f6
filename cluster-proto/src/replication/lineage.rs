//! What a volume in a pool knows durably about its past, so that two copies can tell where they may differ.
//!
//! A *history* is a sequence of numbered writes that starts from contents on which all its copies agree. It has a
//! random identity. The pool keeps a *stamp* with each chunk, and a volume's stamps never decrease. Write `n` of a
//! history is stamped `base + 2n`, where `base` exceeds all earlier stamps of that copy. Every other change gets an
//! [odd stamp](Lineage::outside_stamp). A copy's highest stamp therefore shows how far it has come, its *reach*.
//!
//! **For each `n` up to its reach, a copy equals the history after write `n`, except in chunks stamped higher than
//! `base + 2n`.** No write, power cut, rollback or restored card can make that false, so nothing ever has to be
//! invalidated.

use super::SEGMENT_SECTORS;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// How many histories a volume remembers.
pub(super) const HISTORIES: usize = 5;
/// The encoded length of one.
const HISTORY_BYTES: usize = 24;
/// The bit of the encoded `segments` that marks a resume point.
const RESUME_POINT: u32 = 1 << 31;
/// The one that marks a superseded history.
const SUPERSEDED: u32 = 1 << 30;
/// The one that marks the history with the last flushed write. That write's number is encoded in place of the newest
/// history's reach, which follows from the stamp.
const FLUSHED: u32 = 1 << 29;
/// The `segments` of a history that covers the whole volume.
const WHOLE: u32 = FLUSHED - 1;

/// The identity that history `id` has in one volume. Each gets its own, since two volumes could swap names.
pub(super) fn volume_history_id(id: u64, volume: u8) -> u64 {
    id ^ u64::from(volume) << 56
}

/// One copy's part in a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub id: u64,
    /// Even, and zero in an unused entry.
    base: u64,
    pub reach: u32,
    /// The number of segments at the volume's start for which the history holds.
    segments: u32,
    /// It only records how far a resync has come, and is forgotten first.
    pub is_resume_point: bool,
    /// The copy has been resynced or rolled back since, so its reach no longer says which writes it lacks.
    pub is_superseded: bool,
    /// The last write that all members are known to have flushed. It is zero in all histories but one.
    pub flushed: u32,
}

impl History {
    /// The lowest stamp of a chunk that may differ from the history after write `number`.
    pub fn stamp(&self, number: u32) -> u64 {
        self.base.saturating_add(2 * u64::from(number) + 1)
    }

    /// The sector from which on the history does not hold, unless it covers the whole volume.
    pub fn limit(&self) -> Option<u64> {
        (self.segments != WHOLE).then_some(u64::from(self.segments) * SEGMENT_SECTORS)
    }
}

/// A volume's latest histories, newest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lineage([History; HISTORIES]);

impl Lineage {
    /// Where it is stored in replication's part of a dataset's metadata.
    pub const OFFSET: usize = 32;
    /// Its encoded length. The first 8 bytes are the newest base.
    pub const BYTES: usize = HISTORIES * HISTORY_BYTES;

    /// The lineage of a new volume whose highest stamp is `stamp`. Volumes with the same `id` must have the same bytes.
    #[must_use]
    pub fn seeded(id: u64, stamp: u64) -> Self {
        let mut lineage = Self::default();
        lineage.begin(id, stamp, u64::MAX, false);
        lineage
    }

    /// The stamp for a change that belongs to no history, if the volume's highest is `stamp`.
    #[must_use]
    pub fn outside_stamp(&self, stamp: u64) -> u64 {
        stamp.max(self.0[0].base) | 1
    }

    /// A number that two copies share only if they have the same bytes, or zero if there is none.
    #[must_use]
    pub fn version(&self, stamp: u64) -> u64 {
        let newest = self.0[0];
        let progress = stamp.saturating_sub(newest.base);
        match newest.limit().is_none() && progress.is_multiple_of(2) {
            true => newest.id.wrapping_add(progress),
            false => 0,
        }
    }

    /// The histories of a volume whose highest stamp is `stamp`, newest first.
    pub(super) fn histories(mut self, stamp: u64) -> impl Iterator<Item = History> {
        self.update_reach(stamp);
        self.0.into_iter().filter(|it| it.base != 0)
    }

    fn update_reach(&mut self, stamp: u64) {
        let newest = &mut self.0[0];
        newest.reach = u32::try_from(stamp.saturating_sub(newest.base) / 2).unwrap_or(u32::MAX);
    }

    /// Starts a history that holds below sector `limit`, and returns its base.
    pub(super) fn begin(&mut self, id: u64, stamp: u64, limit: u64, is_resume_point: bool) -> u64 {
        self.update_reach(stamp);
        let base = self.outside_stamp(stamp).saturating_add(1);
        // The newest stays in case the other copy misses this one, and the newest whole one covers the rest.
        let whole = self.0.iter().position(|it| it.limit().is_none());
        let outdated = (1..HISTORIES).rfind(|at| self.0[*at].is_resume_point && Some(*at) != whole);
        self.0.copy_within(..outdated.unwrap_or(HISTORIES - 1), 1);
        self.0[0] = History {
            id,
            base,
            reach: 0,
            segments: (limit / SEGMENT_SECTORS).min(WHOLE.into()) as u32,
            is_resume_point,
            ..History::default()
        };
        base
    }

    /// Records that all members have flushed write `number` of the newest history. Zero changes nothing.
    pub fn note_flushed(&mut self, number: u32) {
        if number > 0 {
            self.0.iter_mut().for_each(|it| it.flushed = 0);
            self.0[0].flushed = number;
        }
    }

    /// Records that the volume's contents are replaced by a resync or a rollback.
    pub fn supersede(&mut self) {
        for it in self.0.iter_mut().filter(|it| it.base != 0) {
            (it.is_superseded, it.flushed) = (true, 0);
        }
    }

    /// Decodes the lineage at the start of `bytes`. It is empty if they are zeros, or too few.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Self {
        Self::get(&mut Reader::new(bytes)).unwrap_or_default()
    }

    /// Encodes the lineage.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; _];
        let fits = self.put(&mut Writer::new(&mut bytes));
        debug_assert!(fits.is_ok(), "a lineage has a fixed length");
        bytes
    }
}

impl Wire for Lineage {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        let flushed = self.0.iter().fold(0, |last, it| it.flushed.max(last));
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        self.0.iter().enumerate().try_for_each(|(at, it)| {
            it.base.put(to)?;
            it.id.put(to)?;
            (if at == 0 { flushed } else { it.reach }).put(to)?;
            let flags = flag(it.is_resume_point, RESUME_POINT)
                | flag(it.is_superseded, SUPERSEDED)
                | flag(it.flushed > 0, FLUSHED);
            (it.segments | flags).put(to)
        })
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut lineage = Self::default();
        let mut flushed = None;
        for it in &mut lineage.0 {
            (it.base, it.id, it.reach) = (Wire::get(from)?, Wire::get(from)?, Wire::get(from)?);
            let segments = u32::get(from)?;
            (it.segments, it.is_resume_point) = (segments & WHOLE, segments & RESUME_POINT != 0);
            it.is_superseded = segments & SUPERSEDED != 0;
            let flushed = *flushed.get_or_insert_with(|| core::mem::take(&mut it.reach));
            it.flushed = if segments & FLUSHED != 0 { flushed } else { 0 };
        }
        Ok(lineage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outside_changes_never_extend_the_reach() {
        let lineage = Lineage::seeded(77, 5);
        for (stamp, reach) in [(5, 0), (12, 3)] {
            let outside = lineage.outside_stamp(lineage.outside_stamp(stamp));
            let history = lineage.histories(outside).next().expect("it was seeded");
            assert_eq!(history.reach, reach);
            assert!(outside >= history.stamp(reach));
            assert!(lineage.version(stamp) != 0 && lineage.version(outside) == 0);
        }
        assert_eq!(lineage.version(12), Lineage::seeded(77, 101).version(108));
        assert_eq!(Lineage::default().version(4), 0);
    }

    #[test]
    fn resume_points_do_not_push_out_other_histories() {
        let mut lineage = Lineage::seeded(1, 0);
        lineage.note_flushed(2);
        lineage.begin(2, 8, u64::MAX, true);
        for id in 3..20 {
            lineage.begin(id, 8, id * SEGMENT_SECTORS, true);
        }
        let kept: Vec<_> = lineage.histories(8).map(|it| (it.id, it.reach)).collect();
        assert_eq!(kept, [(19, 0), (18, 0), (2, 0), (1, 3)]);
        assert_eq!(Lineage::read(&lineage.to_bytes()), lineage);
    }

    #[test]
    fn the_encoding_starts_with_the_newest_base() {
        let bytes = Lineage::seeded(9, 5).to_bytes();
        let words = [6, 9, 0x1fff_ffff << 32].map(u64::to_le_bytes);
        assert_eq!(&bytes[..HISTORY_BYTES], words.as_flattened());
    }
}
