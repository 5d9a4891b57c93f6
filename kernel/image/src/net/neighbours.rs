//! Whose station has an address to which the board speaks before it has heard anybody from there: asked for by ARP (RFC
//! 826).
//!
//! A datagram whose station is not known is lost, as any may be; what goes to somebody unheard is sent again and again.
//! So nothing waits here, and a board that is off keeps nothing back that is for others.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::limits::BOARDS;
use cluster_proto::manifest::Ipv4Cidr;
use smoltcp::wire::{
    ArpOperation, ArpPacket, ArpRepr, EthernetAddress, EthernetFrame, EthernetProtocol,
    EthernetRepr,
};

use super::datagram::LocalAddress;

/// Addresses that are remembered: every other board's, and the way out of the network.
const ENTRIES: usize = BOARDS;
/// Between two questions for an address that nobody has answered for, microseconds.
const RETRY_US: u64 = 100_000;
/// An answer is asked for again after so long, microseconds. Nothing guards it against damage, so a wrong one must not
/// last.
const REFRESH_US: u64 = 5_000_000;
/// Bytes of a question: an Ethernet header and ARP's packet.
pub const REQUEST_BYTES: usize = 14 + 28;

/// A station that is not known.
pub const UNKNOWN_MAC: [u8; 6] = [0; 6];

/// Who has an address.
#[derive(Clone, Copy)]
struct Neighbour {
    address: [u8; 4],
    mac: Option<[u8; 6]>,
    /// When it was asked for, microseconds of the board's time.
    asked_at: u64,
}

/// Those who were asked for.
pub struct ArpCache {
    all: [Option<Neighbour>; ENTRIES],
}

/// Which address's station frames for `to` go to, if that has to be found: its own, or that of the way out of this
/// board's network `place`.
pub fn next_hop(place: Ipv4Cidr, to: Endpoint) -> Option<[u8; 4]> {
    let differs = place.address().to_bits() ^ u32::from_be_bytes(to.address);
    let is_near = differs.leading_zeros() >= u32::from(place.prefix());
    match place.gateway() {
        // A way out may be another station's by now than the one from which somebody was heard.
        Some(gateway) if !is_near => Some(gateway.octets()),
        _ => (to.station == UNKNOWN_MAC).then_some(to.address),
    }
}

impl ArpCache {
    /// Nobody was asked for.
    pub const fn new() -> Self {
        Self {
            all: [None; ENTRIES],
        }
    }

    /// The station with `address`, as far as it is known, and whether it is to be asked for now.
    pub fn find(&mut self, address: [u8; 4], now_us: u64) -> (Option<[u8; 6]>, bool) {
        let is_it = |slot: &Option<Neighbour>| slot.is_some_and(|it| it.address == address);
        // An empty place, or else the one that was asked for longest ago.
        let oldest = |slot: &&mut Option<Neighbour>| slot.map_or(0, |it| it.asked_at + 1);
        let slot = match self.all.iter().position(is_it) {
            Some(at) => self.all.get_mut(at),
            None => self.all.iter_mut().min_by_key(oldest),
        };
        let Some(slot) = slot else {
            return (None, true);
        };
        let known = slot.filter(|it| it.address == address);
        let timeout = match known.and_then(|it| it.mac) {
            Some(_) => REFRESH_US,
            None => RETRY_US,
        };
        let asks = known.is_none_or(|it| now_us.saturating_sub(it.asked_at) >= timeout);
        let station = known.and_then(|it| it.mac);
        if asks {
            *slot = Some(Neighbour {
                address,
                mac: station,
                asked_at: now_us,
            });
        }
        (station, asks)
    }

    /// A frame has come for the board: if it is somebody's ARP who was asked for, he is known now.
    pub fn learn(&mut self, frame: &[u8]) {
        let ethernet = EthernetFrame::new_checked(frame).ok();
        let arp = ethernet.filter(|frame| frame.ethertype() == EthernetProtocol::Arp);
        let packet = arp.and_then(|frame| ArpPacket::new_checked(frame.payload()).ok());
        let Some(Ok(ArpRepr::EthernetIpv4 {
            source_hardware_addr: station,
            source_protocol_addr: address,
            ..
        })) = packet.map(|packet| ArpRepr::parse(&packet))
        else {
            return;
        };
        let mut asked = self.all.iter_mut().flatten();
        if let Some(it) = asked.find(|it| it.address == address.octets())
            && station.is_unicast()
        {
            it.mac = Some(station.0);
        }
    }
}

/// The frame that asks all whose `address` is.
pub fn arp_request(own: LocalAddress, address: [u8; 4]) -> [u8; REQUEST_BYTES] {
    let mut bytes = [0; REQUEST_BYTES];
    let head = EthernetRepr {
        src_addr: EthernetAddress(own.mac),
        dst_addr: EthernetAddress::BROADCAST,
        ethertype: EthernetProtocol::Arp,
    };
    let packet = ArpRepr::EthernetIpv4 {
        operation: ArpOperation::Request,
        source_hardware_addr: EthernetAddress(own.mac),
        source_protocol_addr: own.address.into(),
        target_hardware_addr: EthernetAddress(UNKNOWN_MAC),
        target_protocol_addr: address.into(),
    };
    let mut frame = EthernetFrame::new_unchecked(&mut bytes[..]);
    head.emit(&mut frame);
    packet.emit(&mut ArpPacket::new_unchecked(frame.payload_mut()));
    bytes
}
