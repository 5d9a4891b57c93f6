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
//!
//! The same entries prove that a copy has not diverged.

use core::cmp::Reverse;

use super::SEGMENT_SECTORS;
use crate::ids::BoardSet;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// How many histories a volume remembers.
pub(super) const HISTORIES: usize = 5;
/// The encoded length of one.
const HISTORY_BYTES: usize = 24;
/// The bit of the encoded `segments` that marks a resume point. Release 0.3.0 may have set the next two.
const RESUME_POINT: u32 = 1 << 31;
/// The `segments` of a history that covers the whole volume. Such a one is encoded with the following bits and its
/// [`Participants`] cleared, which still leaves more segments than any volume has.
const WHOLE: u32 = (1 << 29) - 1;
const CONTINUES: u32 = 1 << 16;
const FINAL: u32 = 1 << 17;
const RECEIPT: u32 = 1 << 18;
const LOCAL_WRITES: u32 = 1 << 19;
const MARKS: u32 = (LOCAL_WRITES << 1) - 1;
/// The flush limit of a history in which any write may have been flushed.
pub(super) const NO_FLUSH_LIMIT: u32 = u32::MAX;
/// The newest history stays, and so does the one before, in case another copy has missed the newest.
const ALWAYS_KEPT: usize = 2;
/// So many resume points of an unfinished resync are worth keeping, for the same reason.
const USEFUL_RESUME_POINTS: usize = 2;

/// The boards whose complete copies take part in a history, with a bit for each board number modulo 16. It only decides
/// which history is forgotten, so boards that share a bit risk no data.
pub(super) type Participants = u16;

pub(super) fn participants(boards: BoardSet) -> Participants {
    let bit = |board: usize| 1 << (board % Participants::BITS as usize);
    boards.iter().fold(0, |bits, it| bits | bit(it.at()))
}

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
    pub participants: Participants,
    /// No write, of a guest or of a resync, lies between this copy's previous history and this one.
    pub continues: bool,
    /// No write beyond the reach was ever acknowledged.
    pub is_final: bool,
    /// The entry says nothing about the contents. It only records that these writes are accounted for.
    pub is_receipt: bool,
    /// The volume has been written as a local one after this history.
    has_local_writes: bool,
    /// No flush has covered a write with a higher number. Only the first volume's newest history can have a limit.
    pub flush_limit: u32,
}

impl History {
    /// A history without writes that holds below sector `limit`.
    pub fn new(id: u64, limit: u64) -> Self {
        Self {
            id,
            segments: (limit / SEGMENT_SECTORS).min(WHOLE.into()) as u32,
            flush_limit: NO_FLUSH_LIMIT,
            ..Self::default()
        }
    }

    /// The receipt for this history's writes up to its reach.
    pub fn to_receipt(self) -> Self {
        Self {
            // Any base marks the entry as used.
            base: 2,
            reach: self.reach,
            participants: self.participants,
            is_final: self.is_final,
            is_receipt: true,
            ..Self::new(self.id, u64::MAX)
        }
    }

    /// Whether the copy was complete in this history. One that is being resynced has resume points without
    /// participants.
    pub fn is_complete(&self) -> bool {
        self.segments == WHOLE && (!self.is_resume_point || self.participants != 0)
    }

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
        lineage.begin(History::new(id, u64::MAX), stamp);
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
    pub(super) fn histories(self, stamp: u64) -> impl Iterator<Item = History> {
        self.entries(stamp).filter(|it| !it.is_receipt)
    }

    /// The same, with the receipts.
    pub(super) fn entries(self, stamp: u64) -> impl Iterator<Item = History> {
        self.with_reach(stamp)
            .0
            .into_iter()
            .filter(|it| it.base != 0)
    }

    /// Derives the reach of the newest history from the volume's highest stamp.
    fn with_reach(mut self, stamp: u64) -> Self {
        if let Some(newest) = self.0.first_mut().filter(|it| it.base != 0) {
            newest.reach = u32::try_from(stamp.saturating_sub(newest.base) / 2).unwrap_or(u32::MAX);
        }
        self
    }

    /// Starts `history` in a volume whose highest stamp is `stamp`, and returns its base.
    pub(super) fn begin(&mut self, mut history: History, stamp: u64) -> u64 {
        *self = self.with_reach(stamp);
        let previous = &mut self.0[0];
        history.continues &= previous.base != 0;
        if previous.base != 0 {
            previous.flush_limit = NO_FLUSH_LIMIT;
        }
        history.base = self.outside_stamp(stamp).saturating_add(1);
        self.insert(0, history);
        history.base
    }

