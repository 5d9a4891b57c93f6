//! Which words of a page have changed. Of most pages that a guest writes between two checkpoints a few dozen have, here
//! and there.
//!
//! `copy_changes` finds them, [`Packed::write`] puts them one behind another, and `Packed::scatter` back in their
//! places. These run for every page that a protected guest writes. They stay functions of their own: their callers are
//! built to be small.

use core::ops::Range;

use crate::addr::PAGE_SIZE;

/// Bytes of a word.
const WORD: usize = 8;
/// Bytes of a group: as many words as a `u64` has bits.
const GROUP: usize = WORD * u64::BITS as usize;
/// Groups of a page.
const GROUPS: usize = PAGE_SIZE as usize / GROUP;

/// A page's bytes.
pub type Page = [u8; PAGE_SIZE as usize];
/// A bit for each word of a page: a little-endian number for each group.
pub type Mask = [[u8; WORD]; GROUPS];

/// Every word has changed.
pub const ALL: Mask = [[u8::MAX; WORD]; GROUPS];

/// The changed words of a page as they are sent: which groups have any (1 byte, a bit each), and for each of those
/// which of its words (8 bytes, a bit each), and these. If no group is named, the whole page follows.
#[derive(Clone, Copy, Debug)]
pub struct Packed<'a> {
    groups: u8,
    /// Just as many as that says.
    words: &'a [[u8; WORD]],
}

impl<'a> Packed<'a> {
    /// Bytes of one, at most.
    pub const MAX_BYTES: usize = 1 + size_of::<Mask>() + size_of::<Page>();

    /// Writes the words of `page` that `mask` names; how many bytes that takes, none if it names none.
    #[inline(never)]
    pub fn write(mask: &Mask, page: &Page, to: &mut [u8; Packed::MAX_BYTES]) -> usize {
        let [groups, room @ ..] = to;
        *groups = 0;
        if mask.iter().all(|bits| load(bits) == u64::MAX) {
            room[..page.len()].copy_from_slice(page);
            return 1 + page.len();
        }
        let first = room.as_mut_ptr();
        let (mut next, mut named) = (first, 0_u8);
        for (bits, from) in mask.iter().zip(page.as_chunks::<GROUP>().0) {
            // Each group's bit enters at the top, and has reached its place after the last group.
            named >>= 1;
            let bits = load(bits);
            if bits == 0 {
                continue;
            }
            named |= 1 << (GROUPS - 1);
            // SAFETY: there is room for the bits of each group, and a word for each of those bits. A group has a word
            // for each of the 64.
            unsafe {
                put(&mut next, bits);
                ones(bits).for_each(|word| put(&mut next, load_at(from.as_ptr(), word)));
            }
        }
        *groups = named;
        (next.addr().wrapping_sub(first.addr())).wrapping_add(usize::from(named != 0))
    }

    /// The one that `bytes` begin with, and what follows it; none if it is cut.
    #[inline(never)]
    pub fn read(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (&groups, rest) = bytes.split_first()?;
        let words = rest.as_chunks().0;
        let mut count: usize = if groups == 0 {
            size_of::<Page>() / WORD
        } else {
            0
        };
        for _ in ones(groups.into()) {
            // The count is less than the slice's length, so this cannot wrap.
            count = count.wrapping_add(1 + load(words.get(count)?).count_ones() as usize);
        }
        let words = words.get(..count)?;
        Some((Self { groups, words }, &rest[count * WORD..]))
    }

    /// The part of the page from its first changed group to its last.
    pub fn span(&self) -> Range<usize> {
        let groups = if self.groups == 0 {
            u8::MAX
        } else {
            self.groups
        };
        groups.trailing_zeros() as usize * GROUP..(GROUPS - groups.leading_zeros() as usize) * GROUP
    }

    /// Puts the words into the page at `to`.
    ///
    /// # Safety
    /// `to` is aligned to a word and can be written for a page, and no reference covers any of what a guest can reach.
    #[inline(never)]
    pub(super) unsafe fn scatter(&self, to: *mut u8) {
        let mut next = self.words.as_ptr().cast();
        if self.groups == 0 {
            // SAFETY: the caller's, and `read` has seen a page there.
            return unsafe { super::copy::copy(to, next, size_of::<Page>()) };
        }
        // SAFETY: `read` has seen the bits of each group, and a word for each of those bits.
        let mut take = || unsafe { take(&mut next) };
        for group in ones(self.groups.into()) {
            let to = to.wrapping_add(group * GROUP).cast::<u64>();
            for word in ones(take()) {
                // SAFETY: the caller's; a page has a group for each bit of a byte, and that a word for each of 64.
                unsafe { to.add(word).write(take().to_le()) };
            }
        }
    }
}

