//! Which frames wake a guest that sleeps, and which IP addresses are its own: as far as its ARP (RFC 826) and neighbour
//! discovery (RFC 4861) have told.

use core::net::{Ipv4Addr, Ipv6Addr};

use heapless::Vec;

use super::{Frame, HEAD, Layers, Mac, Network, Transport};
use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// IP addresses that are known of one card, at most.
pub const MAX_ADDRESSES: usize = 16;
/// Bytes of a frame that are looked at: enough for a Wake-on-LAN packet with a password by UDP over IPv6, and two tags.
const LOOKED_AT: usize = 192;

const TYPE_ARP: [u8; 2] = [0x08, 0x06];
/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_IPV4: [u8; 6] = [0, 1, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
const PROTOCOL_ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// The beginning of a frame.
struct Start {
    bytes: [u8; LOOKED_AT],
    length: usize,
}

impl Start {
    fn of(frame: &Frame<'_>) -> Self {
        let (mut bytes, length) = ([0; LOOKED_AT], frame.length().min(LOOKED_AT));
        frame.bytes().read(&mut bytes[..length]);
        Self { bytes, length }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// What a frame has to do with who has which address. IPv4 ones are mapped (RFC 4291, section 2.5.5.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NeighbourMessage {
    /// The sender has this one.
    has: Option<Ipv6Addr>,
    /// It wants to know who has this one.
    asks: Option<Ipv6Addr>,
}

impl NeighbourMessage {
    /// What a frame's first bytes say, whose headers are `layers`. Most frames say nothing, which is seen at once.
    #[inline]
    fn read(head: &[u8], layers: &Layers) -> Option<Self> {
        if layers.transport != Transport::Other {
            return None;
        }
        let at = usize::from(layers.network_at);
        match layers.network {
            Network::Other if head.get(at - 2..at)? == TYPE_ARP => Self::arp(&head[at..]),
            Network::V6 => Self::discovery(&head[at..]),
            _ => None,
        }
    }

    #[cold]
    fn arp(packet: &[u8]) -> Option<Self> {
        let packet = packet.first_chunk::<28>()?;
        let address = |at: usize| {
            let bytes: [u8; 4] = packet[at..at + 4].try_into().expect("four bytes");
            Ipv4Addr::from(bytes).to_ipv6_mapped()
        };
        let (has, asked) = (address(14), address(24));
        // Who names its own address announces it (RFC 5227, section 3), as another does that takes over a shared one.
        let is_question = packet[6..8] == ARP_REQUEST && asked != has;
        (packet[..6] == ARP_IPV4).then(|| Self {
            // A probe (RFC 5227) has none yet.
            has: (has != Ipv4Addr::UNSPECIFIED.to_ipv6_mapped()).then_some(has),
            asks: is_question.then_some(asked),
        })
    }

    #[cold]
    fn discovery(packet: &[u8]) -> Option<Self> {
        let packet = packet.first_chunk::<64>()?;
        let address = |at: usize| {
            let bytes: [u8; 16] = packet[at..at + 16].try_into().expect("sixteen bytes");
            Ipv6Addr::from(bytes)
        };
        let (source, target) = (address(8), address(48));
        match (packet[6], packet[40]) {
            (PROTOCOL_ICMPV6, SOLICITATION) => Some(Self {
                // Who has none yet asks for the one that it is about to take (RFC 4862, section 5.4.2).
                has: Some(if source.is_unspecified() {
                    target
                } else {
                    source
                }),
                asks: Some(target),
            }),
            (PROTOCOL_ICMPV6, ADVERTISEMENT) => Some(Self {
                has: Some(target),
                asks: None,
            }),
            _ => None,
        }
    }
}

/// The IP addresses that a guest has told to have behind one card, the last first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses(Vec<Ipv6Addr, MAX_ADDRESSES>);

impl Addresses {
    /// None is known.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// The guest has [`claimed_address`] of this one.
    pub fn note(&mut self, address: Ipv6Addr) {
        match self.0.iter().position(|it| *it == address) {
            Some(at) => self.0[..=at].rotate_right(1),
            None => {
                if self.0.is_full() {
                    self.0.pop();
                }
                // There is room.
                let _ = self.0.insert(0, address);
            }
        }
    }

    /// All of them, the latest first. IPv4 addresses are mapped.
    pub fn iter(&self) -> impl Iterator<Item = Ipv6Addr> {
        self.0.iter().copied()
    }

    /// Writes them.
    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.u8(self.0.len() as u8);
        self.0.iter().for_each(|it| to.bytes(&it.octets()));
    }

    /// The addresses that [`to_record`](Self::to_record) wrote.
    ///
    /// # Errors
    /// If there are too many, or one stands there twice.
    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        let what = "the IP addresses behind a card";
        let mut all = Vec::new();
        for _ in 0..from.u8()? {
            let address = Ipv6Addr::from(from.array::<16>()?);
            require(!all.contains(&address), what)?;
            require(all.push(address).is_ok(), what)?;
        }
        Ok(Self(all))
    }
}