    /// Records that the volume is about to be written as a local one, as on a standalone board.
    pub fn note_local_write(&mut self) {
        self.0[0].has_local_writes = self.0[0].base != 0 && self.0[0].segments == WHOLE;
    }

    /// Whether a guest may have written outside the newest history. That happens to a local volume, and to a copy that
    /// `was_alone` in the in-sync set. On others, only repairs and torn writes have odd stamps.
    pub(super) fn may_have_outside_writes(&self, stamp: u64, was_alone: bool) -> bool {
        let [newest, ..] = self.0;
        (was_alone || newest.has_local_writes)
            && !stamp.saturating_sub(newest.base).is_multiple_of(2)
    }

    /// Records that the newest history has no acknowledged write that this copy lacks, and never will.
    pub(super) fn finalize(&mut self) {
        self.0[0].is_final = self.0[0].base != 0 && self.0[0].segments == WHOLE;
    }

    /// Adds a [receipt](History::to_receipt).
    pub(super) fn add_receipt(&mut self, receipt: History) {
        self.insert(1, receipt);
    }

    fn insert(&mut self, at: usize, entry: History) {
        let mut all = [entry; HISTORIES + 1];
        all[..at].copy_from_slice(&self.0[..at]);
        all[at + 1..].copy_from_slice(&self.0[at..]);
        let forgotten = (ALWAYS_KEPT..all.len())
            .min_by_key(|at| (worth(&all[..*at], &all[*at]), Reverse(*at)))
            .unwrap_or(HISTORIES);
        let gap = all[forgotten];
        if !gap.is_receipt
            && let Some(next) = all[..forgotten].iter_mut().rfind(|it| !it.is_receipt)
        {
            next.continues &= gap.continues && gap.reach == 0;
        }
        all.copy_within(forgotten + 1.., forgotten);
        self.0.copy_from_slice(&all[..HISTORIES]);
    }

    /// Records that no flush has covered a write of the newest history after write `number`.
    pub fn set_flush_limit(&mut self, number: u32) {
        if self.0[0].participants != 0 {
            self.0[0].flush_limit = number;
        }
    }

    /// The lineage of a volume whose contents are replaced by those that `self` describes, on an operator's order.
    /// Until then it had the lineage `before` and the highest stamp `stamp`.
    ///
    /// The other copies still hold those writes, and the receipts show that they need not keep them.
    #[must_use]
    pub fn replacing(mut self, before: Self, stamp: u64) -> Self {
        for it in self.0.iter_mut().filter(|it| it.base != 0) {
            (it.participants, it.flush_limit) = (0, NO_FLUSH_LIMIT);
        }
        let before = before.with_reach(stamp).0;
        for (at, it) in before.iter().enumerate().rev() {
            if it.base != 0 && it.is_complete() && (at == 0 || is_last_of_a_copy(&before[..at], it))
            {
                self.add_receipt(it.to_receipt());
            }
        }
        self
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

/// Whether some board has taken part in `entry`, and in none of the `newer` ones.
fn is_last_of_a_copy(newer: &[History], entry: &History) -> bool {
    newer
        .iter()
        .fold(entry.participants, |left, it| left & !it.participants)
        != 0
}

/// How much an entry is needed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Worth {
    Unused,
    /// No other copy can return with it.
    Obsolete,
    /// An old image of a disk may return with it.
    Useful,
    /// An absent copy will return with it, or a resync continues from it.
    Needed,
}

fn worth(newer: &[History], entry: &History) -> Worth {
    let is_whole = |it: &History| it.segments == WHOLE && !it.is_receipt;
    let is_shared = |it: &History| !it.is_resume_point && it.participants.count_ones() > 1;
    let is_obsolete = match entry.is_resume_point {
        true => {
            newer.iter().filter(|it| it.is_resume_point).count() >= USEFUL_RESUME_POINTS
                || newer.iter().any(is_shared)
        }
        false => entry.participants.count_ones() == 1,
    };
    if entry.base == 0 {
        Worth::Unused
    } else if is_last_of_a_copy(newer, entry) || is_whole(entry) && !newer.iter().any(is_whole) {
        Worth::Needed
    } else if is_obsolete {
        Worth::Obsolete
    } else {
        Worth::Useful
    }
}

impl Wire for Lineage {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        let flag = |is_set, bit| if is_set { bit } else { 0 };
        self.0.iter().enumerate().try_for_each(|(at, it)| {
            it.base.put(to)?;
            // A reader that knows no receipts must not take one for the history itself.
            (if it.is_receipt { !it.id } else { it.id }).put(to)?;
            // The newest history's reach follows from the stamp.
            match at {
                0 => flag(it.participants != 0, it.flush_limit).put(to)?,
                _ => it.reach.put(to)?,
            }
            let marks = u32::from(it.participants)
                | flag(it.continues, CONTINUES)
                | flag(it.is_final, FINAL)
                | flag(it.is_receipt, RECEIPT)
                | flag(it.has_local_writes, LOCAL_WRITES);
            let segments = it.segments & !flag(it.segments == WHOLE, marks);
            (segments | flag(it.is_resume_point, RESUME_POINT)).put(to)
        })
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut lineage = Self::default();
        for (at, it) in lineage.0.iter_mut().enumerate() {
            let (base, id) = (u64::get(from)?, u64::get(from)?);
            let (number, bits) = (u32::get(from)?, u32::get(from)?);
            if base == 0 {
                continue;
            }
            let marks = match bits & WHOLE | MARKS == WHOLE {
                true => !bits & MARKS,
                false => 0,
            };
            let (participants, is_receipt) = (marks as Participants, marks & RECEIPT != 0);
            *it = History {
                id: if is_receipt { !id } else { id },
                base,
                reach: if at == 0 { 0 } else { number },
                segments: bits & WHOLE | marks,
                is_resume_point: bits & RESUME_POINT != 0,
                participants,
                continues: marks & CONTINUES != 0,
                is_final: marks & FINAL != 0,
                is_receipt,
                has_local_writes: marks & LOCAL_WRITES != 0,
                flush_limit: match at == 0 && participants != 0 {
                    true => number,
                    false => NO_FLUSH_LIMIT,
                },
            };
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
        let resume_point = |id, limit| History {
            is_resume_point: true,
            ..History::new(id, limit)
        };
        lineage.begin(resume_point(2, u64::MAX), 8);
        for id in 3..20 {
            lineage.begin(resume_point(id, id * SEGMENT_SECTORS), 8);
        }
        let kept: Vec<_> = lineage.histories(8).map(|it| (it.id, it.reach)).collect();
        assert_eq!(kept, [(19, 0), (18, 0), (17, 0), (2, 0), (1, 3)]);
        assert_eq!(Lineage::read(&lineage.to_bytes()), lineage);
    }