const _: () = assert!(GROUPS == u8::BITS as usize);

/// The places of the bits that are set, lowest first.
#[inline]
pub fn ones(mut bits: u64) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let at = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(at as usize)
    })
}

/// A little-endian word at any alignment, by one instruction: the compiler takes fifteen ([`copy`](super::copy)).
#[inline(always)]
fn load(from: &[u8; WORD]) -> u64 {
    #[cfg(target_os = "none")]
    {
        let word;
        // SAFETY: it reads these bytes.
        unsafe {
            core::arch::asm!("ldr {}, [{}]", out(reg) word, in(reg) from, options(pure, readonly, nostack, preserves_flags));
        }
        word
    }
    #[cfg(not(target_os = "none"))]
    u64::from_le_bytes(*from)
}

/// Like [`load`], for word number `index` from `base` on.
///
/// # Safety
/// That word can be read.
#[inline(always)]
unsafe fn load_at(base: *const u8, index: usize) -> u64 {
    #[cfg(target_os = "none")]
    {
        let word;
        // SAFETY: the caller's.
        unsafe {
            core::arch::asm!(
                "ldr {}, [{}, {}, lsl #3]",
                lateout(reg) word, in(reg) base, in(reg) index, options(pure, readonly, nostack, preserves_flags)
            );
        }
        word
    }
    #[cfg(not(target_os = "none"))]
    // SAFETY: the caller's.
    u64::from_le_bytes(unsafe { base.add(index * WORD).cast::<[u8; WORD]>().read() })
}

/// Loads the word at `next`, and advances past it.
///
/// # Safety
/// That word can be read.
#[inline(always)]
unsafe fn take(next: &mut *const u8) -> u64 {
    let word;
    // SAFETY: the caller's.
    unsafe {
        #[cfg(target_os = "none")]
        core::arch::asm!(
            "ldr {}, [{}], #8",
            out(reg) word, inout(reg) *next, options(readonly, nostack, preserves_flags)
        );
        #[cfg(not(target_os = "none"))]
        {
            (word, *next) = (load_at(*next, 0), next.add(WORD));
        }
    }
    word
}

/// Stores a word at `next`, and advances past it.
///
/// # Safety
/// That word can be written.
#[inline(always)]
unsafe fn put(next: &mut *mut u8, word: u64) {
    // SAFETY: the caller's.
    unsafe {
        #[cfg(target_os = "none")]
        core::arch::asm!("str {}, [{}], #8", in(reg) word, inout(reg) *next, options(nostack, preserves_flags));
        #[cfg(not(target_os = "none"))]
        {
            next.cast::<[u8; WORD]>().write(word.to_le_bytes());
            *next = next.add(WORD);
        }
    }
}

/// Makes `to` the page at `from`, and sets the bits of the words that were others. Each byte of `from` is read once.
///
/// # Safety
/// `from` can be read for a page, and no reference covers any of what a guest can reach.
#[inline]
pub(super) unsafe fn copy_changes(to: &mut Page, mask: &mut Mask, from: *const u8) {
    let changed = mask.as_flattened_mut().as_mut_array();
    // SAFETY: the caller's.
    unsafe { vector::pages::copy_changes(to, changed.expect("a bit for each word"), from) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bits() -> impl Strategy<Value = [u64; GROUPS]> {
        let group = prop_oneof![any::<u64>(), Just(0), Just(u64::MAX), Just(1 << 63)];
        prop_oneof![9 => prop::array::uniform8(group), 1 => Just([u64::MAX; GROUPS])]
    }

    proptest! {
        #[test]
        fn just_the_named_words_travel(bits in bits()) {
            let page: Page = core::array::from_fn(|at| (at % 251 + 1) as u8);
            let mut room = [0; _];
            let length = Packed::write(&bits.map(u64::to_le_bytes), &page, &mut room);
            prop_assert_eq!(length == 0, bits == [0; GROUPS]);
            prop_assume!(length > 0);
            prop_assert!(Packed::read(&room[..length - 1]).is_none());
            let (packed, rest) = Packed::read(&room).unwrap();
            prop_assert_eq!(rest.len(), room.len() - length);
            let mut copy = [0_u64; size_of::<Page>() / WORD];
            // SAFETY: that is a page of words.
            unsafe { packed.scatter(copy.as_mut_ptr().cast()) };
            for (at, byte) in copy.into_iter().flat_map(u64::to_ne_bytes).enumerate() {
                let is_named = bits[at / GROUP] >> (at % GROUP / WORD) & 1 == 1;
                prop_assert_eq!(byte, if is_named { page[at] } else { 0 });
                prop_assert!(!is_named || packed.span().contains(&at));
            }
        }
    }
}
