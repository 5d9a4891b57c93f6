//! Small sets of indices, kept as the bits of a word.

/// The indices of the bits that are set, lowest first.
#[inline]
pub fn each_bit(mut set: u64) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let index = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(index)
    })
}
