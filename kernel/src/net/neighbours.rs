//! ARP (RFC 826) for the gateway, and for peers that the board must reach before it has heard from them.
//!
//! A datagram whose next hop is unresolved is dropped, not queued; the protocol repeats it anyway. A peer that is
//! switched off therefore cannot delay datagrams for the others.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::ids::{Micros, Span};
use cluster_proto::limits::BOARDS;
use cluster_proto::manifest::Ipv4Cidr;
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, EthernetAddress, EthernetFrame, EthernetProtocol,
    EthernetRepr,
};

use super::datagram::LocalAddress;

/// One entry for every other board, and one for the gateway.
const ENTRIES: usize = BOARDS;
/// The time between requests for an unresolved address.
const RETRY_INTERVAL: Span = Span::millis(100);
/// The time between requests for a resolved address. ARP has no checksum, so a corrupted reply must not last.
const REFRESH_INTERVAL: Span = Span::millis(5_000);
/// How long a station that has sent a datagram from another subnet counts as the way back. Boards send at least two
/// heartbeats in that time.
const RELAY_LIFETIME: Span = Span::millis(1_200);
/// An Ethernet header and an ARP packet.
const REQUEST_BYTES: usize = 14 + 28;

/// The Ethernet address of an [`Endpoint`] that has not been heard from.
pub const UNKNOWN_MAC: [u8; 6] = [0; 6];

#[derive(Clone, Copy)]
struct Entry {
    address: [u8; 4],
    mac: Option<[u8; 6]>,
    requested_at: Micros,
}

/// The result of [`ArpCache::look_up`].
#[derive(Debug, PartialEq, Eq)]
pub struct Lookup {
    pub mac: Option<[u8; 6]>,
    /// The caller must send an [`arp_request`] now.
    pub is_request_due: bool,
}

/// The addresses that the board has asked for. When it is full, the one that was requested longest ago is evicted.
pub struct ArpCache([Option<Entry>; ENTRIES]);

/// The stations that have lately sent datagrams from other subnets, and when. Each is a router, or a peer on this link
/// that no router knows, as while a cluster is renumbered.
pub(super) struct Relays([([u8; 6], Micros); ENTRIES]);

impl Relays {
    pub const fn new() -> Self {
        Self([(UNKNOWN_MAC, Micros(0)); ENTRIES])
    }

    /// Records a datagram, in place of the oldest one if its station is new.
    pub fn hear(&mut self, station: [u8; 6], now: Micros) {
        if let Some(slot) = self.0.iter_mut().min_by_key(|it| (it.0 != station, it.1)) {
            *slot = (station, now);
        }
    }

    pub fn is_alive(&self, station: [u8; 6], now: Micros) -> bool {
        let is_recent =
            |it: &([u8; 6], Micros)| it.0 == station && now < it.1.after(RELAY_LIFETIME);
        station != UNKNOWN_MAC && self.0.iter().any(is_recent)
    }
}

/// The IPv4 address that must be resolved to reach `to`; `None` if its Ethernet address can be used as it is.
pub fn next_hop(subnet: Ipv4Cidr, to: Endpoint) -> Option<[u8; 4]> {
    let differing_bits = subnet.address().to_bits() ^ u32::from_be_bytes(to.address);
    let is_on_subnet = differing_bits.leading_zeros() >= u32::from(subnet.prefix());
    match subnet.gateway() {
        // Another router may have taken over since the peer was last heard.
        Some(gateway) if !is_on_subnet => Some(gateway.octets()),
        _ => (to.station == UNKNOWN_MAC).then_some(to.address),
    }
}

impl ArpCache {
    pub const fn new() -> Self {
        Self([None; ENTRIES])
    }

    fn entry(&mut self, address: [u8; 4]) -> Option<&mut Entry> {
        self.0
            .iter_mut()
            .flatten()
            .find(|entry| entry.address == address)
    }

    pub fn look_up(&mut self, address: [u8; 4], now: Micros) -> Lookup {
        if let Some(entry) = self.entry(address) {
            let interval = entry.mac.map_or(RETRY_INTERVAL, |_| REFRESH_INTERVAL);
            let is_request_due = entry.requested_at.after(interval) <= now;
            if is_request_due {
                entry.requested_at = now;
            }
            return Lookup {
                mac: entry.mac,
                is_request_due,
            };
        }
        // An empty slot sorts first.
        if let Some(oldest) = self
            .0
            .iter_mut()
            .min_by_key(|slot| slot.map(|entry| entry.requested_at))
        {
            *oldest = Some(Entry {
                address,
                mac: None,
                requested_at: now,
            });
        }
        Lookup {
            mac: None,
            is_request_due: true,
        }
    }

