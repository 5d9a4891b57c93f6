//! How a tool lists the disks that are attached to a board, and has it use another (`docs/internals/disk-choice.md`).
//!
//! Each request carries a random number, and is repeated to ask for its progress.

use heapless::String;

use super::diagnostics::Text;
use crate::wire::codec::{choice, record, tagged};

/// The most bytes of an encoded [`Reply`].
pub(crate) const MAX_REPLY_BYTES: usize = 640;

/// A disk's name, model or serial number.
pub type ShortText = String<64>;

tagged! {
    /// What a tool asks.
    #[derive(Copy)]
    Request {
        /// Starts a scan, and asks for one of the disks that it has found.
        0 => List {
            /// Identifies the scan.
            id: u64,
            /// The disk's index.
            index: u8,
        },
        /// Starts to prepare a disk of the last scan, in place of any other change.
        1 => Prepare {
            /// Identifies the change.
            id: u64,
            /// The change.
            change: DiskChange,
        },
        /// Has a board without guests finish a prepared change, and restart.
        2 => Switch {
            /// Identifies the change.
            id: u64,
        },
        /// Gives a change up.
        3 => Cancel {
            /// Identifies the change.
            id: u64,
        },
        /// Asks whether the board's pool is on a USB disk. Unlike a scan, this starts no hardware.
        4 => Bus {
            /// Any number.
            id: u64,
        },
    }
}

impl Request {
    /// The number that the reply repeats.
    #[must_use]
    pub fn id(&self) -> u64 {
        let (Self::List { id, .. }
        | Self::Prepare { id, .. }
        | Self::Switch { id }
        | Self::Cancel { id }
        | Self::Bus { id }) = self;
        *id
    }
}

record! {
    /// Which disk a board is to use, and how.
    #[derive(Copy)]
    DiskChange {
        /// The disk's [`AttachedDisk::fingerprint`].
        fingerprint: u64,
        /// Where its pool comes from.
        source: PoolSource,
        /// Whether a USB disk is told of freed space.
        discard: bool,
    }
}

choice! {
    /// Where the pool and the journal on a board's next disk come from.
    PoolSource {
        /// They are copied from the present disk.
        Copy = 0,
        /// They are on that disk already.
        Existing = 1,
        /// They start empty.
        Empty = 2,
    }
}

choice! {
    /// What a disk is to the board.
    DiskRole {
        /// It has the board's volumes and journal.
        InUse = 0,
        /// It is the board's disk, but has failed or was missing at boot.
        Own = 1,
        /// It has no partitions, pool or known file system.
        Blank = 2,
        /// It has what is left of an unfinished or an earlier move of this board.
        Leftover = 3,
        /// It has a pool that the board does not use.
        Pool = 4,
        /// It has anything else.
        Foreign = 5,
        /// It cannot be used.
        Unusable = 6,
        /// It has volumes that cannot be adopted, since they are not in a pool.
        Extents = 7,
    }
}

record! {
    /// A disk that is attached to a board.
    AttachedDisk {
        /// `card`, or `usb` and its port.
        name: ShortText,
        /// Its vendor and product, if it names them.
        model: ShortText,
        /// Its serial number, if it has one.
        serial: ShortText,
        /// Its capacity.
        bytes: u64,
        /// Whether the board boots from it.
        is_boot: bool,
        /// Whether discards were turned on for it.
        discard: bool,
        /// What it is to the board.
        role: DiskRole,
        /// What is on it, or why it cannot be used.
        contents: Text,
        /// A digest of the disk's identity and contents.
        fingerprint: u64,
    }
}

/// How [`AttachedDisk::contents`] begins for a marked pool. The name of its owner follows.
pub const MARKED_POOL: &str = "a pool with the volumes of ";
/// What stands between the names of a board and its cluster in a disk's mark.
pub const OWNER_INFIX: &str = " in cluster ";

impl AttachedDisk {
    /// Whether the disk has a pool that the board does not use, with the mark of this other board.
    #[must_use]
    pub fn has_pool_of(&self, board: &str, cluster: &str) -> bool {
        let owner = self
            .contents
            .strip_prefix(MARKED_POOL)
            .and_then(|it| it.split_once(OWNER_INFIX));
        self.role == DiskRole::Pool && owner == Some((board, cluster))
    }
}

tagged! {
    /// What a board answers.
    #[allow(clippy::large_enum_variant)] // There is no heap.
    Reply {
        /// The request is to be repeated.
        0 => Busy {},
        /// The request has failed, and the board keeps its disk.
        1 => Failed {
            /// Why.
            reason: Text,
        },
        /// One result of a scan.
        2 => Disk {
            /// As in the request.
            index: u8,
            /// The disk.
            disk: AttachedDisk,
        },
        /// The scan has no more results.
        3 => End {
            /// The least capacity of a disk that can take a copy of the pool; `None` without a readable pool.
            needed_bytes: Option<u64>,
            /// Why USB disks may be missing from the list.
            usb_error: Option<Text>,
        },
        /// How far a disk has been prepared.
        4 => Progress {
            /// What has been copied.
            done_bytes: u64,
            /// What is left to copy.
            left_bytes: u64,
            /// How many sectors of the present disk could not be read.
            unreadable_sectors: u32,
            /// Whether the board can switch.
            is_ready: bool,
        },
        /// The board restarts, or has given the change up, as it was asked to.
        5 => Done {},
        /// Where the board's pool is.
        6 => Bus {
            /// Whether that is a USB disk, even a missing one.
            is_usb: bool,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::{Wire as _, Writer, whole};

    #[test]
    fn the_longest_reply_fits_its_buffer() {
        fn full<const N: usize>() -> String<N> {
            ['x'; N].into_iter().collect()
        }
        let disk = AttachedDisk {
            name: full(),
            model: full(),
            serial: full(),
            bytes: 1,
            is_boot: true,
            discard: false,
            role: DiskRole::Pool,
            contents: full(),
            fingerprint: 2,
        };
        let (reply, mut buffer) = (Reply::Disk { index: 3, disk }, [0; MAX_REPLY_BYTES]);
        let mut to = Writer::new(&mut buffer);
        reply.put(&mut to).unwrap();
        assert_eq!(whole(to.bytes()), Ok(reply));
    }
}
