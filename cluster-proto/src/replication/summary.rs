//! How far a replica in a pool has come, by what its disk holds.
//!
//! A follower reports this when a stream opens. After a restart it shows which member has the later writes, even if an
//! old card lacks only one.

use super::lineage::{HISTORIES, volume_history_id};
use super::pool::{Dataset, MAX_SNAPSHOTS, PoolVolumes};
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// Follows each [`LastWrite`] on the wire.
const RESERVED: [u8; 6] = [0; _];

/// The last write of a history that any of the volumes has. The `id` is zero in an unused entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct LastWrite {
    id: u64,
    number: u32,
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
                    summary.histories[at].id = history.id;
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
            RESERVED.put(to)?;
        }
        self.snapshots.put(to)?;
        self.newest_snapshot.put(to)
    }

    #[cold]
    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut summary = Self::default();
        for last in &mut summary.histories {
            (last.id, last.number) = (Wire::get(from)?, Wire::get(from)?);
            <[u8; RESERVED.len()]>::get(from)?;
        }
        (summary.snapshots, summary.newest_snapshot) = (Wire::get(from)?, Wire::get(from)?);
        Ok(summary)
    }
}