    /// Records the sender of `frame`, if it is an ARP packet from an address that was asked for.
    pub fn learn(&mut self, frame: &[u8]) {
        let ethernet = EthernetFrame::new_checked(frame).ok();
        let arp = ethernet.filter(|frame| frame.ethertype() == EthernetProtocol::Arp);
        let packet = arp.and_then(|frame| ArpPacket::new_checked(frame.payload()).ok());
        if let Some(Ok(ArpRepr::EthernetIpv4 {
            source_hardware_addr: mac,
            source_protocol_addr: address,
            ..
        })) = packet.map(|packet| ArpRepr::parse(&packet))
            && let Some(entry) = self.entry(address.octets())
            && mac.is_unicast()
        {
            entry.mac = Some(mac.0);
        }
    }
}

/// Builds a broadcast request for `address`.
pub fn arp_request(local: LocalAddress, address: [u8; 4]) -> [u8; REQUEST_BYTES] {
    let mut bytes = [0; REQUEST_BYTES];
    let header = EthernetRepr {
        src_addr: EthernetAddress(local.mac),
        dst_addr: EthernetAddress::BROADCAST,
        ethertype: EthernetProtocol::Arp,
    };
    let packet = ArpRepr::EthernetIpv4 {
        operation: ArpOperation::Request,
        source_hardware_addr: EthernetAddress(local.mac),
        source_protocol_addr: local.address.into(),
        target_hardware_addr: EthernetAddress(UNKNOWN_MAC),
        target_protocol_addr: address.into(),
    };
    let mut frame = EthernetFrame::new_unchecked(&mut bytes[..]);
    header.emit(&mut frame);
    packet.emit(&mut ArpPacket::new_unchecked(frame.payload_mut()));
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: LocalAddress = LocalAddress {
        mac: [2, 0, 0, 0, 0, 2],
        address: [192, 0, 2, 2],
    };

    #[test]
    fn requests_are_repeated_quickly_until_answered_and_slowly_afterwards() {
        let mut cache = ArpCache::new();
        let is_due = |cache: &mut ArpCache, ms: u64| {
            cache
                .look_up(PEER.address, Micros(ms * 1_000))
                .is_request_due
        };
        assert_eq!(
            [0, 99, 100].map(|ms| is_due(&mut cache, ms)),
            [true, false, true]
        );
        cache.learn(&arp_request(PEER, [192, 0, 2, 1]));
        assert_eq!(
            [200, 5_099, 5_100].map(|ms| is_due(&mut cache, ms)),
            [false, false, true]
        );
        assert_eq!(
            cache.look_up(PEER.address, Micros(5_100_000)).mac,
            Some(PEER.mac)
        );
    }

    #[test]
    fn only_requested_addresses_are_learned_and_the_oldest_is_evicted() {
        let (mut cache, packet) = (ArpCache::new(), arp_request(PEER, [192, 0, 2, 1]));
        cache.learn(&packet);
        assert_eq!(cache.look_up(PEER.address, Micros(0)).mac, None);
        cache.learn(&packet);
        for other in 0..ENTRIES as u8 {
            assert_eq!(cache.look_up(PEER.address, Micros(1)).mac, Some(PEER.mac));
            cache.look_up([192, 0, 2, 100 + other], Micros(1));
        }
        assert_eq!(cache.look_up(PEER.address, Micros(2)).mac, None);
    }

    #[test]
    fn other_subnets_are_reached_through_the_gateway() {
        let gateway = [192, 0, 2, 254];
        let subnet = Ipv4Cidr::new([192, 0, 2, 1].into(), 24, Some(gateway.into())).unwrap();
        let hop = |address, station| {
            next_hop(
                subnet,
                Endpoint {
                    address,
                    port: 1,
                    station,
                },
            )
        };
        assert_eq!(hop(PEER.address, PEER.mac), None);
        assert_eq!(hop(PEER.address, UNKNOWN_MAC), Some(PEER.address));
        assert_eq!(hop([198, 51, 100, 1], PEER.mac), Some(gateway));
    }
}
