//! What a replica group prints on the board's console.

use cluster_proto::ids::GuestId;
use cluster_proto::replication::owner::{Owner, OwnerError};
use kernel::{info, warn};

use super::{ReplicaGroup, Ring, Role};

impl ReplicaGroup {
    /// Prints the group's role and progress.
    pub fn print_status(&self) {
        let guest = self.guest;
        match &self.role {
            Role::None => {
                info!("status: volumes of guest {guest}: waiting for requests in flight")
            }
            Role::Follower(follower) => {
                let writes = match follower.is_followed() {
                    true => "writes here, too",
                    false => "does not write here now",
                };
                info!("status: volumes of guest {guest}: another board's, which {writes}");
            }
            Role::Owner(owner) => {
                let (entries, bytes) = owner.in_flight();
                info!(
                    "status: volumes of guest {guest}: this board's, {entries} writes of {bytes} bytes are in flight"
                );
                let others = owner.in_sync().len();
                info!("status: volumes of guest {guest}: other copies in sync: {others}");
                if let Some((part, _)) = owner.resync_progress(kernel::time::now_micros()) {
                    info!(
                        "status: volumes of guest {guest}: another copy is being resynced, {} %",
                        part / 10
                    );
                }
            }
        }
    }
}

/// Logs the resyncs and the comparison that have just ended.
pub fn comparisons(guest: GuestId, owner: &mut Owner<Ring>) {
    while let Some(resync) = owner.take_resync_stats() {
        info!(
            "guest {}: the copy of its volumes on board {} is in sync again, for {} KiB that were sent, and {} compared",
            guest,
            resync.board,
            resync.sent >> 10,
            resync.compared >> 10
        );
    }
    match owner.take_compared() {
        Some(it) if it.is_broken => info!(
            "guest {}: its volumes are not compared any more, since a copy is not in sync",
            guest
        ),
        Some(it) if it.differing + it.unreadable > 0 => warn!(
            "guest {}: {} blocks of its volumes differed between the copies: {} were repaired, and {} are lost. This board's disk could not read {} pieces",
            guest, it.differing, it.right, it.wrong, it.unreadable
        ),
        _ => {}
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
