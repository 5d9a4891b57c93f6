//! The cluster link: a second NIC, on a network that only the boards share.
//!
//! The link is not a port of the switch. It carries the cluster's datagrams, on UDP ports of their own, and nothing
//! else, so no guest can send on it or be reached from it.
//!
//! | traffic | route |
//! |---|---|
//! | the cluster protocol | both networks; broadcast on the link, so that no address has to be resolved |
//! | stream data, while the peer reports that it hears this board on the link | the link alone |
//! | stream data, after a missed heartbeat or a lost frame | both networks |
//! | stream data, once the link to the peer is silent | the guests' network alone |
//! | a stream's acks | both networks |
//!
//! Lost frames count besides heartbeats, because a link can carry short broadcasts and still drop long unicast frames.

use alloc::boxed::Box;

use cluster_proto::agent::peers::{Destination, Endpoint, Linked};
use cluster_proto::limits::BOARDS;
use cluster_proto::node::{LinkState, Path};
use cluster_proto::wire::frame::{is_for_board, is_service_message};
use el2_hyp::lock::Mutex;
use heapless::Vec;
use platform::nic::Control as _;

use super::datagram::{self, FrameBuffer, LocalAddress};
use super::nic::{Nic, NicDriver};
use crate::time::{self, Ticks};

/// How long streams use both networks after a loss. If the link carries only heartbeats, a stream stalls once in each
/// such period, for two round trips and 10 ms.
pub(super) const SUSPECT_US: u64 = 250_000;
const BROADCAST: [u8; 6] = [0xff; 6];

/// The NIC on the link, and the boards that it reaches.
pub struct ClusterLink<N: NicDriver> {
    pub nic: Box<Nic<N>>,
    mac: [u8; 6],
    peers: Mutex<Vec<Peer, BOARDS>>,
}

#[derive(Clone, Copy)]
struct Peer {
    linked: Linked,
    /// Streams to the peer use both networks until then.
    suspect_until: Ticks,
}

/// How a datagram uses the link, with its Ethernet destination there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LinkRoute {
    Both([u8; 6]),
    LinkOnly([u8; 6]),
}

/// What a stream's frame carries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    Data,
    /// An ack or a status. It is short and the whole stream waits for it, so it is worth sending twice.
    Ack,
}

impl<N: NicDriver> ClusterLink<N> {
    pub fn new(nic: Box<Nic<N>>) -> Self {
        let mac = nic.control.lock().mac().0;
        Self {
            nic,
            mac,
            peers: Mutex::new(Vec::new()),
        }
    }

    /// Replaces the peers, and remembers the recent losses of those that stay.
    pub fn set_peers(&self, linked: impl Iterator<Item = Linked>) {
        let mut peers = self.peers.lock();
        let before = peers.clone();
        let peer = |linked: Linked| Peer {
            linked,
            suspect_until: find(&before, linked.address)
                .map_or(Ticks(0), |peer| peer.suspect_until),
        };
        *peers = linked.take(BOARDS).map(peer).collect();
    }

    pub fn report_loss(&self, address: [u8; 4]) {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.iter_mut().find(|peer| peer.linked.address == address) {
            peer.suspect_until = time::after_us(SUSPECT_US);
        }
    }

    /// The route of a stream's frame; `None` if the link does not reach `address`.
    pub fn stream_route(&self, address: [u8; 4], payload: Payload) -> Option<LinkRoute> {
        let Peer {
            linked,
            suspect_until,
        } = find(&self.peers.lock(), address)?;
        if !self.nic.has_carrier() {
            return None;
        }
        match linked.state {
            LinkState::Silent => None,
            LinkState::Sound if payload == Payload::Data && suspect_until <= time::now() => {
                Some(LinkRoute::LinkOnly(linked.station))
            }
            LinkState::Sound | LinkState::Doubtful => Some(LinkRoute::Both(linked.station)),
        }
    }

    /// The route of a protocol frame; `None` if it does not belong on the link.
    ///
    /// A board with another package may be on the link without being a known peer. It expects answers to its
    /// heartbeats there, so frames for boards use the link whatever the peers are.
    pub fn route(&self, to: Destination, frame: &[u8]) -> Option<LinkRoute> {
        match to {
            Destination::One(peer) if is_service_message(frame) => {
                self.stream_route(peer.address, Payload::Data)
            }
            Destination::One(_) if !is_for_board(frame) => None,
            Destination::One(_) | Destination::Everyone => Some(LinkRoute::Both(BROADCAST)),
        }
    }

    /// Queues the datagram whose `bytes` of payload are in `buffer` on the link. The caller rings the doorbell.
    pub fn send(
        &self,
        route: LinkRoute,
        to: Destination,
        port: u16,
        local: LocalAddress,
        buffer: &mut FrameBuffer,
        bytes: usize,
    ) {
        let (LinkRoute::Both(station) | LinkRoute::LinkOnly(station)) = route;
        let to = Endpoint {
            address: match to {
                Destination::Everyone => datagram::GROUP.octets(),
                Destination::One(peer) => peer.address,
            },
            port: datagram::port_on(Path::Link, port),
            station,
        };
        let local = LocalAddress {
            mac: self.mac,
            ..local
        };
        // The source port stays that of the guests' network, because the peer stores it for its replies.
        self.nic.send_own(datagram::add_headers(
            Destination::One(to),
            port,
            local,
            buffer,
            bytes,
        ));
    }
}

fn find(peers: &[Peer], address: [u8; 4]) -> Option<Peer> {
    peers
        .iter()
        .find(|peer| peer.linked.address == address)
        .copied()
}
