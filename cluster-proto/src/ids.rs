//! The protocol's identifiers and quantities. Each has its own type, so that a term cannot be mistaken for an index.

mod guest_set;

pub use guest_set::GuestSet;

use core::fmt;

macro_rules! quantity {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

quantity! {
    /// A board's number, below [`crate::limits::BOARDS_MAX`]. A witness has one too.
    BoardId(u8)
}
quantity! {
    /// A guest's slot in the cluster state. A slot that is reused continues its count of ownership epochs.
    GuestId(u16)
}
quantity! {
    /// The ID of a cluster, guest, group or service. Unlike its name and its slot, it never passes to another.
    Uid(u64)
}
quantity! {
    /// The ID of a volume, with which each of its copies is marked.
    VolumeId(u64)
}
quantity! {
    /// Identifies one boot of a board. It is random; zero means unknown.
    Incarnation(u64)
}
quantity! {
    /// Identifies a voter's persistent state: its vote and its log. A voter that loses that state draws a new random
    /// id, and does not count until a membership change admits the new id. Zero marks a vacant voter slot.
    StorageId(u64)
}
quantity! {
    /// A Raft term.
    Term(u64)
}
quantity! {
    /// A position in the log; the first entry of an era is 1.
    Index(u64)
}

/// A guest's ownership epoch, which rises whenever the guest is given an owner. Zero means never owned. Each era starts
/// at a multiple of 2^32, so it is displayed as `ERA.EPOCH`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 >> 32, self.0 as u32) {
            (0, epoch) => write!(f, "{epoch}"),
            (era, epoch) => write!(f, "{era}.{epoch}"),
        }
    }
}

quantity! {
    /// One period in which a board may own guests, from its join to its fence. The value is the log index of the join;
    /// zero means that the board has not joined, or was fenced.
    Tenure(u64)
}
quantity! {
    /// Identifies a live migration or a standby by the log index of the entry that began it; zero means none.
    ///
    /// Other streams use the high bits: bit 63 marks a save or restore ([`MigrationId::of_file`]), and bit 62 the
    /// replication of volumes ([`MigrationId::of_volumes`]).
    MigrationId(u64)
}

impl MigrationId {
    const FILE: u64 = 1 << 63;
    const VOLUMES: u64 = 1 << 62;

    /// The id of a save or restore, made of random bits. No log index is that high.
    #[must_use]
    pub const fn of_file(random: u64) -> Self {
        Self(random | Self::FILE)
    }

    /// The id of a replication stream to board `to`. The owner's `count` tells an older stream from a newer one.
    #[must_use]
    pub const fn of_volumes(count: u32, to: BoardId) -> Self {
        Self((count as u64) << u8::BITS | to.0 as u64 | Self::VOLUMES)
    }

    /// True if this replication stream is meant for `board`. A stream's key depends on its id, so it cannot be
    /// redirected.
    #[must_use]
    pub const fn is_addressed_to(self, board: BoardId) -> bool {
        self.0 as u8 == board.0
    }

    /// True for a replication stream.
    #[must_use]
    pub const fn is_of_volumes(self) -> bool {
        self.0 >> 62 == 1
    }

    /// True for a save or restore.
    #[must_use]
    pub const fn is_of_file(self) -> bool {
        self.0 & Self::FILE != 0
    }
}
quantity! {
    /// A moment on one board's own clock, in microseconds since an arbitrary start.
    Micros(u64)
}
quantity! {
    /// A length of time on one board's own clock, in microseconds.
    Span(u64)
}

/// Identifies one history of the cluster. Terms, indexes and epochs have a meaning only within their era. A new era
/// begins when the cluster is bootstrapped, or reformed after a majority has lost its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Era {
    /// Higher than that of any era that the founder knew, and a higher generation replaces a lower one. Zero means
    /// blank.
    pub generation: u32,
    /// Random, so that two eras of one generation differ.
    pub nonce: u64,
}

impl Era {
    /// The era of a node that has no log yet.
    pub const BLANK: Self = Self {
        generation: 0,
        nonce: 0,
    };

    /// Whether this is no era.
    #[must_use]
    pub fn is_blank(self) -> bool {
        self.generation == 0
    }
}

impl BoardId {
    /// This board as a bit of a [`BoardSet`]'s mask.
    #[must_use]
    pub fn bit(self) -> u64 {
        1u64.checked_shl(u32::from(self.0)).unwrap_or(0)
    }

    /// As an index of a table by board.
    #[must_use]
    pub fn at(self) -> usize {
        usize::from(self.0)
    }
}

impl GuestId {
    /// As an index of the table of guests.
    #[must_use]
    pub fn at(self) -> usize {
        usize::from(self.0)
    }
}

impl Span {
    /// From milliseconds.
    #[must_use]
    pub const fn millis(ms: u64) -> Self {
        Self(ms * 1_000)
    }
}

impl Micros {
    /// The moment `span` later; the end of time at most.
    #[must_use]
    pub fn after(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    /// How long ago `earlier` was; zero when it is not earlier.
    #[must_use]
    pub fn since(self, earlier: Self) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }
}

impl Index {
    /// The next position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The position before; zero stays zero.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// A set of boards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct BoardSet(pub u64);

impl BoardSet {
    /// Every board that there can be.
    pub const ALL: Self = Self(u64::MAX);

    /// That board alone.
    #[must_use]
    pub fn of(board: BoardId) -> Self {
        Self(board.bit())
    }

    /// All of it but that board.
    #[must_use]
    pub fn without(self, board: BoardId) -> Self {
        Self(self.0 & !board.bit())
    }

    /// Whether it has all of `others`.
    #[must_use]
    pub fn covers(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    /// Whether `board` belongs to it.
    #[must_use]
    pub fn has(self, board: BoardId) -> bool {
        self.0 & board.bit() != 0
    }

    /// Adds or removes `board`.
    pub fn set(&mut self, board: BoardId, on: bool) {
        if on {
            self.0 |= board.bit();
        } else {
            self.0 &= !board.bit();
        }
    }

    /// How many.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Them, by number.
    pub fn iter(self) -> impl Iterator<Item = BoardId> {
        set_bits(self.0).map(BoardId)
    }
}

impl core::ops::BitOr for BoardSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl core::ops::BitAnd for BoardSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl core::ops::Sub for BoardSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl FromIterator<BoardId> for BoardSet {
    fn from_iter<I: IntoIterator<Item = BoardId>>(boards: I) -> Self {
        let boards = boards.into_iter();
        Self(boards.fold(0, |all, board| all | board.bit()))
    }
}

quantity! {
    /// A service's slot in the cluster state. Slots are reused.
    ServiceId(u8)
}
quantity! {
    /// A group's slot in the cluster state. Slots are reused.
    GroupId(u8)
}

impl ServiceId {
    /// As an index of the table of services.
    #[must_use]
    pub fn at(self) -> usize {
        usize::from(self.0)
    }
}

impl GroupId {
    /// As an index of the table of groups.
    #[must_use]
    pub fn at(self) -> usize {
        usize::from(self.0)
    }
}

/// Ownership epochs of a history begin at its generation, shifted so far.
pub(crate) const GENERATION_SHIFT: u32 = 32;

/// The positions of the bits that are set, in ascending order.
fn set_bits(mut left: u64) -> impl Iterator<Item = u8> {
    core::iter::from_fn(move || {
        // There are 64 bits.
        let first = (left != 0).then(|| left.trailing_zeros() as u8);
        left &= left.wrapping_sub(1);
        first
    })
}
