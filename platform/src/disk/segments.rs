//! Parts of a request's memory, and copies between them and a driver's own buffer.

use core::ptr;

use super::Segment;

/// The parts of `data` in which the bytes from `skip` on lie, `bytes` of them.
#[inline]
pub fn segments(data: &[Segment], skip: u64, bytes: u64) -> impl Iterator<Item = Segment> {
    let mut start = 0;
    data.iter().filter_map(move |segment| {
        let (first, end) = (start, start + u64::from(segment.bytes));
        start = end;
        let from = first.max(skip);
        let to = end.min(skip + bytes);
        (from < to).then(|| Segment {
            address: segment.address + (from - first),
            bytes: (to - from) as u32,
        })
    })
}

/// Copies `bytes` of `data` to `to`.
///
/// # Safety
/// As [`copy`] for each piece.
pub unsafe fn gather(data: &[Segment], skip: u64, bytes: u64, mut to: u64) {
    for piece in segments(data, skip, bytes) {
        // SAFETY: the caller's promise.
        unsafe { copy(piece.address, to, piece.bytes.into()) };
        to += u64::from(piece.bytes);
    }
}

/// Copies `from` to `bytes` of `data`.
///
/// # Safety
/// As [`copy`] for each piece.
pub unsafe fn scatter(data: &[Segment], skip: u64, bytes: u64, mut from: u64) {
    for piece in segments(data, skip, bytes) {
        // SAFETY: the caller's promise.
        unsafe { copy(from, piece.address, piece.bytes.into()) };
        from += u64::from(piece.bytes);
    }
}

/// Copies memory that a guest may be changing.
///
/// # Safety
/// Both ranges are mapped, apart, and memory to which nobody refers by reference but as to atomics.
unsafe fn copy(from: u64, to: u64, bytes: u64) {
    /// So many words are copied in one turn of the loop.
    const RUN: usize = 8;
    let words = if (from | to).is_multiple_of(8) {
        bytes as usize / 8 / RUN * RUN
    } else {
        0
    };
    let (from, to) = (from as *const u64, to as *mut u64);
    // SAFETY: the caller's promise. Volatile: a guest may write meanwhile, and gets whatever comes of it.
    unsafe {
        for start in (0..words).step_by(RUN) {
            for at in 0..RUN {
                ptr::write_volatile(
                    to.add(start).add(at),
                    ptr::read_volatile(from.add(start).add(at)),
                );
            }
        }
        for at in 8 * words..bytes as usize {
            ptr::write_volatile(
                to.cast::<u8>().add(at),
                ptr::read_volatile(from.cast::<u8>().add(at)),
            );
        }
    }
}
