//! What passed a guest's network cards, and what its board dropped and why.

use heapless::Vec;

use crate::manifest::MAX_NICS;
use crate::wire::codec::record;

record! {
    /// The counters of one card, in frames, since the guest came to its board.
    NicCounters {
        /// The card's own address.
        mac: [u8; 6],
        /// What the guest sent, what was dropped included.
        sent: u64,
        /// What it got.
        received: u64,
        /// Dropped, since the card may not send from that address.
        source: u64,
        /// Dropped, since that address is another card's or a board's.
        taken: u64,
        /// Dropped, since there were as many stations behind the card as there can be.
        crowd: u64,
        /// The last address for which that happened; zeros: none.
        refused: [u8; 6],
        /// Dropped, since more went to groups and unknown stations than the card may send.
        storm: u64,
        /// Dropped, since it could be the cluster's.
        reserved: u64,
        /// Dropped, since its headers could not be followed.
        hidden: u64,
        /// Dropped, since it had a VLAN's tag that is not for the card to send.
        tag: u64,
        /// Lost on its way to the guest, which had no room for it.
        unread: u64,
    }
}

/// The counters of a guest's cards, in their order.
pub type GuestNicCounters = Vec<NicCounters, MAX_NICS>;

/// The most that they take up, encoded, bytes.
pub const MAX_NIC_COUNTERS: usize = 2 + MAX_NICS * (2 * 6 + 10 * 8);
