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
                let (entries, bytes) = owner.under_way();
                info!(
                    "status: volumes of guest {guest}: this board's, {entries} writes of {bytes} bytes are under way"
                );
                match owner.brought(crate::clock::now()) {
                    Some((part, _)) => info!(
                        "status: volumes of guest {guest}: the other copy is brought up to date, {} %",
                        part / 10
                    ),
                    None if owner.has_both_in_step() => {
                        info!("status: volumes of guest {guest}: both copies are in step");
                    }
                    None => info!("status: volumes of guest {guest}: nothing goes to another copy"),
                }
            }
        }
    }
}

/// What came of comparing both copies, if that has just ended.
pub fn comparisons(guest: GuestId, owner: &mut Owner<Ring>) {
    if let Some((compared, sent)) = owner.take_swept() {
        info!(
            "guest {}: both copies of its volumes are in step again, for {} KiB that were sent, and {} compared",
            guest,
            sent >> 10,
            compared >> 10
        );
    }
    match owner.take_compared() {
        Some(it) if it.is_broken => info!(
            "guest {}: its volumes are not compared any more, since both copies are not in step",
            guest
        ),
        Some(it) if it.differing + it.unreadable > 0 => warn!(
            "guest {}: {} blocks of its volumes differed on the other board; by their checksums {} are right here, and {} wrong. This board's disk could not read {} pieces",
            guest, it.differing, it.right, it.wrong, it.unreadable
        ),
        _ => {}
    }
}

/// The guest cannot go on here.
pub fn unfit(guest: GuestId, why: Unfit) {
    let why = match why {
        Unfit::Older => "another board has newer data of its volumes",
        Unfit::Lost => "this board's disk is not the one that had its volumes",
        Unfit::DiskFailed => "this board's disk has failed",
    };
    warn!("guest {guest}: {why}");
}