/// The address that a guest tells to be its own by a frame that it sends.
#[inline]
pub fn claimed_address(frame: &Frame<'_>) -> Option<Ipv6Addr> {
    NeighbourMessage::read(frame.head(), frame.layers())?.has
}

/// Whether a frame that has come for the card `own` wakes its guest, which has these addresses: it is for a station
/// there, or asks for one, or is a Wake-on-LAN packet.
pub fn wakes(frame: &Frame<'_>, own: Mac, addresses: &Addresses) -> bool {
    if !frame.destination().is_group() {
        return true;
    }
    let start = Start::of(frame);
    let head = &start.bytes()[..start.length.min(HEAD)];
    let asked = NeighbourMessage::read(head, &Layers::read(head)).and_then(|talk| talk.asks);
    asked.is_some_and(|it| addresses.0.contains(&it)) || has_magic(start.bytes(), own)
}

/// Six bytes of ones and sixteen times the address.
fn has_magic(bytes: &[u8], own: Mac) -> bool {
    let is_magic = |it: &[u8]| {
        let (ones, rest) = it.split_at(6);
        ones == Mac::BROADCAST.0 && rest.chunks(6).all(|mac| mac == own.0)
    };
    bytes.windows(17 * 6).any(is_magic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    const GUEST: Mac = Mac([2, 0, 0x5e, 0x10, 0x20, 0x31]);
    const CLIENT: Mac = Mac([2, 0, 0, 0, 0, 9]);
    const SERVER_IP: [u8; 4] = [10, 7, 0, 2];
    const CLIENT_IP: [u8; 4] = [10, 7, 0, 9];
    const SERVER_IP6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2);
    const CLIENT_IP6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 9);

    fn ethernet(to: Mac, from: Mac, kind: [u8; 2], payload: &[&[u8]]) -> Vec<u8> {
        let head: [&[u8]; 3] = [&to.0, &from.0, &kind];
        [head.concat(), payload.concat()].concat()
    }

    fn arp(to: Mac, from: Mac, operation: u8, has: [u8; 4], asked: [u8; 4]) -> Vec<u8> {
        let parts: [&[u8]; 6] = [
            &ARP_IPV4,
            &[0, operation],
            &from.0,
            &has,
            &Mac([0; 6]).0,
            &asked,
        ];
        ethernet(to, from, TYPE_ARP, &parts)
    }

    fn discovery(kind: u8, from: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
        let to = Mac([0x33, 0x33, 0xff, 0, 0, 2]);
        let to_ip = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 2);
        let parts: [&[u8]; 5] = [
            &[0x60, 0, 0, 0, 0, 24, PROTOCOL_ICMPV6, 255],
            &from.octets(),
            &to_ip.octets(),
            &[kind, 0, 0, 0, 0, 0, 0, 0],
            &target.octets(),
        ];
        ethernet(to, CLIENT, [0x86, 0xdd], &parts)
    }

    fn heard(frames: &[Vec<u8>]) -> Addresses {
        let mut addresses = Addresses::new();
        for frame in frames {
            let told = claimed_address(&Frame::read_finished(frame).unwrap());
            told.into_iter().for_each(|it| addresses.note(it));
        }
        addresses
    }

    fn wakes(frame: &[u8], addresses: &Addresses) -> bool {
        super::wakes(&Frame::finished(frame).unwrap(), GUEST, addresses)
    }

    #[test]
    fn who_asks_for_an_address_of_the_guest_wakes_it() {
        // It has answered a client once, and asked for one.
        let known = heard(&[
            arp(CLIENT, GUEST, 2, SERVER_IP, CLIENT_IP),
            discovery(SOLICITATION, SERVER_IP6, CLIENT_IP6),
        ]);
        let question = |asked| arp(Mac::BROADCAST, CLIENT, 1, CLIENT_IP, asked);
        assert!(wakes(&question(SERVER_IP), &known));
        assert!(!wakes(&question([10, 7, 0, 3]), &known));
        assert!(!wakes(&question(SERVER_IP), &Addresses::new()));
        // An answer, or an announcement, asks for nothing: also if it takes over an address that the guest had.
        assert!(!wakes(
            &arp(Mac::BROADCAST, CLIENT, 2, CLIENT_IP, SERVER_IP),
            &known
        ));
        assert!(!wakes(&question(CLIENT_IP), &known));
        let announced = arp(Mac::BROADCAST, CLIENT, 1, SERVER_IP, SERVER_IP);
        assert!(!wakes(&announced, &known));
        assert!(wakes(
            &discovery(SOLICITATION, CLIENT_IP6, SERVER_IP6),
            &known
        ));
        assert!(!wakes(
            &discovery(SOLICITATION, SERVER_IP6, CLIENT_IP6),
            &known
        ));
        assert!(!wakes(
            &discovery(ADVERTISEMENT, CLIENT_IP6, SERVER_IP6),
            &known
        ));
    }

    #[test]
    fn addresses_are_those_that_the_guest_has_or_takes() {
        let mapped = |ip: [u8; 4]| Ipv4Addr::from(ip).to_ipv6_mapped();
        // A probe tells nothing, and a question whose it is.
        let known = heard(&[
            arp(Mac::BROADCAST, GUEST, 1, [0; 4], CLIENT_IP),
            arp(Mac::BROADCAST, GUEST, 1, SERVER_IP, CLIENT_IP),
            discovery(SOLICITATION, Ipv6Addr::UNSPECIFIED, SERVER_IP6),
            discovery(ADVERTISEMENT, SERVER_IP6, CLIENT_IP6),
        ]);
        assert_eq!(known.0[..], [CLIENT_IP6, SERVER_IP6, mapped(SERVER_IP)]);
        let many: Vec<_> = (0..20)
            .map(|n| arp(CLIENT, GUEST, 2, [10, 7, 1, n], CLIENT_IP))
            .collect();
        let mut known = heard(&many);
        known.note(mapped([10, 7, 1, 4]));
        assert_eq!(known.0.len(), MAX_ADDRESSES);
        assert_eq!(known.0[0], mapped([10, 7, 1, 4]));
        assert_eq!(known.0[1], mapped([10, 7, 1, 19]));
        assert!(!known.0.contains(&mapped([10, 7, 1, 3])));
    }

    #[test]
    fn noise_wakes_nobody_and_a_magic_packet_its_guest() {
        let known = heard(&[arp(CLIENT, GUEST, 2, SERVER_IP, CLIENT_IP)]);
        let magic = [&[0xff; 6][..], &GUEST.0.repeat(16)].concat();
        let other = [&[0xff; 6][..], &CLIENT.0.repeat(16)].concat();
        let wake_on_lan = [0x08, 0x42];
        let all = Mac::BROADCAST;
        assert!(wakes(
            &ethernet(all, CLIENT, wake_on_lan, &[&magic]),
            &known
        ));
        assert!(!wakes(
            &ethernet(all, CLIENT, wake_on_lan, &[&other]),
            &known
        ));
        assert!(!wakes(
            &ethernet(all, CLIENT, wake_on_lan, &[&magic[1..]]),
            &known
        ));
        // As most tools send it: a UDP datagram, of which only the length matters here.
        let datagram = [&[0x45; 28][..], &magic].concat();
        assert!(wakes(
            &ethernet(all, CLIENT, [8, 0], &[&datagram, &[0; 6]]),
            &known
        ));
        assert!(!wakes(&crate::frame::announcement(CLIENT), &known));
        for length in 14..200 {
            let mut frame = vec![0xff; length];
            frame[12..14].copy_from_slice(&TYPE_ARP);
            assert!(!wakes(&frame, &known));
            frame[12..14].copy_from_slice(&[0x86, 0xdd]);
            assert!(!wakes(&frame, &known));
            frame[0] = 2;
            assert!(wakes(&frame, &known));
        }
    }

    #[test]
    fn addresses_come_back() {
        let known = heard(&[
            arp(CLIENT, GUEST, 2, SERVER_IP, CLIENT_IP),
            discovery(ADVERTISEMENT, SERVER_IP6, SERVER_IP6),
        ]);
        let mut bytes = [0; 34];
        known.to_record(&mut Encoder::new(&mut bytes));
        // The last first.
        assert_eq!((bytes[0], bytes[1], bytes[33]), (2, 0xfe, 0));
        let read = |bytes: &[u8]| Addresses::from_record(&mut Decoder::new(bytes));
        assert_eq!(read(&bytes[..33]), Ok(known));
        assert!(read(&bytes[..32]).is_err());
        assert!(read(&[&[17][..], &[7; 17 * 16]].concat()).is_err());
    }
}
