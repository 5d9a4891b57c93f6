//! Validated addresses, sizes and serial numbers of devices, and the limits on a guest's devices.

use core::fmt;
use core::net::Ipv4Addr;
use core::str::FromStr;

use heapless::String;
use serde::{Deserialize, Serialize};

use super::OutOfRange;
use super::network::Ipv4Net;

/// The most NICs that a guest can have.
pub const MAX_NICS: usize = 4;
/// The most disks that an operator can configure for a guest.
pub const MAX_DISKS: usize = 4;
/// The most disks that a guest can have: the configured ones, cloud-init's seed and the UEFI variables.
pub const MAX_GUEST_DISKS: usize = MAX_DISKS + 2;
/// The most of them that can be local or replicated volumes. The seed never is one.
pub const MAX_GUEST_VOLUMES: usize = MAX_DISKS + 1;
/// The most MAC addresses that a NIC can list besides its own.
pub const MAX_NIC_MACS: usize = 8;
/// The lowest configurable limit on a NIC's multicast and flooded frames, per second.
pub const MULTICAST_MIN: u32 = 10;
/// The highest configurable limit on a NIC's multicast and flooded frames, per second.
pub const MULTICAST_MAX: u32 = 100_000;
/// The last VLAN; the first is 1 (IEEE 802.1Q, table 9-2).
pub const VLAN_MAX: u16 = 4094;
/// The longest encoding of one NIC's rules, in bytes.
pub const MAX_NIC_RULES: usize = 1 + 2 + 6 * MAX_NIC_MACS + 5 + 1 + 4 + 1;

/// A MAC address that an operator may assign: any unicast address, since a machine that moves here from another
/// hypervisor keeps its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "[u8; 6]")]
pub struct Mac([u8; 6]);

impl Mac {
    /// The address with these bytes, in transmission order.
    ///
    /// # Errors
    /// [`OutOfRange::Mac`] for a multicast address, or all zeros.
    pub const fn new(octets: [u8; 6]) -> Result<Self, OutOfRange> {
        if octets[0] & 1 == 0 && !matches!(octets, [0, 0, 0, 0, 0, 0]) {
            Ok(Self(octets))
        } else {
            Err(OutOfRange::Mac)
        }
    }

    /// Its bytes, in the order in which they are sent.
    pub const fn octets(self) -> [u8; 6] {
        self.0
    }
}

impl TryFrom<[u8; 6]> for Mac {
    type Error = OutOfRange;

    fn try_from(octets: [u8; 6]) -> Result<Self, OutOfRange> {
        Self::new(octets)
    }
}

impl FromStr for Mac {
    type Err = OutOfRange;

    /// Six pairs of hexadecimal digits with colons between them.
    fn from_str(text: &str) -> Result<Self, OutOfRange> {
        Self::new(octets_of(text).ok_or(OutOfRange::Mac)?)
    }
}

/// Parses any MAC address, written as six pairs of hexadecimal digits with colons.
#[must_use]
pub fn octets_of(text: &str) -> Option<[u8; 6]> {
    let mut octets = [0; 6];
    let mut pairs = text.split(':');
    for octet in &mut octets {
        let pair = pairs.next().filter(|pair| pair.len() == 2)?;
        let digits = Some(pair).filter(|pair| pair.bytes().all(|byte| byte.is_ascii_hexdigit()));
        *octet = u8::from_str_radix(digits?, 16).ok()?;
    }
    pairs.next().is_none().then_some(octets)
}

