//! Encodes who submitted a request in its tag, so that completions can be routed without a table.
//!
//! | bits | the pool | the board |
//! |---|---|---|
//! | 63..40 | `POOL` | all ones |
//! | 39..32 | 1 for a discard | [`BoardIo`] |
//! | 31..0 | the command's tag | zero |

use platform::disk::Tag;

const BOARD: usize = (1 << 24) - 1;
const POOL: usize = BOARD - 1;

/// The tag of the requests that [`Resumable`](super::Resumable) makes itself. Their completions go no further.
pub const RESUMPTION: Tag = Tag(u64::MAX);
/// The tag of the last request before the power goes.
pub const PARKING: Tag = Tag(u64::MAX - 1);

/// Who submitted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// The storage pool, for any of its clients.
    Pool,
    /// The board itself.
    Board(BoardIo),
}

/// The board's own users of the disk. Each has at most one request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoardIo {
    /// The cluster's journal. Requests at boot use this too, so that a late completion never reaches a guest.
    Journal,
    /// Writing the next boot image.
    Upgrade,
    /// Opening the pool again after the disk has failed.
    Recovery,
    /// Copying the pool to another disk.
    Move,
    /// Finding and writing the log file.
    LogFile,
}

impl BoardIo {
    /// The log file waits for a shared slot.
    pub(super) const RESERVED_SLOTS: usize = Self::ALL.len() - 1;
    pub(super) const ALL: [Self; 5] = [
        Self::Journal,
        Self::Upgrade,
        Self::Recovery,
        Self::Move,
        Self::LogFile,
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
            Self::Pool => (POOL, 0),
            Self::Board(io) => (BOARD, io as usize),
        };
        Tag((owner as u64) << 40 | (kind as u64) << 32 | u64::from(id))
    }

    #[inline]
    pub(super) fn of(tag: Tag) -> Self {
        let kind = (tag.0 >> 32 & 0xff) as usize;
        match (tag.0 >> 40) as usize {
            POOL => Self::Pool,
            _ => Self::Board(BoardIo::ALL[kind]),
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
