//! The volumes on a board's disk: which there are, a tool's order to make or remove one while guests run, and how far
//! another board's copies of them are brought up to date.

use heapless::Vec;

use super::contents::ChunkProgress;
use crate::ids::GuestId;
use crate::limits::BOARD_REPLICAS;
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::state::records::Name;
use crate::wire::codec::{choice, record};

/// Volumes in one service message, at most.
pub const VOLUMES_AT_ONCE: usize = 12;
/// Bytes of the longest name, encoded.
const NAME: usize = 2 + crate::manifest::Name::MAX_BYTES;
/// The most that they take up, encoded, bytes.
pub const MAX_BYTES: usize = 4 + 4 + 1 + 2 + VOLUMES_AT_ONCE * (NAME + 4 + 3 + 4);

/// The most that an order takes up, encoded, bytes.
pub const MAX_REQUEST: usize = request_bytes(MAX_GUEST_VOLUMES);

pub(crate) const fn request_bytes(other_volumes: usize) -> usize {
    8 + 1 + NAME + 4 + 2 + other_volumes * NAME
}

record! {
    /// A volume.
    DiskVolume {
        /// Its name.
        name: Name,
        /// Its size, MiB.
        mib: u32,
        /// Guests may only read it.
        read_only: bool,
        /// A guest of the board has it, or it is kept in step with another board's.
        taken: bool,
        /// It can be used. Until then it is being made.
        ready: bool,
        /// The name of the replica that it is a part of, as the disk has it; 0 if it is new, or was not brought up to
        /// date.
        replica: u32,
    }
}

record! {
    /// A disk, and some of its volumes.
    DiskVolumes {
        /// What there is for volumes, MiB.
        mib: u32,
        /// The largest volume that would find room, MiB.
        free_mib: u32,
        /// How many volumes there are in all.
        count: u8,
        /// Those from the one on that was asked for.
        volumes: Vec<DiskVolume, VOLUMES_AT_ONCE>,
    }
}

choice! {
    /// What is to be done with a volume.
    VolumeTask {
        /// It is made, and holds zeros.
        Make = 0,
        /// It is made, and holds what the tool [sends](super::Parcel::Contents).
        Fill = 1,
        /// It is removed.
        Remove = 2,
        /// It is made, and holds what another one holds at this moment.
        Copy = 3,
        /// The tool [asks](super::Parcel::AskContents) what it holds.
        Read = 4,
        /// It becomes larger, and holds zeros behind what it held. No guest runs with it.
        Grow = 5,
        /// It holds what another one does, which is gone then. What it held before gets a third name. No guest runs
        /// with it.
        Exchange = 6,
        /// It is made, and holds what a guest's volumes hold, one behind another, at the moment at which the guest is
        /// [saved](super::Parcel::Save) under the order's number.
        CopyWhenSaved = 7,
        /// Like [`Read`](Self::Read), but damage does not end it: a damaged block comes as the disk has it, and an
        /// unreadable chunk as zeros. Boards of older releases do not answer.
        Salvage = 8,
    }
}

impl VolumeTask {
    /// Whether it sends a volume's contents to the tool, and changes nothing.
    #[must_use]
    pub fn is_read(self) -> bool {
        matches!(self, Self::Read | Self::Salvage)
    }
}

record! {
    /// An order to a board's disk.
    VolumeRequest {
        /// A random number. A board carries the order out once, however often it comes.
        id: u64,
        /// What to do.
        task: VolumeTask,
        /// With which volume.
        name: Name,
        /// Its size, MiB, if it is made or grows; that of a copy follows from the others.
        mib: u32,
        /// The volumes of which it is a copy. For an exchange the other volume, and the third name.
        others: Vec<Name, MAX_GUEST_VOLUMES>,
    }
}

impl VolumeRequest {
    /// As the `mib` of a removal: the volume's snapshots may go with it. Released tools send 0, and are refused if
    /// there are any, because their plans cannot name them.
    pub const WITH_SNAPSHOTS: u32 = 1;
}

choice! {
    /// Why a board does not carry an order out.
    VolumeError {
        /// It does, or has.
        None = 0,
        /// It has no disk with volumes, or one that can only be read.
        NoDisk = 1,
        /// It carries out another order.
        Busy = 2,
        /// There is one of that name.
        Exists = 3,
        /// There is none of that name.
        Unknown = 4,
        /// There is no room for it.
        NoRoom = 5,
        /// A guest of the board has it, or it is kept in step with another board's.
        Taken = 6,
        /// The disk has failed, or a volume that was read is [damaged](super::damage). Older tools know no other
        /// value for that.
        Disk = 7,
        /// The tool that was to send what it holds was silent for too long.
        Silent = 8,
    }
}

record! {
    /// How far a board is with an order.
    #[derive(Copy)]
    VolumeState {
        /// So much is done, in thousandths.
        done: u16,
        /// Why it is not carried out.
        trouble: VolumeError,
        /// What has come of what the volume is to hold, while the board waits for that; or what can be had of one that
        /// is read.
        gathered: Option<ChunkProgress>,
    }
}

impl VolumeState {
    /// All of it.
    pub const DONE: u16 = 1000;

    /// That of a board that does not carry it out.
    #[must_use]
    pub const fn refused(trouble: VolumeError) -> Self {
        Self {
            done: 0,
            trouble,
            gathered: None,
        }
    }
}

record! {
    /// The other copy of a guest's volumes, while it is brought up to date.
    ResyncProgress {
        /// Whose.
        guest: GuestId,
        /// How much of it is, in thousandths.
        done: u16,
        /// How long the rest takes at that pace, seconds.
        left_s: u32,
    }
}

/// Those of a board's guests.
pub type Resyncs = Vec<ResyncProgress, BOARD_REPLICAS>;

/// The most that they take up, encoded, bytes.
pub const MAX_RESYNCS: usize = 2 + BOARD_REPLICAS * (2 + 2 + 4);
