//! The quantities of the protocol, each with a type of its own, so that no term is taken for an index.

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
    /// A guest's place in the cluster state. A place that is used again goes on counting ownership epochs.
    GuestId(u16)
}
quantity! {
    /// A volume's place in the cluster state.
    VolumeId(u16)
}
quantity! {
    /// Which life of a board: random at every boot. Zero is no life.
    Incarnation(u64)
}
quantity! {
    /// Which memory votes: random when the replicated state starts from nothing. Zero is an empty voter slot.
    StorageId(u64)
}
quantity! {
    /// A term of leadership.
    Term(u64)
}
quantity! {
    /// A position in the log; the first entry of an era is 1.
    Index(u64)
}

/// A guest's ownership epoch. Zero: never owned. Each era begins a range of its own, 2^32 apart, so people read it as
/// `ERA.EPOCH`.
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
    /// The log index of the log entry that let a board in. Zero: it is not in.
    Tenure(u64)
}
quantity! {
    /// Which move of a guest: the log index of the log entry that ordered it. Zero is no move. One with its highest bit
    /// set is none between boards, but a guest's way to or from a file ([`MigrationId::of_file`]), one with the next
    /// bit set the stream of writes to its volumes ([`MigrationId::of_volumes`]).
    MigrationId(u64)
}

impl MigrationId {
    const FILE: u64 = 1 << 63;
    const VOLUMES: u64 = 1 << 62;

    /// The name of a guest's way to or from a file, made of random bits. No index of a log comes that far.
    #[must_use]
    pub const fn of_file(random: u64) -> Self {
        Self(random | Self::FILE)
    }

    /// The name of the stream by which an owner's writes reach another replica of its volumes: its owner's own count,
    /// so that an older one is told from a newer, and the board that it goes `to`.
    #[must_use]
    pub const fn of_volumes(count: u32, to: BoardId) -> Self {
        Self((count as u64) << u8::BITS | to.0 as u64 | Self::VOLUMES)
    }

    /// Whether a stream of writes to volumes is meant for that board. Its key depends on its name, so nobody can turn
    /// it to another one.
    #[must_use]
    pub const fn is_addressed_to(self, board: BoardId) -> bool {
        self.0 as u8 == board.0
    }

    /// Whether it names a stream of writes to volumes.
    #[must_use]
    pub const fn is_of_volumes(self) -> bool {
        self.0 >> 62 == 1
    }

    /// Whether it names a guest's way to or from a file.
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

/// Which history terms, indexes and epochs belong to. A higher generation replaces a lower one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Era {
    /// Grows with every founding that its founder knows of. Zero: blank.
    pub generation: u32,
    /// Random, so that two foundings differ.
    pub nonce: u64,
}

impl Era {
    /// No era: this memory is blank.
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

macro_rules! set_operators {
    ($($set:ty),*) => {$(
        impl core::ops::BitOr for $set {
            type Output = Self;

            fn bitor(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }
        }

        impl core::ops::BitAnd for $set {
            type Output = Self;

            fn bitand(self, other: Self) -> Self {
                Self(self.0 & other.0)
            }
        }

        impl core::ops::Sub for $set {
            type Output = Self;

            fn sub(self, other: Self) -> Self {
                Self(self.0 & !other.0)
            }
        }
    )*};
}
set_operators!(BoardSet, GuestSet);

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

/// A set of guests, with a bit for each slot. A guest in slot 64 or above is in no set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct GuestSet(pub u64);

impl GuestSet {
    /// No guest.
    pub const EMPTY: Self = Self(0);
    /// Every slot.
    pub const ALL: Self = Self(u64::MAX);

    /// Only `guest`.
    #[must_use]
    pub fn of(guest: GuestId) -> Self {
        Self(1u64.checked_shl(guest.0.into()).unwrap_or(0))
    }

    /// True if `guest` is in the set.
    #[must_use]
    pub fn has(self, guest: GuestId) -> bool {
        !(self & Self::of(guest)).is_empty()
    }

    /// Adds or removes `guest`.
    pub fn set(&mut self, guest: GuestId, on: bool) {
        let one = Self::of(guest);
        *self = if on { *self | one } else { *self - one };
    }

    /// The number of guests.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// True if there is no guest.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The guests, by ascending slot.
    pub fn iter(self) -> impl Iterator<Item = GuestId> {
        set_bits(self.0).map(|bit| GuestId(bit.into()))
    }

    /// The guests for which `keep` is true.
    #[must_use]
    pub fn filter(self, keep: impl Fn(GuestId) -> bool) -> Self {
        self.iter().filter(|guest| keep(*guest)).collect()
    }
}

impl FromIterator<GuestId> for GuestSet {
    fn from_iter<I: IntoIterator<Item = GuestId>>(guests: I) -> Self {
        guests
            .into_iter()
            .fold(Self::EMPTY, |all, guest| all | Self::of(guest))
    }
}

/// The positions of the bits that are set, in ascending order.
fn set_bits(mut left: u64) -> impl Iterator<Item = u8> {
    core::iter::from_fn(move || {
        // There are 64 bits.
        let first = (left != 0).then(|| left.trailing_zeros() as u8);
        left &= left.wrapping_sub(1);
        first
    })
}
