//! The definitions in plain Rust. Hosts use them, and a test on a board compares the assembly with them.

use super::{ChangedWords, LINE_BYTES, Page, WORD_BYTES};

/// Copies `length` bytes. If the ranges overlap, or a guest writes to one of them meanwhile, what arrives is
/// unspecified, and nothing else is touched.
///
/// # Safety
/// `length` is at least [`LINE_BYTES`]. `from` can be read and `to` written for that many bytes.
#[inline]
pub unsafe fn copy(to: *mut u8, from: *const u8, length: usize) {
    // SAFETY: the caller's promise.
    unsafe { core::ptr::copy(from, to, length) }
}

/// Whether that many `lines` of [`LINE_BYTES`] hold only zeros.
///
/// # Safety
/// `from` can be read for that many lines.
#[inline]
pub unsafe fn is_zero(from: *const u8, lines: usize) -> bool {
    let from = from.cast::<[u8; LINE_BYTES]>();
    // SAFETY: the caller's promise.
    (0..lines).all(|line| unsafe { from.add(line).read() } == [0; LINE_BYTES])
}

/// Makes `to` a copy of the page at `from`, and notes which of its words that has `changed`. Each byte of `from` is
/// read once, so the two results agree even if the page is written meanwhile.
///
/// # Safety
/// `from` can be read for a page.
pub unsafe fn copy_changes(to: &mut Page, changed: &mut ChangedWords, from: *const u8) {
    let from = from.cast::<[u8; LINE_BYTES]>();
    for (line, (old, bits)) in to.as_chunks_mut().0.iter_mut().zip(changed).enumerate() {
        // SAFETY: the caller's promise.
        let new = unsafe { from.add(line).read() };
        let previous = core::mem::replace(old, new);
        let words = new
            .chunks(WORD_BYTES)
            .zip(previous.chunks(WORD_BYTES))
            .rev();
        *bits = words.fold(0, |bits, (new, old)| bits << 1 | u8::from(new != old));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_sets_the_bit_of_its_word() {
        let (mut old, mut changed): (Page, ChangedWords) = ([7; _], [0xff; _]);
        let mut new = old;
        new[2 * LINE_BYTES + 3 * WORD_BYTES + 5] = 8;
        // SAFETY: it is a page.
        unsafe { copy_changes(&mut old, &mut changed, new.as_ptr()) };
        let mut expected = [0; _];
        expected[2] = 1 << 3;
        assert_eq!((old, changed), (new, expected));
    }
}
