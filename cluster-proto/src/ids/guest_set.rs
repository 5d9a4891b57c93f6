//! Sets of guests.

use super::GuestId;

const WORD_BITS: usize = u64::BITS as usize;
const WORDS: usize = 4;

/// A set of guests, with a bit for each slot. A guest from slot [`GuestSet::SLOTS`] on is in no set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct GuestSet(pub [u64; WORDS]);

impl GuestSet {
    /// How many slots have a bit.
    pub const SLOTS: usize = WORDS * WORD_BITS;
    /// No guest.
    pub const EMPTY: Self = Self([0; WORDS]);
    /// Every slot.
    pub const ALL: Self = Self([u64::MAX; WORDS]);

    /// Only `guest`.
    #[must_use]
    pub fn of(guest: GuestId) -> Self {
        let mut set = Self::EMPTY;
        set.set(guest, true);
        set
    }

    /// Those of the first 64 slots whose bits are set.
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        let mut set = Self::EMPTY;
        set.0[0] = bits;
        set
    }

    /// True if `guest` is in the set.
    #[must_use]
    #[inline]
    pub fn has(&self, guest: GuestId) -> bool {
        let word = self.0.get(guest.at() / WORD_BITS);
        word.is_some_and(|word| word >> (guest.at() % WORD_BITS) & 1 != 0)
    }

    /// Adds or removes `guest`.
    #[inline]
    pub fn set(&mut self, guest: GuestId, on: bool) {
        if let Some(word) = self.0.get_mut(guest.at() / WORD_BITS) {
            let bit = 1 << (guest.at() % WORD_BITS);
            *word = if on { *word | bit } else { *word & !bit };
        }
    }

    /// The number of guests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// True if there is no guest.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// The guests, by ascending slot.
    #[inline]
    pub fn iter(mut self) -> impl Iterator<Item = GuestId> {
        core::iter::from_fn(move || self.take_first())
    }

    // A board's image has some hundred loops over sets.
    #[cfg_attr(target_os = "none", inline(never))]
    #[cfg_attr(not(target_os = "none"), inline)]
    fn take_first(&mut self) -> Option<GuestId> {
        let (at, word) = self.0.iter_mut().enumerate().find(|it| *it.1 != 0)?;
        let slot = at * WORD_BITS + word.trailing_zeros() as usize;
        *word &= *word - 1;
        // It is below `SLOTS`.
        Some(GuestId(slot as u16))
    }

    /// The guests for which `keep` is true.
    #[must_use]
    pub fn filter(self, keep: impl Fn(GuestId) -> bool) -> Self {
        self.iter().filter(|guest| keep(*guest)).collect()
    }
}

impl FromIterator<GuestId> for GuestSet {
    fn from_iter<I: IntoIterator<Item = GuestId>>(guests: I) -> Self {
        let mut set = Self::EMPTY;
        guests.into_iter().for_each(|guest| set.set(guest, true));
        set
    }
}

impl core::ops::BitOr for GuestSet {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(core::array::from_fn(|at| self.0[at] | other.0[at]))
    }
}

impl core::ops::BitAnd for GuestSet {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(core::array::from_fn(|at| self.0[at] & other.0[at]))
    }
}

impl core::ops::Sub for GuestSet {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self(core::array::from_fn(|at| self.0[at] & !other.0[at]))
    }
}
