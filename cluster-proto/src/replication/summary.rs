//! How far a replica in a pool has come, by what its disk holds.
//!
//! A follower reports this when a stream opens. After a restart it shows which member has the later writes, even if an
//! old card lacks only one.

use super::lineage::{HISTORIES, volume_history_id};
use super::pool::{Dataset, MAX_SNAPSHOTS, PoolVolumes};
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// The last write of a history that any of the volumes has. The `id` is zero in an unused entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct LastWrite {
    id: u64,
    number: u32,
    /// These three are as in the first volume's [history](super::lineage::History).
    flushed: u32,
    is_resume_point: bool,
    is_superseded: bool,
}

/// A replica's histories and snapshots, in brief.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReplicaSummary {
    /// Newest first.
    histories: [LastWrite; HISTORIES],
    /// The number of the first volume's snapshots, and the identity of the newest.
    snapshots: u8,
    newest_snapshot: Option<u64>,
}

impl ReplicaSummary {
    /// Summarises the volumes in a pool.
    #[cold]
    #[inline(never)]
    pub fn of(pool: &mut dyn PoolVolumes) -> Self {
        let mut summary = Self::default();
        for volume in 0..MAX_GUEST_VOLUMES as u8 {
            let Some(state) = pool.state(Dataset::live(volume)) else {
                break;
            };
            for (at, history) in state.lineage.histories(state.stamp).enumerate() {
                if volume == 0 {
                    summary.histories[at] = LastWrite {
                        id: history.id,
                        number: 0,
                        flushed: history.flushed,
                        is_resume_point: history.is_resume_point,
                        is_superseded: history.is_superseded,
                    };
                }
                let mut known = summary.histories.iter_mut();
                if let Some(last) = known.find(|it| volume_history_id(it.id, volume) == history.id)
                {
                    last.number = last.number.max(history.reach);
                }
            }
        }
        // A binary search, since each lookup scans the pool's catalog.
        for bit in (0..=MAX_SNAPSHOTS.ilog2()).rev() {
            let count = summary.snapshots | 1 << bit;
            if let Some(snapshot) = pool.snapshot(0, usize::from(count) - 1) {
                (summary.snapshots, summary.newest_snapshot) = (count, Some(snapshot.id));
            }
        }
        summary
    }

    /// Whether this replica has taken part in the newest history of `other`, and has writes beyond that one's last.
    #[cold]
    pub(super) fn has_later_writes(&self, other: &Self) -> bool {
        let [last, ..] = other.histories;
        let shared = self.histories.iter().position(|it| it.id == last.id);
        shared.is_some_and(|at| {
            self.histories[at].number > last.number
                || self.histories[..at].iter().any(|it| it.number > 0)
        })
    }

    /// Whether this replica has later writes than the `own` one in `pool`, or else a snapshot that is unknown there.
    #[cold]
    pub(super) fn is_ahead_of(&self, own: &Self, pool: &mut dyn PoolVolumes) -> bool {
        let is_unknown = |id| {
            let (volume, snapshot) = (Dataset::live(0), Some(id));
            pool.state(Dataset { snapshot, ..volume }).is_none()
                && pool
                    .state(volume)
                    .is_some_and(|it| !it.tombstones.contains(id))
        };
        self.has_later_writes(own)
            || !own.has_later_writes(self) && self.newest_snapshot.is_some_and(is_unknown)
    }

    /// Whether `other` provably lacks a write that this replica has, and that all members had flushed.
    #[cold]
    pub(super) fn has_diverged_from(&self, other: &Self) -> bool {
        let (mut is_later_flushed, mut lacks_history) = (false, false);
        for own in self.histories.iter().filter(|it| it.id != 0) {
            if let Some(its) = other.histories.iter().find(|it| it.id == own.id) {
                let flushed = match is_later_flushed && !own.is_superseded {
                    true => own.number,
                    false => own.flushed.min(own.number),
                };
                return !its.is_superseded && (lacks_history || flushed > its.number);
            }
            is_later_flushed |= own.flushed > 0;
            // The other may have had a resume point, and forgotten it.
            lacks_history |= is_later_flushed && !own.is_resume_point;
        }
        false
    }

    /// A number that changes with each write of a history.
    pub(super) fn version(&self) -> u64 {
        let [last, ..] = self.histories;
        last.id.wrapping_add(last.number.into())
    }

    /// Whether this replica has fewer snapshots than `other`.
    pub(super) fn has_fewer_snapshots(&self, other: &Self) -> bool {
        self.snapshots < other.snapshots
    }
}

impl Wire for ReplicaSummary {
    #[cold]
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        for last in &self.histories {
            last.id.put(to)?;
            last.number.put(to)?;
            last.flushed.put(to)?;
            last.is_resume_point.put(to)?;
            last.is_superseded.put(to)?;
        }
        self.snapshots.put(to)?;
        self.newest_snapshot.put(to)
    }

    #[cold]
    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut summary = Self::default();
        for last in &mut summary.histories {
            (last.id, last.number) = (Wire::get(from)?, Wire::get(from)?);
            last.flushed = Wire::get(from)?;
            (last.is_resume_point, last.is_superseded) = (Wire::get(from)?, Wire::get(from)?);
        }
        (summary.snapshots, summary.newest_snapshot) = (Wire::get(from)?, Wire::get(from)?);
        Ok(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(id: u64, number: u32, flushed: u32) -> LastWrite {
        LastWrite {
            id,
            number,
            flushed,
            ..LastWrite::default()
        }
    }

    fn has_diverged(follower: &[LastWrite], owner: &[LastWrite]) -> bool {
        let [follower, owner] = [follower, owner].map(|histories| {
            let mut summary = ReplicaSummary::default();
            summary.histories[..histories.len()].copy_from_slice(histories);
            summary
        });
        follower.has_diverged_from(&owner)
    }

    #[test]
    fn only_a_missing_flushed_write_is_a_divergence() {
        let owner = [at(7, 3, 3), at(1, 5, 0)];
        assert!(has_diverged(&[at(1, 9, 6)], &owner));
        assert!(!has_diverged(&[at(1, 9, 5)], &owner));
        assert!(has_diverged(&[at(2, 1, 1), at(1, 5, 0)], &owner));
        assert!(!has_diverged(&[at(2, 1, 0), at(1, 9, 5)], &owner));
        assert!(!has_diverged(&[at(2, 1, 1)], &owner));
        let resume_point = LastWrite {
            is_resume_point: true,
            ..at(2, 1, 1)
        };
        assert!(!has_diverged(&[resume_point, at(1, 5, 0)], &owner));
        assert!(has_diverged(&[resume_point, at(1, 6, 0)], &owner));
        let resynced = LastWrite {
            is_superseded: true,
            ..at(1, 5, 0)
        };
        assert!(!has_diverged(&[at(1, 9, 6)], &[resynced]));
    }
}
