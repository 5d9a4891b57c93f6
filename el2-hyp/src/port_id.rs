//! The numbering of the switch's ports. The balancer and the frame queues use it too, and the switch depends on them.

/// The most guest NICs on a board: 16 guests with three each.
pub const MAX_GUEST_NICS: usize = 48;
/// The most ports of a switch.
pub const MAX_PORTS: usize = 2 + MAX_GUEST_NICS;

/// A port of the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PortId(pub(crate) u8);

impl PortId {
    /// The wire.
    pub const UPLINK: Self = Self(0);
    /// The board itself.
    pub const BOARD: Self = Self(1);
    /// The first of the guests' ports.
    pub(crate) const FIRST_GUEST: u8 = 2;

    /// The port of guest NIC number `nic`, counted across all guests.
    pub const fn nic(nic: usize) -> Option<Self> {
        if nic < MAX_GUEST_NICS {
            Some(Self(Self::FIRST_GUEST + nic as u8))
        } else {
            None
        }
    }

    /// The number of the guest NIC; `None` for the uplink and the board.
    pub const fn nic_index(self) -> Option<usize> {
        if self.0 < Self::FIRST_GUEST {
            None
        } else {
            Some((self.0 - Self::FIRST_GUEST) as usize)
        }
    }

    /// Its index among all ports, below [`MAX_PORTS`].
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The port with that index.
    pub(crate) const fn from_index(index: u8) -> Self {
        Self(index)
    }

    pub(crate) const fn bit(self) -> u64 {
        1 << self.0
    }

    pub(crate) const fn is_guest(self) -> bool {
        self.0 >= Self::FIRST_GUEST
    }
}