/// True if the address is neither multicast nor all zeros.
#[must_use]
pub fn is_station_address(octets: [u8; 6]) -> bool {
    octets[0] & 1 == 0 && octets != [0; 6]
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// A host's IPv4 address, with its prefix length and its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "RawIpv4Cidr", into = "RawIpv4Cidr")]
pub struct Ipv4Cidr {
    net: Ipv4Net,
    gateway: Option<Ipv4Addr>,
}

/// The serialised form of an [`Ipv4Cidr`]: address, prefix length, gateway.
type RawIpv4Cidr = ([u8; 4], u8, Option<[u8; 4]>);

impl Ipv4Cidr {
    /// The longest prefix that leaves an address for a second host.
    pub const MAX_PREFIX: u8 = 30;

    /// Validates an address, a prefix length and a gateway.
    ///
    /// # Errors
    /// [`OutOfRange::Address`] if the prefix is zero or above [`Self::MAX_PREFIX`], or the address is not a host
    /// address; [`OutOfRange::Gateway`] if the gateway is not another host of the subnet.
    pub fn new(
        address: Ipv4Addr,
        prefix: u8,
        gateway: Option<Ipv4Addr>,
    ) -> Result<Self, OutOfRange> {
        if prefix == 0 || prefix > Self::MAX_PREFIX {
            return Err(OutOfRange::Address);
        }
        let net = Ipv4Net::new(address, prefix);
        let is_host = |address: Ipv4Addr| {
            let is_special = address.is_multicast() || address.is_loopback();
            net.has_host(address) && !is_special && (1..240).contains(&address.octets()[0])
        };
        if !is_host(address) {
            return Err(OutOfRange::Address);
        }
        if !gateway.is_none_or(|it| is_host(it) && it != address) {
            return Err(OutOfRange::Gateway);
        }
        Ok(Self { net, gateway })
    }

    /// The address and the prefix length.
    pub const fn net(self) -> Ipv4Net {
        self.net
    }

    /// The board's address.
    pub const fn address(self) -> Ipv4Addr {
        self.net.address
    }

    /// The prefix length, 1 to [`Self::MAX_PREFIX`].
    pub const fn prefix(self) -> u8 {
        self.net.prefix
    }

    /// The default gateway.
    pub const fn gateway(self) -> Option<Ipv4Addr> {
        self.gateway
    }
}

impl TryFrom<RawIpv4Cidr> for Ipv4Cidr {
    type Error = OutOfRange;

    fn try_from((address, prefix, gateway): RawIpv4Cidr) -> Result<Self, OutOfRange> {
        Self::new(address.into(), prefix, gateway.map(Ipv4Addr::from))
    }
}

impl From<Ipv4Cidr> for RawIpv4Cidr {
    fn from(place: Ipv4Cidr) -> Self {
        let gateway = place.gateway.map(|gateway| gateway.octets());
        (place.address().octets(), place.prefix(), gateway)
    }
}

impl fmt::Display for Ipv4Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.net, f)
    }
}

/// How large a disk is: whole sectors of [`DiskSize::SECTOR_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct DiskSize(u32);

impl DiskSize {
    /// Bytes of a sector (Virtual I/O Device (VIRTIO) Version 1.2, section 5.2.4).
    pub const SECTOR_BYTES: u64 = 512;

    /// `sectors` times 512 bytes; up to 2 TiB.
    ///
    /// # Errors
    /// [`OutOfRange::DiskSize`] for none.
    pub const fn from_sectors(sectors: u32) -> Result<Self, OutOfRange> {
        if sectors == 0 {
            Err(OutOfRange::DiskSize)
        } else {
            Ok(Self(sectors))
        }
    }

    /// The smallest size that holds `bytes`.
    ///
    /// # Errors
    /// [`OutOfRange::DiskSize`] for zero, or more than 2 TiB.
    pub fn holding(bytes: u64) -> Result<Self, OutOfRange> {
        let sectors = u32::try_from(bytes.div_ceil(Self::SECTOR_BYTES));
        Self::from_sectors(sectors.map_err(|_| OutOfRange::DiskSize)?)
    }

    /// The size in sectors, at least one.
    pub const fn sectors(self) -> u32 {
        self.0
    }

    /// The size in bytes.
    pub const fn bytes(self) -> u64 {
        self.0 as u64 * Self::SECTOR_BYTES
    }
}

impl TryFrom<u32> for DiskSize {
    type Error = OutOfRange;

    fn try_from(sectors: u32) -> Result<Self, OutOfRange> {
        Self::from_sectors(sectors)
    }
}

/// A disk's serial number: 1 to 20 visible characters (VIRTIO 1.2, section 5.2.6.1, `VIRTIO_BLK_ID_BYTES`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String<{ Serial::MAX_BYTES }, u8>")]
pub struct Serial(String<{ Serial::MAX_BYTES }, u8>);

impl Serial {
    /// The longest serial number, in bytes.
    pub const MAX_BYTES: usize = 20;

    /// Validates a serial number.
    ///
    /// # Errors
    /// [`OutOfRange::Serial`] if it is empty, too long, or not visible ASCII.
    pub fn new(text: &str) -> Result<Self, OutOfRange> {
        String::try_from(text)
            .map_err(|_| OutOfRange::Serial)?
            .try_into()
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String<{ Serial::MAX_BYTES }, u8>> for Serial {
    type Error = OutOfRange;

    fn try_from(text: String<{ Serial::MAX_BYTES }, u8>) -> Result<Self, OutOfRange> {
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(Self(text))
        } else {
            Err(OutOfRange::Serial)
        }
    }
}
