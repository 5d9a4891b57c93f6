//! Guests' in-memory disk overlays that are full or nearly full.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::overlays::{FullDisk, FullDisks};
use cluster_proto::wire::codec::{Reader, Wire as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::silent::ask_owners;
use crate::{Client, ClusterView, Result, Text};

/// The usage of an overlay, which holds a guest's writes to a disk image in memory.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OverlayUsage {
    /// The disk's serial number, as in the configuration.
    pub disk: String,
    /// How much of the overlay is used.
    pub written_mib: u32,
    /// The overlay's capacity.
    pub overlay_mib: u32,
    /// The number of writes that have failed because it was full.
    pub failed: u64,
}

/// Queries the overlays that are full or nearly full, on all boards or on `only` one.
pub(crate) fn ask(
    client: &mut Client,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, OverlayUsage)>> {
    ask_owners(client, view, only, &ServiceMessage::AskFull {}, |message| {
        let ServiceMessage::Full { disks } = message else {
            return None;
        };
        let disks = FullDisks::get(&mut Reader::new(disks)).ok()?;
        Some(
            disks
                .iter()
                .map(|it| (it.guest, OverlayUsage::of(it)))
                .collect(),
        )
    })
}

impl OverlayUsage {
    fn of(reported: &FullDisk) -> Self {
        let length = reported
            .serial
            .iter()
            .take_while(|byte| **byte != 0)
            .count();
        Self {
            disk: reported.serial[..length].escape_ascii().to_string(),
            written_mib: reported.written_mib,
            overlay_mib: reported.most_mib,
            failed: reported.failed,
        }
    }

    /// What is wrong, in a few words.
    pub fn trouble(&self) -> String {
        let Self {
            disk,
            written_mib: written,
            overlay_mib: most,
            failed,
        } = self;
        match failed {
            0 => format!("its disk {disk} is nearly full: {written} of {most} MiB are written"),
            1 => format!("its disk {disk} is full: 1 write found no space in {most} MiB"),
            _ => format!("its disk {disk} is full: {failed} writes found no space in {most} MiB"),
        }
    }

    /// What is wrong, and what to do.
    pub fn notes(&self) -> [Text; 2] {
        let (disk, most) = (&self.disk, self.overlay_mib);
        [
            self.trouble().into(),
            text!(
                "to enlarge it, set `overlay = {}` under the [[guest.disk]] of {disk}, or remove that key to make the \
                 whole disk writable. Then run `hearth apply`, and restart the guest. Deleting files frees space only \
                 if the disk is mounted with `discard`",
                2 * u64::from(most)
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_named_with_the_key_that_makes_it_larger() {
        let mut serial = [0; 20];
        serial[..8].copy_from_slice(b"web-root");
        let reported = FullDisk {
            guest: GuestId(3),
            serial,
            written_mib: 29,
            most_mib: 32,
            failed: 0,
        };
        let nearly = OverlayUsage::of(&reported).trouble();
        assert_eq!(
            nearly,
            "its disk web-root is nearly full: 29 of 32 MiB are written"
        );
        let [full, repair] = OverlayUsage::of(&FullDisk {
            failed: 7,
            ..reported
        })
        .notes();
        assert_eq!(
            full,
            "its disk web-root is full: 7 writes found no space in 32 MiB"
        );
        assert!(repair.contains("set `overlay = 64` under the [[guest.disk]] of web-root"));
    }
}
