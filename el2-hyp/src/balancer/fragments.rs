//! What was decided for the first fragments of recent datagrams, so that later ones, which have no ports, can follow.

use super::packet::Packet;

/// The decisions for the last `N` fragmented datagrams.
pub(super) struct Fragments<T, const N: usize> {
    recent: [Option<([u32; 3], T)>; N],
    oldest: usize,
}

impl<T: Copy, const N: usize> Fragments<T, N> {
    pub const fn new() -> Self {
        Self {
            recent: [None; N],
            oldest: 0,
        }
    }

    /// Remembers the decision for a first fragment that was not yet rewritten.
    #[cold]
    pub fn remember(&mut self, first: &Packet, decision: T) {
        let datagram = first.datagram();
        if let Some(known) = self.recent.iter_mut().flatten().find(|it| it.0 == datagram) {
            known.1 = decision;
            return;
        }
        self.recent[self.oldest] = Some((datagram, decision));
        self.oldest = (self.oldest + 1) % N;
    }

    /// The decision for the datagram that `fragment` belongs to.
    #[cold]
    pub fn recall(&self, fragment: &Packet) -> Option<T> {
        let datagram = fragment.datagram();
        let known = self.recent.iter().flatten().find(|it| it.0 == datagram)?;
        Some(known.1)
    }
}
