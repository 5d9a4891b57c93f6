//! Maglev's consistent hash (Eisenbud and others, NSDI 2016, section 3.4): back ends get equal shares of a table, and
//! few slots change hands when one comes or goes.

use super::config::{MAX_BACKENDS, members};
use super::hash::Hasher;

/// A prime, so that every stride visits all slots.
const SLOTS: usize = 1021;
const EMPTY: u8 = u8::MAX;

/// The back end of each slot.
pub(super) struct Maglev([u8; SLOTS]);

impl Maglev {
    /// The table for a set of back ends. They take turns to claim their next free slot.
    pub fn new(backends: u64) -> Self {
        let hash = |backend: usize, salt| Hasher::SHARED.hash(backend as u64, salt) as usize;
        let mut next: [usize; MAX_BACKENDS] = core::array::from_fn(|it| hash(it, 0) % SLOTS);
        let mut slots = [EMPTY; SLOTS];
        for backend in (0..SLOTS).flat_map(|_| members(backends)).take(SLOTS) {
            let stride = 1 + hash(backend, 1) % (SLOTS - 1);
            while slots[next[backend]] != EMPTY {
                next[backend] = (next[backend] + stride) % SLOTS;
            }
            slots[next[backend]] = backend as u8;
        }
        Self(slots)
    }

    /// The back end for a client; none if there are no back ends.
    #[inline]
    pub fn pick(&self, address: u32, port: u16) -> Option<u8> {
        let backend = self.0[Hasher::SHARED.hash(address.into(), port.into()) as usize % SLOTS];
        (backend != EMPTY).then_some(backend)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_ends_get_equal_shares() {
        assert_eq!(Maglev::new(0).pick(1, 2), None);
        for set in [1, 0b1011, 0xf0f0 << 40, u64::MAX] {
            let table = Maglev::new(set);
            let least = SLOTS / set.count_ones() as usize;
            for backend in members(set) {
                let share = table
                    .0
                    .iter()
                    .filter(|it| usize::from(**it) == backend)
                    .count();
                assert!(
                    (least..=least + 1).contains(&share),
                    "{backend} has {share}"
                );
            }
        }
    }

    #[test]
    fn the_loss_of_a_back_end_moves_few_slots_of_the_others() {
        let before = Maglev::new(0x3ff);
        for lost in 0..10 {
            let after = Maglev::new(0x3ff & !(1 << lost));
            let slots = before.0.into_iter().zip(after.0);
            let moved = slots
                .filter(|(old, new)| *old != lost && old != new)
                .count();
            assert!(moved < SLOTS / 25, "{moved} slots moved");
        }
    }
}
