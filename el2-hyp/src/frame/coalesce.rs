//! Coalesces consecutive TCP segments from the wire into one frame, the inverse of [`segment`](super::segment).
//!
//! A guest spends about as much on a packet of 64 KiB as on a few single segments. Segments are coalesced only if
//! segmenting the result gives the same segments again, except for IPv4 IDs, which mean nothing in a packet that must
//! not be fragmented (RFC 6864, section 4.1). A guest may therefore route or bridge them.
//!
//! Only one run of segments is held, and any other frame ends it, so frames keep their order. Holding a segment in vain
//! adds a third to its cost. A run therefore starts only at the second of two segments with the same ports.

use alloc::boxed::Box;
use alloc::vec;

use super::checksum::Sum;
use super::layers::{ETHERNET, PROTOCOL_TCP, TAG};
use super::offload::TCP_CHECKSUM;
use super::segment::{PSH, put};
use super::{Frame, HEAD, Layers, MTU, Mac, Network, Offload, Rest, Transport};

/// The longest coalesced frame. Its packet's length fits an IP header.
pub const MAX_COALESCED: usize = 64 << 10;
/// The lengths of headers without options.
const IPV4_HEADER: usize = 20;
const IPV6_HEADER: usize = 40;
const TCP_HEADER: usize = 20;
/// Offsets in an IPv4 header.
const IPV4_LENGTH: usize = 2;
const IPV4_ID: usize = 4;
const IPV4_CHECKSUM: usize = 10;
const IPV4_ADDRESSES: usize = 12;
/// Offsets in an IPv6 header.
const IPV6_LENGTH: usize = 4;
const IPV6_ADDRESSES: usize = 8;
/// Offsets in a TCP header.
const TCP_SEQUENCE: usize = 4;
const TCP_DATA_OFFSET: usize = 12;
const TCP_FLAGS: usize = 13;
/// The one TCP flag that all coalesced segments have. The last may also have [`PSH`].
const ACK: u8 = 0x10;
/// The flag in the seventh byte of an IPv4 header.
const DONT_FRAGMENT: u8 = 0x40;
/// What data sums to if it holds its own checksum.
const VALID_SUM: [u8; 2] = [0xff; 2];

/// Where a [`Coalescer`]'s frames go.
pub trait Receiver {
    /// The most segments of `network` that the station `to` accepts in one frame now, at most
    /// [`MAX_PARTS`](super::MAX_PARTS). Below two, its frames are left alone.
    fn max_segments(&self, to: Mac, network: Network) -> usize;

    /// Takes a frame that was held back: several segments in one, or a single one as it arrived.
    fn deliver(&self, frame: &Frame);
}

/// Collects a run of TCP segments. It must be [flushed](Self::flush) at the end of each batch of frames.
pub struct Coalescer {
    /// The run's first frame, followed by the payloads of the others.
    bytes: Box<[u8]>,
    run: Option<Run>,
    /// The ports of the latest TCP segment.
    last_ports: [u8; 4],
}

/// The segments that are held.
struct Run {
    first: Segment,
    key: FlowKey,
    /// How much of [`Coalescer::bytes`] is used.
    length: usize,
    segments: usize,
    max_segments: usize,
}

impl Default for Coalescer {
    fn default() -> Self {
        Self {
            bytes: vec![0; MAX_COALESCED].into_boxed_slice(),
            run: None,
            last_ports: [0; 4],
        }
    }
}

impl Coalescer {
    /// Takes `frame` if it continues the run or starts one. Otherwise delivers the run and returns false, and the
    /// caller passes `frame` on itself.
    #[inline(always)]
    pub fn absorb(&mut self, frame: &[u8], receiver: &dyn Receiver) -> bool {
        if let Some(ports) = tcp_ports(frame)
            && core::mem::replace(&mut self.last_ports, ports) == ports
        {
            return self.absorb_segment(frame, receiver);
        }
        self.flush(receiver);
        false
    }

    /// Delivers the run, if there is one.
    #[inline(always)]
    pub fn flush(&mut self, receiver: &dyn Receiver) {
        if self.run.is_some() {
            self.deliver_run(receiver);
        }
    }

    #[inline(never)]
    fn absorb_segment(&mut self, frame: &[u8], receiver: &dyn Receiver) -> bool {
        let Some(segment) = Segment::parse(frame) else {
            self.flush(receiver);
            return false;
        };
        if let Some(run) = &mut self.run
            && run.is_continued_by(&self.bytes, segment, frame)
        {
            let payload = &frame[segment.headers..];
            self.bytes[run.length..][..payload.len()].copy_from_slice(payload);
            run.length += payload.len();
            run.segments += 1;
            if segment.is_pushed {
                self.bytes[segment.tcp_at + TCP_FLAGS] |= PSH;
            }
            let is_short = segment.payload < run.first.payload;
            if segment.is_pushed || is_short || run.segments == run.max_segments {
                self.deliver_run(receiver);
            }
            return true;
        }
        self.flush(receiver);
        !segment.is_pushed && self.start_run(segment, frame, receiver)
    }

