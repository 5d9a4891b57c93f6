//! What an owner exchanges only with a follower that has a pool: the payloads of
//! [`Record::Pool`](super::record::Record::Pool), and the follower's answers.

use heapless::Vec;

use super::SECTOR;
use super::lineage::Lineage;
use super::pool::{Dataset, Filter, PoolVolumes, SnapshotInfo, Stretch};
use super::summary::ReplicaSummary;
use crate::bulk::frame::MAX_REPLY;
use crate::manifest::MAX_GUEST_VOLUMES;
use crate::wire::codec::{Reader, Wire, Writer, record, tagged};

/// The length of an encoded [`PoolRecord`], which is padded with zeros.
pub const POOL_RECORD_BYTES: usize = 128;
/// What one occupies in the ring buffer, whose offsets stay aligned for the disk.
pub(super) const POOL_RECORD_SPACE: usize = SECTOR;
/// The most stretches in one answer.
pub const MAX_STRETCHES: usize = 24;
/// The first byte of an answer. No status, credit or slice begins with it.
const ANSWER_KIND: u8 = 0xfd;

record! {
    /// How far a resync has come: earlier volumes are done, and this one up to a sector.
    #[derive(Copy)]
    ResumePoint {
        /// The volume's index.
        volume: u8,
        /// The first sector that is not done.
        sector: u64,
    }
}

impl ResumePoint {
    /// All volumes are done.
    pub(super) const END: Self = Self {
        volume: u8::MAX,
        sector: 0,
    };
}

record! {
    /// Tells a follower at the end of its resync which writes of a third board's copy are accounted for.
    #[derive(Copy)]
    Receipt {
        /// The last history in which that board has taken part.
        id: u64,
        /// The last write of it that the owner has had.
        reach: u32,
        /// Whether no later write of it was acknowledged.
        is_final: bool,
        /// Its participants, as a lineage stores them.
        participants: u16,
    }
}

tagged! {
    /// An order or a question for a follower's pool.
    PoolRecord {
        /// A [history](super::lineage) starts.
        0 => History {
            /// Its identity.
            id: u64,
            /// This record's number in the owner's queue, from which the history's writes are counted.
            number: u64,
            /// Set if the history serves a follower that is being resynced, for which it holds only up to here.
            resume_point: Option<ResumePoint>,
            /// The boards whose complete copies take part, as a lineage stores them.
            participants: u16,
            /// Whether the in-sync copies have every acknowledged write of their previous history.
            finalizes_previous: bool,
            /// For the follower that is being resynced.
            receipt: Option<Receipt>,
            /// Whether the owner's disk names it as the only member.
            is_owner_alone: bool,
        },
        /// A volume now equals one of the owner's snapshots, below a sector.
        1 => Reached {
            /// The snapshot's identity.
            snapshot: u64,
            /// The volume and the sector.
            point: ResumePoint,
        },
        /// Takes a snapshot.
        2 => Snapshot {
            /// The snapshot.
            info: SnapshotInfo,
            /// Its size for each volume in sectors, or zero to skip the volume.
            sizes: Vec<u64, MAX_GUEST_VOLUMES>,
        },
        /// Grows a volume.
        3 => Grow {
            /// The volume's index.
            volume: u8,
            /// Its new size.
            sectors: u64,
        },
        /// Asks for a [`Reply::Description`], once all earlier records have been applied.
        4 => Describe {
            /// The question's number.
            number: u64,
            /// What the owner is about to send.
            source: Dataset,
            /// The size of the owner's volume. The follower discards whatever it has beyond that.
            sectors: u64,
        },
        /// Asks for [`Reply::Stretches`].
        5 => Survey {
            /// The question's number.
            number: u64,
            /// Where the first stretch starts.
            from: ResumePoint,
            /// What to select.
            filter: Filter,
        },
        /// The owner has taken up the follower's [`DamagedBlock`].
        6 => DamageNoted {
            /// The report's number.
            number: u32,
        },
        /// Sets the history's flush limit.
        7 => Flushed {
            /// The number in the owner's queue of the last write that a flush may have covered.
            write: u64,
        },
    }
}

impl PoolRecord {
    /// Encodes the record.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; POOL_RECORD_BYTES] {
        let mut bytes = [0; _];
        let fits = self.put(&mut Writer::new(&mut bytes));
        debug_assert!(fits.is_ok(), "the longest record fits");
        bytes
    }

    /// Decodes the record at the start of `bytes`.
    #[must_use]
    #[inline(never)]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        Self::get(&mut Reader::new(bytes)).ok()
    }
}

tagged! {
    /// What a follower has found out.
    Reply {
        /// The state of a volume.
        0 => Description {
            /// False for a snapshot that the follower has, has deleted, or has no place for.
            wants_source: bool,
            /// The volume's highest stamp.
            stamp: u64,
            /// Its lineage.
            lineage: Lineage,
        },
        /// A part of a walk.
        1 => Stretches {
            /// Consecutive stretches; at least one.
            stretches: Vec<Stretch, MAX_STRETCHES>,
        },
    }
}

record! {
    /// The answer to the latest question. The follower repeats it when it is asked for its status.
    Answer {
        /// The question's number.
        number: u64,
        /// What was asked for.
        reply: Reply,
    }
}

impl Answer {
    /// Encodes the answer into `buffer`.
    pub fn to_bytes<'r>(&self, buffer: &'r mut [u8; MAX_REPLY]) -> &'r [u8] {
        let mut to = Writer::new(buffer);
        let fits = ANSWER_KIND.put(&mut to).and(self.put(&mut to));
        debug_assert!(fits.is_ok(), "the longest answer fits");
        let length = to.used();
        &buffer[..length]
    }

    /// Decodes an answer. Returns `None` if the bytes are something else.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        crate::wire::codec::whole(bytes.strip_prefix(&[ANSWER_KIND])?).ok()
    }
}

record! {
    /// A block that a follower's scrub has found damaged.
    #[derive(Copy)]
    DamagedBlock {
        /// A number that grows with each report.
        number: u32,
        /// The volume or snapshot.
        dataset: Dataset,
        /// The block's first sector.
        sector: u64,
    }
}

record! {
    /// The part of a follower's status that concerns its pool.
    #[derive(Copy, Default)]
    PoolStatus {
        /// Whether an update has had to wait for space since this stream began.
        is_full: bool,
        /// The number of this stream's `Prune` records that are durable.
        pruned: u32,
        /// The block that the follower wants to be sent.
        damaged: Option<DamagedBlock>,
        /// The replica when the stream began. It is left out from the first flush on.
        summary: Option<ReplicaSummary>,
    }
}

impl PoolStatus {
    /// The status at the start of a stream.
    #[cold]
    pub(super) fn new(pool: &mut dyn PoolVolumes) -> Self {
        Self {
            summary: Some(ReplicaSummary::of(pool)),
            ..Self::default()
        }
    }
}
