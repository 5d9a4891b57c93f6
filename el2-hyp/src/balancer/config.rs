//! A service as the balancer needs to know it. The kernel fills it in from the cluster state.

use core::net::Ipv4Addr;

use heapless::{String, Vec};

use crate::frame::{Mac, Vlan};

/// Services of a cluster. Their numbers are below this.
pub const MAX_SERVICES: usize = 16;
/// Ports of one service.
pub const MAX_SERVICE_PORTS: usize = 8;
/// Back ends are numbered below this, alike on all boards. A set of them is a `u64` with a bit for each.
pub const MAX_BACKENDS: usize = u64::BITS as usize;
/// Bytes of the path of an HTTP health check.
pub const MAX_CHECK_PATH: usize = 64;
/// The first bytes of every service's MAC address, by which the switch spots service frames without a lookup.
pub const MAC_PREFIX: [u8; 3] = [0x06, 0x48, 0x53];

/// True if `mac` could be a service's.
#[inline(always)]
pub fn is_service_mac(mac: Mac) -> bool {
    let [a, b, c] = MAC_PREFIX;
    mac.number() & 0xff_ffff == Mac([a, b, c, 0, 0, 0]).number()
}

/// A transport protocol that can be balanced, with its number in the IP header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Protocol {
    /// A connection lasts from its SYN to its FINs.
    Tcp = 6,
    /// A flow lasts until it falls silent.
    Udp = 17,
}

/// Where clients find a service. Several services with different ports may share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frontend {
    /// The address that clients connect to.
    pub address: Ipv4Addr,
    /// Begins with [`MAC_PREFIX`].
    pub mac: Mac,
    /// [`Vlan::NONE`] on the untagged network.
    pub vlan: Vlan,
}

/// One port of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortMapping {
    /// The protocol of both ports.
    pub protocol: Protocol,
    /// The port that clients connect to.
    pub port: u16,
    /// The port that back ends listen on.
    pub guest_port: u16,
}

/// What a back end must do to be healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// Answer an ARP request. This is for services that have no TCP port.
    Arp,
    /// Accept a TCP connection on this port.
    Tcp(u16),
    /// Answer a GET of this path on this port with a status from 200 to 399.
    Http(u16, String<MAX_CHECK_PATH>),
}

impl Check {
    /// The guest's TCP port that is checked.
    pub(super) fn port(&self) -> Option<u16> {
        match self {
            Self::Arp => None,
            Self::Tcp(port) | Self::Http(port, _) => Some(*port),
        }
    }
}

/// A service, and the part that this board has in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Where clients find it.
    pub frontend: Frontend,
    /// No protocol and port is listed twice.
    pub ports: Vec<PortMapping, MAX_SERVICE_PORTS>,
    /// Whether all connections from one client address go to one back end.
    pub is_sticky: bool,
    /// How its back ends are checked.
    pub check: Check,
    /// Whether this board is the announcer of its address.
    pub is_announced: bool,
    /// The back ends that get new connections.
    pub healthy: u64,
    /// The back ends that may have connections: the healthy and the draining ones.
    pub candidates: u64,
    /// The MAC address of each candidate, by its number.
    pub macs: [Mac; MAX_BACKENDS],
}

impl Service {
    /// The port of the back ends to which `port` of this service leads.
    #[inline]
    pub(super) fn guest_port(&self, protocol: Protocol, port: u16) -> Option<u16> {
        let mut ports = self.ports.iter();
        let mapping = ports.find(|it| it.port == port && it.protocol == protocol)?;
        Some(mapping.guest_port)
    }
}

/// The numbers of the bits that are set, from the lowest on.
#[inline]
pub(super) fn members(mut set: u64) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros() as usize)?;
        set &= set - 1;
        Some(lowest)
    })
}
