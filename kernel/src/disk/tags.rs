//! Encodes who submitted a request in its tag, so that completions can be routed without a table.
//!
//! | bits | guest | replica group | the pool | the board |
//! |---|---|---|---|---|
//! | 63..40 | its slot | `FIRST_GROUP` + its index | `POOL` | all ones |
//! | 39..32 | the device's virtio slot | [`ReplicaIo`] | 1 for a discard | [`BoardIo`] |
//! | 31..0 | the device's own tag | the group's own tag | the command's tag | zero |

use platform::disk::Tag;

const FIRST_GROUP: usize = 1 << 16;
const BOARD: usize = (1 << 24) - 1;
const POOL: usize = BOARD - 1;

/// The tag of the requests that [`Resumable`](super::Resumable) makes itself. Their completions go no further.
pub const RESUMPTION: Tag = Tag(u64::MAX);
/// The tag of the last request before the power goes.
pub const PARKING: Tag = Tag(u64::MAX - 1);

/// Who submitted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A guest's block device on a local volume.
    Guest {
        /// The guest's slot on the board.
        guest: usize,
        /// The device's virtio slot.
        device: usize,
    },
    /// The replica group with that index.
    Replica(usize, ReplicaIo),
    /// The storage pool, for any of its clients.
    Pool,
    /// The board itself.
    Board(BoardIo),
}

/// What a replica group's request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaIo {
    /// A request of the replication protocol: a replicated write or flush, or a read for a resync or repair.
    Protocol,
    /// Writing or flushing the replica metadata.
    Metadata,
    /// A read straight into the guest's memory.
    GuestRead,
}

/// The board's own users of the disk. Each has at most one request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoardIo {
    /// The cluster's journal. Requests at boot use this too, so that a late completion never reaches a guest.
    Journal,
    /// Writing the next boot image.
    Upgrade,
    /// The cache of block checksums.
    Checksums,
    /// Finding and writing the log file.
    LogFile,
    /// Opening the pool again after the disk has failed.
    Recovery,
    /// Copying the pool to another disk.
    Move,
}

impl ReplicaIo {
    const ALL: [Self; 3] = [Self::Protocol, Self::Metadata, Self::GuestRead];
}

impl BoardIo {
    /// A conversion needs no slot of its own, since it waits until no volume job runs. The log file waits for a
    /// shared slot. A recovery takes that of the checksums, which a disk with a pool does not cache. So does a move,
    /// which a failure of the disk ends.
    pub(super) const RESERVED_SLOTS: usize = 4;
    pub(super) const ALL: [Self; 6] = [
        Self::Journal,
        Self::Upgrade,
        Self::Checksums,
        Self::LogFile,
        Self::Recovery,
        Self::Move,
    ];

    pub(super) fn tag(self) -> Tag {
        Requester::Board(self).tag(0)
    }
}

impl Requester {
    /// The disk's tag for the request that this requester calls `id`.
    #[inline(always)]
    pub fn tag(self, id: u32) -> Tag {
        let (owner, kind) = match self {
            Self::Guest { guest, device } => (guest, device),
            Self::Replica(group, io) => (FIRST_GROUP + group, io as usize),
            Self::Pool => (POOL, 0),
            Self::Board(io) => (BOARD, io as usize),
        };
        Tag((owner as u64) << 40 | (kind as u64) << 32 | u64::from(id))
    }

    #[inline]
    pub(super) fn of(tag: Tag) -> Self {
        let kind = (tag.0 >> 32 & 0xff) as usize;
        match (tag.0 >> 40) as usize {
            guest @ ..FIRST_GROUP => Self::Guest {
                guest,
                device: kind,
            },
            POOL => Self::Pool,
            BOARD => Self::Board(BoardIo::ALL[kind]),
            owner => Self::Replica(owner - FIRST_GROUP, ReplicaIo::ALL[kind]),
        }
    }
}

/// Returns true if both tags have the same requester.
#[inline]
pub fn same_requester(one: Tag, other: Tag) -> bool {
    one.0 >> 32 == other.0 >> 32
}

/// The tag of the pool's discard `id`.
pub fn discard_tag(id: u32) -> Tag {
    Tag(Requester::Pool.tag(id).0 | 1 << 32)
}

#[inline]
pub fn is_discard(tag: Tag) -> bool {
    same_requester(tag, discard_tag(0))
}
