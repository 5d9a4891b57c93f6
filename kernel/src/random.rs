//! The board's random numbers.

/// Fills `bytes` with random ones.
pub fn fill(bytes: &mut [u8]) {
    crate::system::hearth_fill_random(bytes);
}

/// Returns `N` random bytes.
pub fn draw<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    fill(&mut bytes);
    bytes
}
