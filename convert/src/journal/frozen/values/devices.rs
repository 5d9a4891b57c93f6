//! The limits on a guest's devices, and the rules for its addresses.

use core::net::Ipv4Addr;

use super::OutOfRange;

/// The most NICs that a guest can have.
pub const MAX_NICS: usize = 4;
/// The most disks that an operator can configure for a guest. Earlier releases know no guest with more.
pub const MAX_DISKS: usize = 4;
/// The most disks that a guest can have: the configured ones, cloud-init's seed and the UEFI variables.
pub const MAX_GUEST_DISKS: usize = MAX_DISKS + 2;
/// The most of them that can be local or replicated volumes. The seed never is one.
pub const MAX_GUEST_VOLUMES: usize = MAX_DISKS + 1;
/// The most MAC addresses that a NIC can list besides its own.
pub const MAX_NIC_MACS: usize = 8;
/// The last VLAN; the first is 1 (IEEE 802.1Q, table 9-2).
pub const VLAN_MAX: u16 = 4094;

/// A host's IPv4 address, with its prefix length and its gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Ipv4Cidr {
    address: Ipv4Addr,
    prefix: u8,
    gateway: Option<Ipv4Addr>,
}

impl Ipv4Cidr {
    /// The longest prefix that leaves an address for a second host.
    pub const MAX_PREFIX: u8 = 30;

    /// Validates an address, a prefix length and a gateway.
    pub fn new(
        address: Ipv4Addr,
        prefix: u8,
        gateway: Option<Ipv4Addr>,
    ) -> Result<Self, OutOfRange> {
        if prefix == 0 || prefix > Self::MAX_PREFIX {
            return Err(OutOfRange::Address);
        }
        let hosts = u32::MAX >> prefix;
        // The network itself and its broadcast address have all of these bits alike (RFC 1122, section 3.2.1.3).
        let a_host = |address: Ipv4Addr| {
            let bits = address.to_bits() & hosts;
            let special = address.is_multicast() || address.is_loopback();
            bits != 0 && bits != hosts && !special && (1..240).contains(&address.octets()[0])
        };
        if !a_host(address) {
            return Err(OutOfRange::Address);
        }
        let another_here = |gateway: Ipv4Addr| {
            a_host(gateway)
                && gateway != address
                && (gateway.to_bits() ^ address.to_bits()) & !hosts == 0
        };
        if !gateway.is_none_or(another_here) {
            return Err(OutOfRange::Gateway);
        }
        Ok(Self {
            address,
            prefix,
            gateway,
        })
    }
}
