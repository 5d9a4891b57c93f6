//! Builds and checks the usual headers of a stream's datagram by words. [`datagram`](super::datagram) does the same
//! for all datagrams, in several times the instructions.
//!
//! Words are little-endian, so a field's first byte on the wire is its lowest here.

use cluster_proto::agent::peers::Endpoint;
use smoltcp::wire::Ipv4Address;
use unaligned::{load, store};

use super::datagram::{BULK_PORT, HEADER_BYTES, HOP_LIMIT, LocalAddress};

const IP_BYTES: u16 = 20;
const UDP_BYTES: u16 = 8;
/// The EtherType of IPv4, a header without options, and the default class of service.
const PLAIN_IPV4: u64 = 0x0045_0008;
/// The flags and the fragment offset.
const DONT_FRAGMENT: u16 = 0x0040;
const PROTOCOL_UDP: u8 = 17;
/// Where the IPv4 addresses start. The UDP header follows them.
const ADDRESSES_AT: usize = 26;

#[inline(always)]
fn mac_word([a, b, c, d, e, f]: [u8; 6]) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}

/// The headers of the datagrams to one peer, apart from their lengths and checksum.
#[derive(Clone, Copy)]
pub struct BulkHeaders {
    ethernet: [u64; 2],
    addresses: u64,
    ports: u64,
}

impl BulkHeaders {
    pub(super) fn new(to: Endpoint, local: LocalAddress) -> Self {
        let [source, destination] =
            [local.address, to.address].map(|it| u64::from(u32::from_le_bytes(it)));
        let mac = mac_word(local.mac);
        Self {
            ethernet: [
                mac_word(to.station) | mac << 48,
                mac >> 16 | PLAIN_IPV4 << 32,
            ],
            addresses: source | destination << 32,
            ports: u64::from(BULK_PORT.swap_bytes()) | u64::from(to.port.swap_bytes()) << 16,
        }
    }

    #[inline(always)]
    pub(super) fn write(&self, frame: &mut [u8; HEADER_BYTES], payload_bytes: u16) {
        let udp_length = payload_bytes + UDP_BYTES;
        let ip_length = u64::from((udp_length + IP_BYTES).swap_bytes());
        let fixed =
            u64::from(DONT_FRAGMENT) | u64::from(HOP_LIMIT) << 16 | u64::from(PROTOCOL_UDP) << 24;
        // RFC 1071: the sum can be taken in any byte order and in wider words. Three folds reduce its 35 bits to 16.
        let sum = (PLAIN_IPV4 >> 16)
            + ip_length
            + fixed
            + (self.addresses & 0xffff_ffff)
            + (self.addresses >> 32);
        let fold = |sum: u64| (sum & 0xffff) + (sum >> 16);
        store(frame, self.ethernet);
        store(
            &mut frame[16..],
            [ip_length | fixed << 32, !fold(fold(fold(sum)))],
        );
        store(
            &mut frame[ADDRESSES_AT..],
            [
                self.addresses,
                self.ports | u64::from(udp_length.swap_bytes()) << 32,
            ],
        );
    }
}

/// Returns the sender and the payload of a datagram for this board's [`BULK_PORT`], unless its headers are unusual.
#[inline(always)]
pub fn read<'a>(frame: &'a [u8], local: &LocalAddress) -> Option<(Endpoint, &'a [u8])> {
    let (headers, payload) = frame.split_first_chunk::<HEADER_BYTES>()?;
    let ([mac, _], [ethernet, ip]) = (load(&headers[6..]), load(&headers[8..]));
    let [addresses, udp] = load(&headers[ADDRESSES_AT..]);
    let field = |word: u64, at: u32| ((word >> (16 * at)) as u16).swap_bytes();
    let source = Ipv4Address::from((addresses as u32).to_le_bytes());
    let is_usual = field(udp, 1) == BULK_PORT
        && ethernet >> 32 == PLAIN_IPV4
        && usize::from(field(ip, 0)) == payload.len() + usize::from(IP_BYTES + UDP_BYTES)
        && usize::from(field(udp, 2)) == payload.len() + usize::from(UDP_BYTES)
        && (ip >> 32) as u16 & !DONT_FRAGMENT == 0
        && (ip >> 56) as u8 == PROTOCOL_UDP
        && (addresses >> 32) as u32 == u32::from_le_bytes(local.address)
        && !source.is_multicast()
        && !source.is_unspecified();
    let [station @ .., _, _] = mac.to_le_bytes();
    is_usual.then_some((
        Endpoint {
            address: source.octets(),
            port: field(udp, 0),
            station,
        },
        payload,
    ))
}

#[cfg(test)]
mod tests {
    use cluster_proto::agent::peers::Destination;

    use super::super::datagram::{self, FrameBuffer, MAX_BYTES};
    use super::*;

    const SENDER: LocalAddress = LocalAddress {
        mac: [2, 3, 4, 5, 6, 7],
        address: [192, 255, 254, 253],
    };
    const RECEIVER: LocalAddress = LocalAddress {
        mac: [8, 9, 10, 11, 12, 13],
        address: [10, 255, 255, 250],
    };
    const TO: Endpoint = Endpoint {
        address: RECEIVER.address,
        port: BULK_PORT,
        station: RECEIVER.mac,
    };

    #[test]
    fn headers_equal_those_of_the_general_path() {
        let (mut buffer, mut headers) = (FrameBuffer::EMPTY, [0xee; HEADER_BYTES]);
        for bytes in 0..=MAX_BYTES {
            let to = Endpoint {
                address: (bytes as u32).wrapping_mul(0x9e37_79b9).to_le_bytes(),
                port: 40_000,
                ..TO
            };
            BulkHeaders::new(to, SENDER).write(&mut headers, bytes as u16);
            let frame =
                datagram::write(Destination::One(to), BULK_PORT, SENDER, &mut buffer, |_| {
                    bytes
                });
            assert_eq!(frame[..HEADER_BYTES], headers);
        }
    }

    #[test]
    fn nothing_is_accepted_that_the_general_path_reads_otherwise() {
        let mut good = [1; HEADER_BYTES + 50];
        BulkHeaders::new(TO, SENDER).write(good.first_chunk_mut().unwrap(), 50);
        assert!(read(&good, &RECEIVER).is_some());
        assert!((0..good.len()).all(|end| read(&good[..end], &RECEIVER).is_none()));
        for at in 0..HEADER_BYTES {
            for byte in 0..=u8::MAX {
                let mut frame = good;
                frame[at] = byte;
                let quick = read(&frame, &RECEIVER);
                assert!(
                    quick.is_none() || quick == datagram::read(&frame, RECEIVER, BULK_PORT),
                    "{byte} at {at}"
                );
            }
        }
    }
}
