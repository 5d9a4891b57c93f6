//! IPv4 networks, and all arithmetic with prefix lengths.

use core::fmt;
use core::net::Ipv4Addr;
use core::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::OutOfRange;

const MAX_TEXT_BYTES: usize = "255.255.255.255/32".len();

/// An IPv4 address with the length of its network's prefix, written like `192.168.1.7/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ipv4Net {
    /// Any address of the network.
    pub address: Ipv4Addr,
    /// The prefix length. One above 32 counts as 32.
    pub prefix: u8,
}

impl Ipv4Net {
    /// Keeps the address as it is.
    pub const fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self { address, prefix }
    }

    /// The bits of an address that tell hosts apart.
    pub fn host_bits(self) -> u32 {
        u32::MAX.checked_shr(self.prefix.into()).unwrap_or(0)
    }

    /// The netmask.
    pub fn mask(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(!self.host_bits())
    }

    /// The same network, named by its first address.
    pub fn network(self) -> Self {
        Self::new(self.address & self.mask(), self.prefix)
    }

    /// Its last address.
    pub fn broadcast(self) -> Ipv4Addr {
        self.address | !self.mask()
    }

    /// Whether an address is in this network.
    pub fn contains(self, other: Ipv4Addr) -> bool {
        other & self.mask() == self.network().address
    }

    /// Whether an address is in this network, and is neither its first nor its last (RFC 1122, section 3.2.1.3).
    pub fn has_host(self, other: Ipv4Addr) -> bool {
        self.contains(other) && other != self.network().address && other != self.broadcast()
    }
}

impl FromStr for Ipv4Net {
    type Err = OutOfRange;

    fn from_str(text: &str) -> Result<Self, OutOfRange> {
        let (address, prefix) = text.split_once('/').ok_or(OutOfRange::Address)?;
        match (address.parse(), prefix.parse()) {
            (Ok(address), Ok(prefix @ 0..=32)) => Ok(Self::new(address, prefix)),
            _ => Err(OutOfRange::Address),
        }
    }
}

impl fmt::Display for Ipv4Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl Serialize for Ipv4Net {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Ipv4Net {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = heapless::String::<MAX_TEXT_BYTES>::deserialize(from)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn every_prefix_length_has_its_bounds() {
        for (text, first, last, mask) in [
            ("10.7.1.9/0", "0.0.0.0", "255.255.255.255", "0.0.0.0"),
            ("10.7.1.9/22", "10.7.0.0", "10.7.3.255", "255.255.252.0"),
            ("10.7.1.9/32", "10.7.1.9", "10.7.1.9", "255.255.255.255"),
        ] {
            let net: Ipv4Net = text.parse().unwrap();
            let (first, last) = (address(first), address(last));
            assert_eq!(
                [net.network().address, net.broadcast(), net.mask()],
                [first, last, address(mask)]
            );
            assert!(net.contains(first) && net.contains(last), "{text}");
            assert!(!net.has_host(first) && !net.has_host(last), "{text}");
        }
        let net = Ipv4Net::new(address("10.7.1.9"), 22);
        assert!(net.has_host(address("10.7.0.255")) && !net.contains(address("10.7.4.0")));
    }

    #[test]
    fn malformed_networks_are_refused() {
        for text in [
            "10.7.0.1",
            "10.7.0/24",
            "10.7.0.1/33",
            "10.7.0.1/",
            "10.7.0.1/24/1",
        ] {
            assert_eq!(text.parse::<Ipv4Net>(), Err(OutOfRange::Address), "{text}");
        }
    }
}
