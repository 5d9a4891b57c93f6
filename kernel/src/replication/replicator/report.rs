//! What replica groups tell the operator.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::replication::ResyncStats;
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::replication::owner::OwnerError;
use cluster_proto::service::resyncs::{ResyncProgress, Resyncs};
use storage::VolumeName;

use super::{Replica, Replicator};
use crate::console::RemoteLog;
use crate::disk::DiskDriver;
use crate::system::AlertKind;
use crate::time::now_micros;
use crate::{alert, info, warn};

impl<D: DiskDriver> Replicator<D> {
    /// The progress of the resyncs that this board sends, as many as one message holds.
    #[cold]
    pub fn resyncs(&self) -> Resyncs {
        let progress = |Replica { group, .. }: &mut Replica<D>| {
            let (done, left) = group.owner()?.resync_progress(now_micros())?;
            let left_s = u32::try_from(left.0 / 1_000_000).unwrap_or(u32::MAX);
            Some(ResyncProgress {
                guest: group.guest(),
                done,
                left_s,
            })
        };
        let all = self
            .attached()
            .filter_map(|index| self.with(index, progress)?);
        all.take(Resyncs::new().capacity()).collect()
    }

    /// Logs each group's role and progress.
    #[cold]
    pub fn log_status(&self) {
        for index in self.existing() {
            self.with(index, |replica| replica.log_status());
        }
    }
}

impl<D: DiskDriver> Replica<D> {
    fn log_status(&self) {
        let guest = self.group.guest();
        match (self.group.owner(), self.group.follower()) {
            (None, None) => {
                info!("status: volumes of guest {guest}: waiting for requests in flight")
            }
            (_, Some(follower)) => {
                let writes = match follower.is_followed() {
                    true => "writes here, too",
                    false => "does not write here now",
                };
                info!("status: volumes of guest {guest}: another board's, which {writes}");
            }
            (Some(owner), _) => {
                let (entries, bytes) = owner.in_flight();
                info!(
                    "status: volumes of guest {guest}: this board's, {entries} writes of {bytes} bytes are in flight"
                );
                let others = owner.in_sync().len();
                info!("status: volumes of guest {guest}: other copies in sync: {others}");
                if let Some((part, _)) = owner.resync_progress(now_micros()) {
                    info!(
                        "status: volumes of guest {guest}: another copy is being resynced, {} %",
                        part / 10
                    );
                }
            }
        }
    }
}

/// Logs a resync that has ended.
pub fn resync(guest: GuestId, resync: &ResyncStats) {
    info!(
        "guest {}: the copy of its volumes on board {} is in sync again, for {} KiB that were sent, and {} compared",
        guest,
        resync.board,
        resync.sent >> 10,
        resync.compared >> 10
    );
}

/// Logs a comparison that has ended, unless all was well.
pub fn comparison(guest: GuestId, comparison: &Comparison) {
    match comparison {
        it if it.is_broken => info!(
            "guest {}: its volumes are not compared any more, since a copy is not in sync",
            guest
        ),
        it if it.differing + it.unreadable > 0 => warn!(
            "guest {}: {} blocks of its volumes differed between the copies: {} were repaired, and {} are lost. This board's disk could not read {} pieces",
            guest, it.differing, it.right, it.wrong, it.unreadable
        ),
        _ => {}
    }
}

/// Tells the operator that the guest starts without the later writes on `board`.
pub fn overruled_copy(guest: GuestId, board: BoardId) {
    alert!(
        OlderCopy,
        "guest {guest} could not start on board {board}, and lacks its later writes. They were unflushed, unless \
         this board's disk has gone back in time"
    );
}

/// Tells the operator that `board` keeps writes which the guest may lack.
pub fn diverged_copy(guest: GuestId, board: BoardId) {
    alert!(
        DivergedCopy,
        "guest {guest} may lack writes that its copy on board {board} had, after a power cut, an old disk or a forced \
         copy. `hearth status` names their snapshot until it is deleted"
    );
}

/// Tells the operator whether the resync of these `volumes` `waits` for space to keep them as a snapshot.
pub fn waiting_resync(log: &RemoteLog, volumes: &[VolumeName], waits: bool) {
    match volumes.first().filter(|_| waits) {
        Some(name) => log.raise(
            AlertKind::ResyncWaits,
            format_args!(
                "volume {} may have writes that its guest lacks, so its resync waits for space to keep it as a \
                 snapshot. Delete other snapshots or volumes on BOARD (`hearth volume list`)",
                name.as_str()
            ),
        ),
        None => log.clear(AlertKind::ResyncWaits),
    }
}

/// Logs why the guest cannot continue on this replica.
pub fn failure(guest: GuestId, why: OwnerError) {
    let why = match why {
        OwnerError::Older => "another board has newer data of its volumes",
        OwnerError::Lost => {
            "this board's disk is not the one that had its volumes, or is an older state of it"
        }
        OwnerError::DiskFailed => "this board's disk has failed",
    };
    warn!("guest {guest}: {why}");
}