    fn start_run(&mut self, first: Segment, frame: &[u8], receiver: &dyn Receiver) -> bool {
        let to = Mac(*frame.first_chunk().expect("an Ethernet header"));
        let max_segments = receiver.max_segments(to, first.network);
        if max_segments < 2 {
            return false;
        }
        self.bytes[..frame.len()].copy_from_slice(frame);
        self.run = Some(Run {
            first,
            key: FlowKey::new(first, frame),
            length: frame.len(),
            segments: 1,
            max_segments,
        });
        true
    }

    #[inline(never)]
    fn deliver_run(&mut self, receiver: &dyn Receiver) {
        let Some(run) = &self.run else { return };
        let (first, bytes) = (run.first, &mut self.bytes[..run.length]);
        match run.segments {
            1 => receiver.deliver(&Frame::finished(bytes).expect("a segment fits the wire")),
            _ => receiver.deliver(&first.extend_to(bytes)),
        }
        self.run = None;
    }
}

impl Run {
    /// True if `frame` may be appended to the run in `held`.
    fn is_continued_by(&self, held: &[u8], next: Segment, frame: &[u8]) -> bool {
        let first = self.first;
        let held_payload = (self.length - first.headers) as u32;
        next.sequence == first.sequence.wrapping_add(held_payload)
            && next.payload <= first.payload
            && self.length + next.payload <= MAX_COALESCED
            && self.key.matches(&FlowKey::new(next, frame))
            // The guest will not check the coalesced frame. A segment that stays alone is the guest's to check.
            && next.has_valid_checksums(frame)
            && (self.segments > 1 || first.has_valid_checksums(&held[..self.length]))
    }
}

/// The offset of the IP header, behind at most one VLAN tag.
#[inline(always)]
fn network_offset(frame: &[u8]) -> usize {
    match frame.first_chunk::<ETHERNET>() {
        Some([.., 0x81, 0]) => ETHERNET + TAG,
        _ => ETHERNET,
    }
}

/// The ports of a frame that looks like TCP at a glance. This runs for every frame, and [`Segment::parse`] decides.
#[inline(always)]
fn tcp_ports(frame: &[u8]) -> Option<[u8; 4]> {
    let packet = frame
        .get(network_offset(frame)..)?
        .first_chunk::<{ IPV6_HEADER + 4 }>()?;
    match packet {
        [0x45, _, _, _, _, _, _, _, _, PROTOCOL_TCP, ..] => {
            packet[IPV4_HEADER..].first_chunk().copied()
        }
        [0x60..=0x6f, _, _, _, _, _, PROTOCOL_TCP, ..] => packet.last_chunk().copied(),
        _ => None,
    }
}

/// The layout of a frame that may be coalesced: unfragmentable TCP with a payload, behind at most one VLAN tag, without
/// IP options, padding or unusual flags.
#[derive(Clone, Copy)]
struct Segment {
    network: Network,
    network_at: usize,
    tcp_at: usize,
    /// The length of all headers, at most [`HEAD`].
    headers: usize,
    payload: usize,
    sequence: u32,
    is_pushed: bool,
}

impl Segment {
    #[inline(always)]
    fn parse(frame: &[u8]) -> Option<Self> {
        let network_at = network_offset(frame);
        let word = |high, low| usize::from(u16::from_be_bytes([high, low]));
        // The Ethernet type and the start of the IP header.
        #[rustfmt::skip]
        let (network, header, packet) = match *frame.get(network_at - 2..)?.first_chunk::<12>()? {
            [0x08, 0, 0x45, _, high, low, _, _, DONT_FRAGMENT, 0, _, PROTOCOL_TCP] => {
                (Network::V4, IPV4_HEADER, word(high, low))
            }
            [0x86, 0xdd, 0x60..=0x6f, _, _, _, high, low, PROTOCOL_TCP, ..] => {
                (Network::V6, IPV6_HEADER, IPV6_HEADER + word(high, low))
            }
            _ => return None,
        };
        let tcp_at = network_at + header;
        let tcp = frame.get(tcp_at..)?.first_chunk::<TCP_HEADER>()?;
        let headers = tcp_at + usize::from(tcp[TCP_DATA_OFFSET] >> 4) * 4;
        let is_plain = packet == frame.len() - network_at
            && packet <= usize::from(MTU)
            && (tcp_at + TCP_HEADER..frame.len()).contains(&headers)
            && tcp[TCP_FLAGS] & !PSH == ACK;
        is_plain.then(|| Self {
            network,
            network_at,
            tcp_at,
            headers,
            payload: frame.len() - headers,
            sequence: u32::from_be_bytes(*tcp[TCP_SEQUENCE..].first_chunk().expect("a TCP header")),
            is_pushed: tcp[TCP_FLAGS] & PSH != 0,
        })
    }

