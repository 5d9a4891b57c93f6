//! Reads the boards' addresses, and searches for free ones.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;
use std::{fs, thread};

use cluster_proto::manifest::Ipv4Net;
use hearth_client::Result;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

/// How many addresses at the end of a network are probed. DHCP servers mostly hand out the earlier ones.
const CANDIDATES: u32 = 30;
/// How long a host may take to answer an ARP request.
const ARP_TIMEOUT: Duration = Duration::from_millis(400);
/// The port of the discard service (RFC 863).
const DISCARD: u16 = 9;

/// Parses a host address such as `192.168.1.241/24`.
pub fn parse(text: &str) -> Result<Ipv4Net, String> {
    read(text, None)
}

/// Like [`parse`], with a default prefix length.
fn read(text: &str, usual: Option<u8>) -> Result<Ipv4Net, String> {
    let net = match (text.parse::<Ipv4Addr>(), usual) {
        (Ok(address), Some(prefix)) => Some(Ipv4Net::new(address, prefix)),
        _ => text.parse().ok(),
    };
    net.filter(|it| (8..=30).contains(&it.prefix) && it.has_host(it.address))
        .ok_or_else(|| format!("`{text}` is no address with a network: write 192.168.1.241/24"))
}

/// Parses an address that must be in the network of `other`, if that is known. The prefix is then optional.
pub fn parse_in_network(text: &str, other: Option<Ipv4Net>) -> Result<Ipv4Net, String> {
    let net = read(text, other.map(|it| it.prefix))?;
    match other {
        Some(other) if other.network() != net.network() => {
            Err(format!("{} is not in the network of {other}", net.address))
        }
        _ => Ok(net),
    }
}

/// The addresses that follow `own` in its network, the lowest last.
pub fn following(own: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    let next = (1..=CANDIDATES)
        .rev()
        .map(move |it| Ipv4Addr::from_bits(own.address.to_bits().wrapping_add(it)));
    next.filter(move |it| own.contains(*it))
}

/// The last addresses of a network, the lowest last.
fn candidates(net: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    let (first, last) = (net.network().address.to_bits(), net.broadcast().to_bits());
    // Skip the network and broadcast addresses, and their neighbours, which are often the router's.
    let numbers = (first + 2).max(last.saturating_sub(CANDIDATES))..last - 1;
    numbers.rev().map(Ipv4Addr::from_bits)
}

/// This machine's address on the network of the first of these `gateways`, or else on its first network.
pub fn own(gateways: &[Ipv4Addr]) -> Option<Ipv4Net> {
    let is_one = |flags: InterfaceFlags| {
        flags.contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST)
            && !flags.contains(InterfaceFlags::IFF_LOOPBACK)
    };
    let networks: Vec<_> = getifaddrs()
        .ok()?
        .filter(|it| is_one(it.flags))
        .filter_map(|it| {
            let address = it.address?.as_sockaddr_in()?.ip();
            let mask = it.netmask?.as_sockaddr_in()?.ip();
            let prefix = mask.to_bits().leading_ones() as u8;
            (8..=30)
                .contains(&prefix)
                .then_some(Ipv4Net { address, prefix })
        })
        .collect();
    prefer_routed(&networks, gateways)
}

/// The first network may be a bridge for containers, which boards cannot join.
fn prefer_routed(networks: &[Ipv4Net], gateways: &[Ipv4Addr]) -> Option<Ipv4Net> {
    let network_of = |gateway: &Ipv4Addr| networks.iter().find(|it| it.contains(*gateway));
    gateways
        .iter()
        .find_map(network_of)
        .or(networks.first())
        .copied()
}

/// The candidates in the network of `own` that do not answer ARP, the lowest last. Hosts that are off go unnoticed.
pub fn free(own: Ipv4Net) -> Vec<Ipv4Addr> {
    let candidates: Vec<_> = candidates(own).filter(|it| *it != own.address).collect();
    // Sending a datagram makes the kernel resolve the address, and record the answer in its ARP table.
    if let Ok(socket) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) {
        for address in &candidates {
            // An unreachable address counts as free.
            let _ = socket.send_to(&[], (*address, DISCARD));
        }
        thread::sleep(ARP_TIMEOUT);
    }
    let heard = fs::read_to_string("/proc/net/arp").unwrap_or_default();
    candidates
        .into_iter()
        .filter(|it| !is_in_arp_table(&heard, *it))
        .collect()
}

/// True if `/proc/net/arp` has a complete entry for the address. Its columns are the address, the hardware type, and
/// flags in which 0x2 means complete.
fn is_in_arp_table(table: &str, address: Ipv4Addr) -> bool {
    let address = address.to_string();
    table.lines().any(|line| {
        let mut words = line.split_whitespace();
        words.next() == Some(&address)
            && words
                .nth(1)
                .and_then(|flags| u32::from_str_radix(flags.trim_start_matches("0x"), 16).ok())
                .is_some_and(|flags| flags & 2 != 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_addresses_of_a_network_are_proposed() {
        let all = |text: &str| candidates(parse(text).unwrap()).collect::<Vec<_>>();
        let usual = all("192.168.1.7/24");
        assert_eq!(usual.last(), Some(&Ipv4Addr::new(192, 168, 1, 225)));
        assert_eq!(usual.first(), Some(&Ipv4Addr::new(192, 168, 1, 253)));
        let small = all("10.0.0.5/29");
        assert_eq!(small.len(), 4);
        assert!(
            small
                .iter()
                .all(|it| parse("10.0.0.5/29").unwrap().contains(*it))
        );
    }

    #[test]
    fn network_with_the_default_route_is_preferred() {
        let networks = ["172.17.0.1/16", "192.168.1.7/24"].map(|it| parse(it).unwrap());
        let gateways = [Ipv4Addr::new(10, 8, 0, 1), Ipv4Addr::new(192, 168, 1, 1)];
        assert_eq!(prefer_routed(&networks, &gateways), Some(networks[1]));
        assert_eq!(prefer_routed(&networks, &[]), Some(networks[0]));
    }

    #[test]
    fn who_has_answered_is_heard() {
        let table = "\
IP address       HW type     Flags       HW address            Mask     Device
192.168.1.1      0x1         0x2         02:00:5e:10:20:30     *        eth0
192.168.1.241    0x1         0x0         00:00:00:00:00:00     *        eth0
";
        let heard = |last| is_in_arp_table(table, Ipv4Addr::new(192, 168, 1, last));
        assert_eq!([1, 241, 24].map(heard), [true, false, false]);
    }

    #[test]
    fn places_are_addresses_of_machines() {
        for wrong in [
            "192.168.1.7",
            "192.168.1.0/24",
            "192.168.1.255/24",
            "192.168.1.7/31",
            "x/24",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
