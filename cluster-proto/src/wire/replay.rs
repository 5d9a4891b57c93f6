//! Replay protection: a sliding window over the sequence numbers of one session.

/// Sequence numbers below the highest that may still come.
pub(crate) const WINDOW: u64 = 64;

/// Returns true, once, for each sequence number that is not too old. `top` is the highest so far, and bit *n* of
/// `window` is set if `top - n` has been seen.
pub(crate) fn accept_sequence(top: &mut u64, window: &mut u64, sequence: u64) -> bool {
    if sequence > *top {
        let shift = sequence - *top;
        *window = if shift >= WINDOW { 0 } else { *window << shift };
        *window |= 1;
        *top = sequence;
        return true;
    }
    let age = *top - sequence;
    if age >= WINDOW || *window & (1 << age) != 0 {
        return false;
    }
    *window |= 1 << age;
    true
}

#[cfg(test)]
mod tests {
    use super::accept_sequence;

    #[test]
    fn a_number_is_taken_once_and_old_ones_never() {
        let (mut top, mut window) = (0, 0);
        assert!(accept_sequence(&mut top, &mut window, 5));
        assert!(!accept_sequence(&mut top, &mut window, 5));
        assert!(accept_sequence(&mut top, &mut window, 3));
        assert!(!accept_sequence(&mut top, &mut window, 3));
        assert!(accept_sequence(&mut top, &mut window, 200));
        assert!(
            !accept_sequence(&mut top, &mut window, 136),
            "below the window"
        );
        assert!(
            accept_sequence(&mut top, &mut window, 137),
            "the window's last"
        );
        assert!(!accept_sequence(&mut top, &mut window, 137));
    }
}
