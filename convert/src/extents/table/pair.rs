//! Keeping both copies of the table the same, and what to believe when they are not.
//!
//! A change is written to both copies, one after the other, as a *pair*. Earlier releases wrote it to one copy only, so
//! on their disks the other copy holds the table as it was before the last change. The sequence number tells the two
//! apart: a pair has a multiple of [`PAIR_STEP`] and the number after it. Earlier releases read a pair like any other
//! table, and count on from it one by one.

#[cfg(test)]
mod tests;

use super::{COPY_START, Copies, CopyWrite, Table, TableError, codec};

/// The distance between the sequence numbers of consecutive pairs. No disk gets there by single changes.
const PAIR_STEP: u64 = 1 << 32;

/// The state of a table's two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// They are a pair.
    Paired,
    /// Both are whole, but an earlier release wrote them, or a change was interrupted between them.
    Unpaired,
    /// One is damaged, and the table is known to be the current one.
    OneDamaged,
    /// One is damaged, and may have held a change of an earlier release that the other lacks. The table may point at
    /// a volume's former place, or call a volume's sectors free: it must not be used or written unasked.
    MaybeOutdated,
}

/// Whether a copy with this sequence number was written as half of a pair.
fn is_paired(sequence: u64) -> bool {
    sequence >= PAIR_STEP && sequence % PAIR_STEP < 2
}

impl Table {
    /// Reads the table like [`read`](Self::read), and judges its copies. Pass a copy that cannot be read as zeros.
    ///
    /// # Errors
    /// Those of [`read`](Self::read).
    pub fn inspect(copies: &Copies, disk_sectors: u64) -> Result<(Self, Condition), TableError> {
        let table = Self::read(copies, disk_sectors)?;
        let (own, next) = (table.sequence, table.sequence + 1);
        let place = codec::place_of(next);
        let other = &*copies.0[place];
        if let Some(whole) = codec::whole(other, place) {
            // An earlier release may have written its change in the place of a missing second half.
            let is_same = whole
                .decode(disk_sectors)
                .is_ok_and(|it| it.volumes == table.volumes);
            return Ok(
                match is_paired(own) && whole.sequence() == own ^ 1 && is_same {
                    true => (table, Condition::Paired),
                    false => (table, Condition::Unpaired),
                },
            );
        }
        // The damaged copy may be one that an earlier release wrote after the whole one. After a pair it would have
        // overwritten the first half, so a first half that is whole is current.
        let may_be_followed = !is_paired(own) || !own.is_multiple_of(2);
        let restored = |sequence| codec::restore(other, sequence);
        if may_be_followed && let Some(newer) = codec::whole(&restored(next), place) {
            let mut newer = newer.decode(disk_sectors)?;
            // It keeps the whole copy's number, so that the damaged copy is the first to be overwritten.
            newer.sequence = own;
            return Ok((newer, Condition::OneDamaged));
        }
        let is_current = match codec::claimed_sequence(other) {
            _ if !may_be_followed || codec::whole(&restored(own - 1), place).is_some() => true,
            Some(claimed) if claimed == next => false,
            // A half of a pair that is newer was torn, and its change never used.
            Some(claimed) if claimed == own - 1 || is_paired(claimed) => true,
            _ => is_paired(own),
        };
        Ok(match is_current {
            true => (table, Condition::OneDamaged),
            false => (table, Condition::MaybeOutdated),
        })
    }

    /// Both copies of this table. Write and flush the first before the second is touched, and use the change only
    /// after both: a write that is torn anywhere then leaves the old table or the new one.
    pub fn commit_pair(&mut self) -> [CopyWrite; 2] {
        let Some(base) = (self.sequence / PAIR_STEP + 1).checked_mul(PAIR_STEP) else {
            // Only a forged table has such a number.
            return [self.commit(), self.commit()];
        };
        // The copy that this table was read from may be the only whole one, so it comes last.
        let last = codec::place_of(self.sequence);
        let writes = [1 - last, last].map(|place| {
            self.sequence = base + place as u64;
            CopyWrite {
                start: COPY_START[place],
                bytes: codec::encode(self),
            }
        });
        self.sequence = base + 1;
        writes
    }
}
