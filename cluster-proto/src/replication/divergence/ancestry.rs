//! Proves from two [lineages](crate::replication::lineage) that overwriting a copy of a volume loses nothing.
//!
//! A complete entry of a lineage says that the history's writes up to its reach are *accounted for*: the copy has them,
//! or the guest has overwritten them, or whatever replaced them has first kept them, or had this proof. That stays true
//! through resyncs and rollbacks, so entries are never withdrawn. They can only be forgotten, and then there is no
//! proof.

use crate::manifest::MAX_GUEST_VOLUMES;
use crate::replication::lineage::{History, Lineage, volume_history_id};
use crate::replication::pool::{Dataset, MAX_SNAPSHOTS, PoolVolumes};

/// A follower's copy of one volume.
pub(super) struct VolumeCopy {
    pub lineage: Lineage,
    /// Its highest stamp.
    pub stamp: u64,
    /// It was the only member of the in-sync set, or no replica at all.
    pub was_alone: bool,
    /// A history's identity in this volume, and its flush limit.
    pub flush_limit: Option<(u64, u32)>,
}

impl VolumeCopy {
    /// Whether the source `accounts_for` every write of this copy that a flush may have covered.
    pub fn is_ancestor(&self, mut accounts_for: impl FnMut(u64, u32) -> bool) -> bool {
        // Nothing has ever been written to it.
        if self.stamp == 0 {
            return true;
        }
        let mut histories = self.lineage.histories(self.stamp);
        // An owner starts a history before the guest writes, but in release 0.3.0 only one with a follower did.
        let Some(mut newest) = histories.next() else {
            return !self.was_alone;
        };
        if (self.lineage).may_have_outside_writes(self.stamp, self.was_alone) {
            return false;
        }
        // What a sole copy has acknowledged exists nowhere else, so it is kept even if it was not flushed.
        if let Some((_, limit)) = self
            .flush_limit
            .filter(|it| it.0 == newest.id && !self.was_alone)
        {
            newest.reach = newest.reach.min(limit);
        }
        for history in [newest].into_iter().chain(histories) {
            if accounts_for(history.id, history.reach) {
                return true;
            }
            if history.reach > 0 || !history.continues {
                break;
            }
        }
        false
    }
}

fn covers(entry: &History, id: u64, write: u32) -> bool {
    entry.id == id && entry.is_complete() && (entry.reach >= write || entry.is_final)
}

/// The last write that any volume accounts for, of the history that has this `id` in the first.
pub(in crate::replication) fn reach_in(pool: &mut dyn PoolVolumes, id: u64) -> u32 {
    let reach_of = |volume| {
        let state = pool.state(Dataset::live(volume))?;
        let entries = state.lineage.entries(state.stamp);
        let own = entries.filter(|it| it.id == volume_history_id(id, volume));
        own.map(|it| it.reach).max()
    };
    (0..MAX_GUEST_VOLUMES as u8)
        .filter_map(reach_of)
        .max()
        .unwrap_or(0)
}

