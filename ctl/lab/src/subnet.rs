//! The subnet in which the lab serves DHCP and acts as a gateway.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The subnet of a lab whose boards have no addresses.
const DEFAULT: (Ipv4Addr, u8) = (Ipv4Addr::new(10, 7, 0, 0), 24);
/// The forwarder reaches a /24 with each of its few addresses, so leases stay within one.
const POOL_PREFIX: u8 = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The lab's address as DHCP server, router and name server.
    pub own: Ipv4Addr,
    /// 1 to 30.
    pub prefix: u8,
}

impl Subnet {
    /// The subnet of a board's address, in which the lab is the last host of that board's /24.
    pub fn of_board(address: Option<(Ipv4Addr, u8)>) -> Self {
        let (address, prefix) = address.unwrap_or(DEFAULT);
        let broadcast = address.to_bits() | u32::MAX >> prefix.max(POOL_PREFIX);
        Self {
            own: (broadcast - 1).into(),
            prefix,
        }
    }

    /// Moves the lab to the router's address that guests are configured with, if that is in the subnet.
    pub fn with_router(self, router: Option<Ipv4Addr>) -> Self {
        Self {
            own: router.filter(|it| self.contains(*it)).unwrap_or(self.own),
            ..self
        }
    }

    pub fn mask(self) -> Ipv4Addr {
        (!(u32::MAX >> self.prefix)).into()
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        address & self.mask() == self.own & self.mask()
    }

    /// The addresses to lease: hosts 128 to 239 of a /24. People configure low ones, and the lab uses the highest.
    pub fn pool(self) -> RangeInclusive<Ipv4Addr> {
        let size = 1u32 << (32 - self.prefix.max(POOL_PREFIX));
        let base = self.own.to_bits() & !(size - 1);
        (base + size / 2).into()..=(base + (size * 15 / 16 - 1)).into()
    }
}
