//! What a set says on the board's console.

use cluster_proto::ids::GuestId;
use cluster_proto::replication::owner::{Owner, Unfit};

use super::{Ring, Role, Set};
use crate::{info, warn};

impl Set {
    /// Tells the operator at the console how it stands.
    pub fn tell_status(&self) {
        let guest = self.guest;
        match &self.role {
            Role::None => {
                info!("status: volumes of guest {guest}: the disk ends what was under way")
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
                    "status: volumes of guest {guest}: this board's, {entries} writes of {bytes} bytes are under way"
                );
                let others = owner.in_step().len();
                info!("status: volumes of guest {guest}: other copies in step: {others}");
                if let Some((part, _)) = owner.brought(crate::clock::now()) {
                    info!(
                        "status: volumes of guest {guest}: another copy is brought up to date, {} %",
                        part / 10
                    );
                }
            }
        }
    }
}

/// What came of comparing copies, if that has just ended.
pub fn comparisons(guest: GuestId, owner: &mut Owner<Ring>) {
    while let Some(swept) = owner.take_swept() {
        info!(
            "guest {}: the copy of its volumes on board {} is in step again, for {} KiB that were sent, and {} compared",
            guest,
            swept.board,
            swept.sent >> 10,
            swept.compared >> 10
        );
    }
    match owner.take_compared() {
        Some(it) if it.is_broken => info!(
            "guest {}: its volumes are not compared any more, since a copy is not in step",
            guest
        ),
        Some(it) if it.differing + it.unreadable > 0 => warn!(
            "guest {}: {} blocks of its volumes differed between the copies: {} were repaired, and {} are lost. This board's disk could not read {} pieces",
            guest, it.differing, it.right, it.wrong, it.unreadable
        ),
        _ => {}
    }
}

/// The guest cannot go on here.
pub fn unfit(guest: GuestId, why: Unfit) {
    let why = match why {
        Unfit::Older => "another board has newer data of its volumes",
        Unfit::Lost => {
            "this board's disk is not the one that had its volumes, or is an older state of it"
        }
        Unfit::DiskFailed => "this board's disk has failed",
    };
    warn!("guest {guest}: {why}");
}