    /// The sum of TCP's pseudo header for all of `frame`.
    fn pseudo_header(self, frame: &[u8]) -> Sum {
        let addresses = match self.network {
            Network::V4 => IPV4_ADDRESSES,
            _ => IPV6_ADDRESSES,
        };
        let mut sum = Sum::new();
        sum.add_u16(PROTOCOL_TCP.into());
        sum.add_u16((frame.len() - self.tcp_at) as u16);
        sum.add(&frame[self.network_at + addresses..self.tcp_at]);
        sum
    }

    fn ip_header_sum(self, frame: &[u8]) -> Sum {
        let mut sum = Sum::new();
        sum.add(&frame[self.network_at..self.tcp_at]);
        sum
    }

    #[inline(never)]
    fn has_valid_checksums(self, frame: &[u8]) -> bool {
        let mut tcp = self.pseudo_header(frame);
        tcp.add(&frame[self.tcp_at..]);
        tcp.bytes() == VALID_SUM
            && (self.network != Network::V4 || self.ip_header_sum(frame).bytes() == VALID_SUM)
    }

    /// Rewrites this segment's headers at the start of `bytes` to cover the payloads behind it. The result is what a
    /// guest would hand to its device for segmentation.
    fn extend_to(self, bytes: &mut [u8]) -> Frame<'_> {
        let packet = (bytes.len() - self.network_at) as u16;
        if self.network == Network::V4 {
            put(bytes, self.network_at + IPV4_LENGTH, packet.to_be_bytes());
            put(bytes, self.network_at + IPV4_CHECKSUM, [0; 2]);
            let checksum = self.ip_header_sum(bytes).complement();
            put(bytes, self.network_at + IPV4_CHECKSUM, checksum);
        } else {
            let payload = packet - IPV6_HEADER as u16;
            put(bytes, self.network_at + IPV6_LENGTH, payload.to_be_bytes());
        }
        let partial = self.pseudo_header(bytes).bytes();
        put(bytes, self.tcp_at + usize::from(TCP_CHECKSUM), partial);
        let (head, rest) = bytes.split_at(bytes.len().min(HEAD));
        Frame {
            head,
            rest: Rest::Bytes(rest),
            length: bytes.len(),
            layers: Layers {
                network: self.network,
                network_at: self.network_at as u8,
                transport: Transport::Tcp {
                    header: (self.headers - self.tcp_at) as u8,
                },
                transport_at: self.tcp_at as u8,
                ..Layers::UNKNOWN
            },
            offload: Offload::Segments {
                network: self.network,
                size: self.payload as u16,
                headers: self.headers as u8,
            },
        }
    }
}

/// A segment's headers without the fields that segmentation changes. It is aligned to be compared by words.
#[repr(align(8))]
struct FlowKey([u8; HEAD]);

impl FlowKey {
    #[inline(always)]
    fn new(segment: Segment, frame: &[u8]) -> Self {
        let mut key = Self([0; HEAD]);
        key.0[..segment.headers].copy_from_slice(&frame[..segment.headers]);
        let mut clear = |at| put(&mut key.0, at, [0; 2]);
        let (ip, tcp) = (segment.network_at, segment.tcp_at);
        if segment.network == Network::V4 {
            clear(ip + IPV4_LENGTH);
            clear(ip + IPV4_ID);
            clear(ip + IPV4_CHECKSUM);
        } else {
            clear(ip + IPV6_LENGTH);
        }
        clear(tcp + TCP_SEQUENCE);
        clear(tcp + TCP_SEQUENCE + 2);
        clear(tcp + usize::from(TCP_CHECKSUM));
        key.0[tcp + TCP_FLAGS] = 0;
        key
    }

    /// Like `==`, which would compare byte by byte on the board's target.
    #[inline(always)]
    fn matches(&self, other: &Self) -> bool {
        let pairs = self.0.as_chunks().0.iter().zip(other.0.as_chunks().0);
        let difference =
            |(a, b): (&[u8; 8], &[u8; 8])| u64::from_ne_bytes(*a) ^ u64::from_ne_bytes(*b);
        pairs.map(difference).fold(0, |all, word| all | word) == 0
    }
}