    #[test]
    fn the_last_history_of_each_board_is_kept() {
        let (mut lineage, mut stamp) = (Lineage::default(), 0);
        let boards = [0b111, 0b111, 0b011]
            .into_iter()
            .chain([0b001, 0b101].repeat(9));
        for (id, participants) in (1..).zip(boards) {
            let history = History {
                participants,
                continues: true,
                ..History::new(id, u64::MAX)
            };
            lineage.finalize();
            stamp = lineage.begin(history, stamp) + 2;
        }
        let kept: Vec<_> = lineage
            .histories(stamp)
            .map(|it| (it.id, it.continues))
            .collect();
        assert_eq!(
            kept,
            [(21, true), (20, true), (19, false), (17, false), (3, false)]
        );
        assert_eq!(Lineage::read(&lineage.to_bytes()), lineage);
    }

    #[test]
    fn forgetting_a_history_without_writes_keeps_the_link_to_the_one_before() {
        let history = |id, participants| History {
            participants,
            continues: true,
            ..History::new(id, u64::MAX)
        };
        let mut lineage = Lineage::default();
        let stamp = lineage.begin(history(1, 0b11), 0) + 2;
        for id in 2..10 {
            lineage.begin(history(id, 0b01), stamp);
        }
        let kept = Vec::from_iter(lineage.histories(stamp).map(|it| (it.id, it.continues)));
        assert_eq!(
            kept,
            [(9, true), (8, true), (7, true), (6, true), (1, false)]
        );
    }

    #[test]
    fn a_lineage_of_release_0_3_0_has_no_marks_and_no_flush_limit() {
        // The newest history has a flushed write, and the one before is superseded.
        let words =
            [10, 8, 0x3fff_ffff << 32 | 2, 2, 7, 0x5fff_ffff << 32 | 3].map(u64::to_le_bytes);
        let mut bytes = [0; Lineage::BYTES];
        bytes[..2 * HISTORY_BYTES].copy_from_slice(words.as_flattened());
        let expected = [(8, 10, 4), (7, 2, 3)].map(|(id, base, reach)| History {
            base,
            reach,
            ..History::new(id, u64::MAX)
        });
        assert_eq!(Vec::from_iter(Lineage::read(&bytes).entries(18)), expected);
    }

    #[test]
    fn the_encoding_starts_with_the_newest_base() {
        let bytes = Lineage::seeded(9, 5).to_bytes();
        let words = [6, 9, 0x1fff_ffff << 32].map(u64::to_le_bytes);
        assert_eq!(&bytes[..HISTORY_BYTES], words.as_flattened());
    }
}
