//! A guest's disks in a manifest.

use super::ImageNumber;
use crate::state::types::ReplicaRules;
use crate::values::devices::{DiskSize, Serial};
use crate::values::{MemoryMib, Name};
use crate::wire::codec::{record, tagged};

tagged! {
    /// Where a disk's bytes are.
    Backing {
        /// An image from the package, fresh at every start. The guest's writes go to an overlay in memory.
        0 => Ephemeral {
            /// The image. Past its end the disk reads as zeros.
            image: ImageNumber,
            /// The disk's size, no less than the image's.
            size: DiskSize,
            /// The size of the overlay, beyond which writes fail; `None` for a read-only disk.
            overlay: Option<MemoryMib>,
        },
        /// A persistent volume on the board's disk, which pins the guest to that board.
        1 => Local {
            /// The volume's name on that disk.
            volume: Name,
        },
        /// A volume that is kept in sync on several boards, any of which can run the guest.
        2 => Replicated {
            /// The volume's name on each of these disks.
            volume: Name,
            /// The replication policy, which all replicated volumes of a guest share.
            rules: ReplicaRules,
        },
    }
}

record! {
    /// A guest's disk.
    Disk {
        /// Where its bytes are.
        backing: Backing,
        /// Whether the guest cannot write to it.
        read_only: bool,
        /// Its serial number, unique among the guest's disks.
        serial: Serial,
    }
}
