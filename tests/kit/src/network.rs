//! A deterministic network in memory, with latency, loss and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use cluster_proto::agent::peers::{Destination, Endpoint};
use cluster_proto::ids::{Micros, Span};
use cluster_proto::node::Path;

/// The UDP port on which boards receive the cluster protocol.
const CLUSTER_PORT: u16 = 7_266;
/// The UDP port of boards' bulk streams.
pub(crate) const BULK_PORT: u16 = CLUSTER_PORT + 1;
/// The bytes of a packet's IPv4 and UDP headers.
const PACKET_HEADERS: usize = 28;

/// The default endpoint of a board: 10.7.0.1 for board 0, and so on.
#[must_use]
pub fn board_endpoint(board: usize) -> Endpoint {
    Endpoint {
        address: [10, 7, 0, board as u8 + 1],
        port: CLUSTER_PORT,
        station: [0; 6],
    }
}

pub(crate) fn endpoint_of(address: SocketAddrV4) -> Endpoint {
    Endpoint {
        address: address.ip().octets(),
        port: address.port(),
        station: [0; 6],
    }
}

pub(crate) fn address_of(endpoint: Endpoint) -> SocketAddrV4 {
    SocketAddrV4::new(endpoint.address.into(), endpoint.port)
}

/// A datagram for one receiver.
#[derive(Clone, Debug)]
pub struct Datagram {
    /// The sender.
    pub from: Endpoint,
    /// The receiver.
    pub to: Endpoint,
    /// The receiver's number, if it is a board.
    pub board: Option<usize>,
    /// The network that carries it.
    pub path: Path,
    /// The UDP payload.
    pub bytes: Vec<u8>,
}

/// The network between boards, and between them and outsiders such as tools. A fault applies to the datagrams that
/// are sent while it is set.
pub struct Network {
    /// The one-way delay of every datagram.
    pub latency: Span,
    /// How many of 1,000 datagrams are dropped.
    pub loss_per_mille: u32,
    /// The speed in Mbit/s, which all senders share; `None` is unlimited.
    pub megabits: Option<u64>,
    /// The speed in Mbit/s of each sender's own Ethernet line to a switch; `None` is unlimited.
    pub line_megabits: Option<u64>,
    /// The longest IPv4 packet, in bytes. Longer ones are dropped silently.
    pub mtu: usize,
    /// One-way cuts between boards, as (sender, receiver).
    pub cuts: BTreeSet<(usize, usize)>,
    /// The networks between boards; each delivers its own copy. Outsiders always use [`Path::Network`].
    pub paths: Vec<Path>,
    /// A board that is unplugged from [`Path::Network`], but not from the cluster's own link.
    pub unplugged: Option<usize>,
    /// Outsiders that also receive multicasts, such as a witness in another process.
    pub listeners: Vec<Endpoint>,
    /// If set, it gets a copy of every datagram that arrives.
    pub capture: Option<Vec<Datagram>>,
    boards: Vec<Endpoint>,
    in_flight: Vec<(Micros, Datagram)>,
    /// When the datagrams sent so far have left, at a limited speed.
    busy_until: Micros,
    /// The same for each sender's line, in nanoseconds.
    lines_busy_until: BTreeMap<[u8; 4], u64>,
    random: u32,
}

impl Network {
    /// A network without faults between boards at these endpoints.
    #[must_use]
    pub fn new(boards: Vec<Endpoint>) -> Self {
        Self {
            latency: Span(300),
            loss_per_mille: 0,
            cuts: BTreeSet::new(),
            paths: vec![Path::Network],
            unplugged: None,
            listeners: Vec::new(),
            capture: None,
            boards,
            in_flight: Vec::new(),
            megabits: None,
            line_megabits: None,
            lines_busy_until: BTreeMap::new(),
            mtu: 1_500,
            busy_until: Micros(0),
            random: 1,
        }
    }

    /// The boards' endpoints, by number.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.boards
    }

    /// A board has all ports of its address, except on loopback, where boards and tools share an address.
    pub(crate) fn board_at(&self, endpoint: Endpoint) -> Option<usize> {
        let is_shared = address_of(endpoint).ip().is_loopback();
        self.boards.iter().position(|board| {
            board.address == endpoint.address && (!is_shared || board.port == endpoint.port)
        })
    }

    /// Sends a datagram. A multicast does not return to its sender.
    pub fn send(&mut self, now: Micros, from: Endpoint, to: Destination, bytes: &[u8]) {
        let length = PACKET_HEADERS + bytes.len();
        if self.is_lost() || length > self.mtu {
            return;
        }
        let mut leaves_at = now;
        if let Some(megabits) = self.megabits {
            leaves_at = self
                .busy_until
                .max(now)
                .after(Span(8 * length as u64 / megabits));
            self.busy_until = leaves_at;
        }
        if let Some(megabits) = self.line_megabits {
            /// The preamble, header, checksum and gap of an Ethernet frame, in bytes.
            const FRAMING: usize = 38;
            let busy_until = self.lines_busy_until.entry(from.address).or_default();
            *busy_until = (*busy_until).max(leaves_at.0 * 1_000)
                + 8_000 * (length + FRAMING) as u64 / megabits;
            leaves_at = Micros(busy_until.div_ceil(1_000));
        }
        let sender = self.board_at(from);
        let receivers = match to {
            Destination::One(endpoint) => vec![endpoint],
            Destination::Everyone => [&self.boards[..], &self.listeners].concat(),
        };
        for to in receivers {
            let board = self.board_at(to);
            let paths = match sender.zip(board) {
                Some(pair) if sender == board || self.cuts.contains(&pair) => continue,
                Some(_) => &self.paths[..],
                None => &[Path::Network],
            };
            let is_unplugged =
                self.unplugged.is_some() && [sender, board].contains(&self.unplugged);
            for &path in paths {
                let station = match path {
                    Path::Network if is_unplugged => continue,
                    Path::Network => from.station,
                    Path::Link => [2, 0, 0, 0, 0, from.address[3]],
                };
                let datagram = Datagram {
                    from: Endpoint { station, ..from },
                    to,
                    board,
                    path,
                    bytes: bytes.to_vec(),
                };
                self.in_flight
                    .push((leaves_at.after(self.latency), datagram));
            }
        }
    }

    fn is_lost(&mut self) -> bool {
        // A linear congruential generator, so that every run loses the same datagrams.
        self.random = self
            .random
            .wrapping_mul(1_664_525)
            .wrapping_add(1_013_904_223);
        (self.random >> 16) % 1_000 < self.loss_per_mille
    }

    /// When the next datagram arrives, if one is in flight.
    #[must_use]
    pub fn deadline(&self) -> Option<Micros> {
        self.in_flight.iter().map(|(due, _)| *due).min()
    }

    /// Removes the datagrams that have arrived by `now`, in the order in which they were sent.
    pub fn take_due(&mut self, now: Micros) -> Vec<Datagram> {
        let arrived = self.in_flight.extract_if(.., |(due, _)| *due <= now);
        let arrived: Vec<_> = arrived.map(|(_, datagram)| datagram).collect();
        if let Some(capture) = &mut self.capture {
            capture.extend_from_slice(&arrived);
        }
        arrived
    }
}
