//! Which words of a page have changed. Of most pages that a guest writes between two checkpoints a few dozen have, here
//! and there.
//!
//! [`copy_changes`] finds them, [`Packed::write`] puts them one behind another, and [`Packed::scatter`] back in their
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
        let mut next = first;
        let mut put = |word| {
            // SAFETY: there is room for the bits of each group, and a word for each of those bits.
            unsafe {
                store(&mut *next.cast(), word);
                next = next.add(WORD);
            }
        };
        for (group, from) in page.as_chunks::<GROUP>().0.iter().enumerate() {
            let bits = load(&mask[group]);
            if bits != 0 {
                *groups |= 1 << group;
                put(bits);
                ones(bits).for_each(|word| put(load(&from.as_chunks().0[word])));
            }
        }
        usize::from(*groups != 0) + (next.addr() - first.addr())
    }

    /// The one that `bytes` begin with, and what follows it; none if it is cut.
    #[inline(never)]
    pub fn read(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (&groups, rest) = bytes.split_first()?;
        let words = rest.as_chunks().0;
        let mut count = if groups == 0 {
            size_of::<Page>() / WORD
        } else {
            0
        };
        for _ in ones(groups.into()) {
            count += 1 + load(words.get(count)?).count_ones() as usize;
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
        let mut next = self.words.as_ptr();
        if self.groups == 0 {
            // SAFETY: the caller's, and `read` has seen a page there.
            return unsafe { super::copy::copy(to, next.cast(), size_of::<Page>()) };
        }
        let mut take = || {
            // SAFETY: `read` has seen the bits of each group, and a word for each of those bits.
            unsafe {
                next = next.add(1);
                load(&*next.sub(1))
            }
        };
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

/// The other way.
#[inline(always)]
fn store(to: &mut [u8; WORD], word: u64) {
    #[cfg(target_os = "none")]
    // SAFETY: it writes these bytes.
    unsafe {
        core::arch::asm!("str {}, [{}]", in(reg) word, in(reg) to, options(nostack, preserves_flags));
    }
    #[cfg(not(target_os = "none"))]
    {
        *to = word.to_le_bytes();
    }
}

/// Makes `to` the page at `from`, and sets the bits of the words that were others. All eight of a line of 64 bytes
/// count as that if its first and last one do: who copies or clears memory changes them all. Each byte of `from` is
/// read once.
///
/// # Safety
/// `from` can be read for a page, and no reference covers any of what a guest can reach.
#[cfg(target_os = "none")]
pub(super) unsafe fn copy_changes(to: &mut Page, mask: &mut Mask, from: *const u8) {
    let mask = mask.as_mut_ptr_range();
    // SAFETY: `from` and `to` begin a line early and go on by one before they are used, once for each of the mask's 64
    // bytes. A turn of the loop has four of these.
    unsafe {
        core::arch::asm!(
            "2:",
            "str wzr, [{mask}], #4",
            ".irp byte, -4, -3, -2, -1",
            "ldp x0, x1, [{from}, #64]!",
            "ldp x2, x3, [{from}, #16]",
            "ldp x4, x5, [{from}, #32]",
            "ldp x6, x7, [{from}, #48]",
            "ldp x8, x9, [{to}, #64]!",
            "ldp x10, x11, [{to}, #16]",
            "ldp x12, x13, [{to}, #32]",
            "ldp x14, x15, [{to}, #48]",
            "cmp x0, x8",
            "ccmp x1, x9, #0, eq",
            "ccmp x2, x10, #0, eq",
            "ccmp x3, x11, #0, eq",
            "ccmp x4, x12, #0, eq",
            "ccmp x5, x13, #0, eq",
            "ccmp x6, x14, #0, eq",
            "ccmp x7, x15, #0, eq",
            "b.eq 4f",
            "stp x0, x1, [{to}]",
            "stp x2, x3, [{to}, #16]",
            "stp x4, x5, [{to}, #32]",
            "stp x6, x7, [{to}, #48]",
            "mov {bits:w}, #255",
            "cmp x0, x8",
            "ccmp x7, x15, #4, ne",
            "b.ne 3f",
            "bl 5f",
            "3:",
            "sturb {bits:w}, [{mask}, #\\byte]",
            "4:",
            ".endr",
            "cmp {mask}, {end}",
            "b.ne 2b",
            "b 6f",
            // Eight bits are shifted in from below: the carry is set where two words differ.
            "5:",
            "eor x0, x0, x8", "eor x1, x1, x9", "eor x2, x2, x10", "eor x3, x3, x11",
            "eor x4, x4, x12", "eor x5, x5, x13", "eor x6, x6, x14", "eor x7, x7, x15",
            ".irp word, x7, x6, x5, x4, x3, x2, x1, x0",
            "cmp \\word, #1",
            "adc {bits:w}, {bits:w}, {bits:w}",
            ".endr",
            "ret",
            "6:",
            from = inout(reg) from.wrapping_sub(64) => _,
            to = inout(reg) to.as_mut_ptr().wrapping_sub(64) => _,
            mask = inout(reg) mask.start => _,
            end = in(reg) mask.end,
            bits = out(reg) _,
            out("x0") _, out("x1") _, out("x2") _, out("x3") _, out("x4") _, out("x5") _, out("x6") _, out("x7") _,
            out("x8") _, out("x9") _, out("x10") _, out("x11") _, out("x12") _, out("x13") _, out("x14") _, out("x15") _,
            out("x30") _,
            options(nostack)
        );
    }
}

/// Makes `to` the page at `from`, and sets the bits of the words that were others.
///
/// # Safety
/// `from` can be read for a page, and no reference covers any of what a guest can reach.
#[cfg(not(target_os = "none"))]
pub(super) unsafe fn copy_changes(to: &mut Page, mask: &mut Mask, from: *const u8) {
    // SAFETY: the caller's.
    let page = unsafe { from.cast::<Page>().read() };
    for ((new, old), bits) in page.chunks(GROUP).zip(to.chunks(GROUP)).zip(mask) {
        let pairs = new.chunks(WORD).zip(old.chunks(WORD)).rev();
        store(
            bits,
            pairs.fold(0, |bits, (new, old)| bits << 1 | u64::from(new != old)),
        );
    }
    *to = page;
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