/// Whether an owner's volume or one of its snapshots accounts for history `id` up to `write`.
pub(super) fn accounts_for(pool: &mut dyn PoolVolumes, volume: u8, id: u64, write: u32) -> bool {
    let Some(mut live) = pool.state(Dataset::live(volume)) else {
        return false;
    };
    // An owner has every acknowledged write of its newest history.
    live.lineage.finalize();
    // Writes are numbered across all volumes and applied in order, so the last that any volume has counts for each.
    let reach = reach_in(pool, volume_history_id(id, volume));
    let needed = if reach >= write { 0 } else { write };
    if (live.lineage.entries(live.stamp)).any(|it| covers(&it, id, needed)) {
        return true;
    }
    for index in 0..MAX_SNAPSHOTS {
        let Some(info) = pool.snapshot(volume, index) else {
            break;
        };
        let snapshot = Some(info.id);
        if let Some(state) = pool.state(Dataset { volume, snapshot })
            && (state.lineage.entries(state.stamp)).any(|it| covers(&it, id, write))
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy that goes through histories.
    #[derive(Clone, Default)]
    struct Volume {
        lineage: Lineage,
        stamp: u64,
    }

    impl Volume {
        fn write(mut self, id: u64, writes: u64) -> Self {
            let mut history = History::new(id, u64::MAX);
            history.participants = 0b11;
            history.continues = !self.lineage.may_have_outside_writes(self.stamp, true);
            let base = self.lineage.begin(history, self.stamp);
            if writes > 0 {
                self.stamp = base + 2 * writes;
            }
            self
        }

        fn change_outside(mut self) -> Self {
            self.stamp = self.lineage.outside_stamp(self.stamp);
            self
        }

        fn is_ancestor_of(&self, source: &Self, was_alone: bool) -> bool {
            let newest = self.lineage.histories(self.stamp).next();
            let copy = VolumeCopy {
                lineage: self.lineage,
                stamp: self.stamp,
                was_alone,
                flush_limit: newest.map(|it| (it.id, it.flush_limit)),
            };
            copy.is_ancestor(|id, write| {
                (source.lineage.entries(source.stamp)).any(|it| covers(&it, id, write))
            })
        }
    }

    fn at(id: u64, writes: u64) -> Volume {
        Volume::default().write(id, writes)
    }

    #[test]
    fn a_copy_needs_proof_for_each_write() {
        let source = at(1, 5).write(7, 3);
        assert!(at(1, 5).is_ancestor_of(&source, false));
        assert!(at(1, 5).write(2, 0).is_ancestor_of(&source, true));
        assert!(!at(1, 6).is_ancestor_of(&source, false));
        assert!(!at(1, 5).write(2, 1).is_ancestor_of(&source, false));
        assert!(!at(3, 1).write(2, 0).is_ancestor_of(&source, false));
        assert!(at(2, 0).is_ancestor_of(&source, false), "it is empty");
    }

    #[test]
    fn writes_that_were_never_acknowledged_or_flushed_need_none() {
        let (mut source, mut ahead) = (at(1, 5), at(1, 9));
        for (limit, was_alone, is_ancestor) in
            [(6, false, false), (5, false, true), (5, true, false)]
        {
            ahead.lineage.set_flush_limit(limit);
            assert_eq!(ahead.is_ancestor_of(&source, was_alone), is_ancestor);
        }
        source.lineage.finalize();
        assert!(at(1, 9).is_ancestor_of(&source, false));
    }

    #[test]
    fn writes_outside_a_history_have_no_proof() {
        let (source, changed) = (at(1, 9), at(1, 5).change_outside());
        assert!(changed.is_ancestor_of(&source, false));
        assert!(!changed.is_ancestor_of(&source, true));
        let mut local = changed.clone();
        local.lineage.note_local_write();
        local.lineage = Lineage::read(&local.lineage.to_bytes());
        assert!(!local.is_ancestor_of(&source, false));
        assert!(!changed.write(2, 0).is_ancestor_of(&source, false));
        // A sole copy of release 0.3.0 has no history at all.
        assert!(Volume::default().is_ancestor_of(&source, true));
        assert!(
            !Volume::default()
                .change_outside()
                .is_ancestor_of(&source, true)
        );
    }

    #[test]
    fn a_replaced_volume_accounts_for_what_it_had_and_no_more() {
        for contents in [at(1, 2), at(4, 0), Volume::default()] {
            let before = at(1, 5).write(2, 3);
            let lineage = contents.lineage.replacing(before.lineage, before.stamp);
            let source = Volume {
                lineage: Lineage::read(&lineage.to_bytes()),
                ..contents
            };
            assert!(before.is_ancestor_of(&source, false));
            assert!(!at(1, 5).write(2, 4).is_ancestor_of(&source, false));
            assert!(source.lineage.histories(source.stamp).all(|it| it.id != 2));
        }
    }
}
