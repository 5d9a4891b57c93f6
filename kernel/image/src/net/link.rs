//! The cluster's own link: a second network card, by which boards speak with each other beside the guests' network.
//!
//! It is no port of the switch. What comes in is a datagram for the cluster's ports or nothing, and only the board's
//! own datagrams go out. So no guest sends by it, and nobody on it reaches one. Its datagrams have ports of their own
//! ([`datagram::LINK_PORT`]).
//!
//! **Which datagram goes where.** The protocol's frames go by both networks, in broadcasts here, so that no address has
//! to be known first. Guests that move, volumes and images go by one: this one, while the other board says that it
//! hears this board here, and else the network. When a heartbeat of it is missing here, they go by both until it is
//! known why. Heartbeats do not tell everything: they are broadcasts, and short. So streams also go by both for
//! [a while](DOUBTED_US) after something of them was lost, and what a receiver says of a stream always does.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::agent::peers::{Destination, Endpoint, Linked};
use cluster_proto::limits::BOARDS;
use cluster_proto::node::{LinkState, Path};
use cluster_proto::wire::frame::{is_for_board, is_service_message};
use el2_hyp::arch::timer;
use el2_hyp::host::Host;
use el2_hyp::lock::Mutex;
use heapless::Vec;
use platform::nic::{self, Control as _};

use super::ports::Batch;
use super::{Nic, datagram};

/// For so long streams to a board go by both networks after something was lost, microseconds. If the link carries
/// heartbeats and no streams, they stand still as often, for two round trips and 10 ms.
const DOUBTED_US: u64 = 250_000;
/// Everybody's Ethernet address.
const BROADCAST: [u8; 6] = [0xff; 6];

/// The link as this board has it.
pub struct ClusterLink {
    /// The card.
    pub wire: Box<Nic>,
    /// Its Ethernet address.
    station: [u8; 6],
    /// Whether the card has a cable that leads somewhere.
    is_up: AtomicBool,
    boards: Mutex<Vec<Peer, BOARDS>>,
}

/// Another board on the link.
#[derive(Clone, Copy)]
struct Peer {
    linked: Linked,
    /// Until when streams to it go by both networks, by the counter.
    doubted_until: u64,
}

/// How a datagram goes by the link, and to which station.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LinkRoute {
    /// As by the network.
    Both([u8; 6]),
    /// Instead.
    LinkOnly([u8; 6]),
}

impl ClusterLink {
    /// Over a card that has sent nothing.
    pub fn new(wire: Box<Nic>) -> Self {
        let control = wire.control.lock();
        let (station, up) = (control.mac().0, control.link() == nic::Link::Up);
        drop(control);
        Self {
            wire,
            station,
            is_up: AtomicBool::new(up),
            boards: Mutex::new(Vec::new()),
        }
    }

    /// The card has another link than before.
    pub fn set_carrier(&self, up: bool) {
        self.is_up.store(up, Ordering::Relaxed);
    }

    /// These are the other boards on the link.
    pub fn set_peers(&self, boards: impl Iterator<Item = Linked>) {
        let mut known = self.boards.lock();
        let before = known.clone();
        let board = |linked: Linked| Peer {
            linked,
            doubted_until: find(&before, linked.address).map_or(0, |it| it.doubted_until),
        };
        *known = boards.take(BOARDS).map(board).collect();
    }

    /// Something that went to the board with that address, or came from it, seems to have been lost: streams to it go
    /// by both networks for a while.
    pub fn report_loss(&self, address: [u8; 4]) {
        let mut boards = self.boards.lock();
        if let Some(board) = boards.iter_mut().find(|it| it.linked.address == address) {
            board.doubted_until = timer::now() + timer::ticks(DOUBTED_US);
        }
    }

    /// How a stream goes by the link to the board with that address; not at all, if the link does not carry, or it is
    /// somebody who is not there. What `is_short` goes by both networks: whole streams wait for it.
    pub fn stream_route(&self, address: [u8; 4], is_short: bool) -> Option<LinkRoute> {
        let Peer {
            linked,
            doubted_until,
        } = find(&self.boards.lock(), address)?;
        if !self.is_up.load(Ordering::Relaxed) {
            return None;
        }
        match linked.state {
            LinkState::Silent => None,
            LinkState::Sound if !is_short && doubted_until <= timer::now() => {
                Some(LinkRoute::LinkOnly(linked.station))
            }
            LinkState::Sound | LinkState::Doubtful => Some(LinkRoute::Both(linked.station)),
        }
    }

    /// How a frame of the protocol goes by the link; not at all, if it is for somebody who is not there. Who has
    /// another package may know of more boards on the link than this one, and sends them all its heartbeats: so what
    /// answers those goes there, too, whoever is [kept](Self::set_peers).
    pub fn route(&self, to: Destination, frame: &[u8]) -> Option<LinkRoute> {
        match to {
            Destination::One(one) if is_service_message(frame) => {
                self.stream_route(one.address, false)
            }
            Destination::One(_) if !is_for_board(frame) => None,
            Destination::One(_) | Destination::Everyone => Some(LinkRoute::Both(BROADCAST)),
        }
    }

    /// Sends a datagram that way, as [`datagram::write`] makes it for `to` on the network; `view` is finished by the
    /// caller. Whether that was all.
    pub fn send(
        &self,
        route: LinkRoute,
        (own, port): (datagram::LocalAddress, u16),
        to: Destination,
        (room, view): (&mut datagram::FrameBuffer, &Batch<'_, impl Host>),
        fill: impl FnOnce(&mut [u8; datagram::MAX_BYTES]) -> usize,
    ) -> bool {
        let (LinkRoute::Both(station) | LinkRoute::LinkOnly(station)) = route;
        let to = Endpoint {
            address: match to {
                Destination::Everyone => datagram::GROUP.octets(),
                Destination::One(one) => one.address,
            },
            port: datagram::port_on(Path::Link, port),
            station,
        };
        let own = datagram::LocalAddress {
            mac: self.station,
            ..own
        };
        // It comes from the port by which the board is reached on the network: that is what the other one keeps.
        let frame = datagram::write(Destination::One(to), port, own, room, fill);
        // What finds no room is lost, as frames are.
        self.wire.uplink.lock().send_own(|slot| {
            slot[..frame.len()].copy_from_slice(frame);
            frame.len()
        });
        view.note_linked();
        matches!(route, LinkRoute::LinkOnly(_))
    }

    /// Rings the card's doorbell, if there is something to send.
    pub fn flush(&self) {
        self.wire.uplink.lock().flush();
    }
}

fn find(boards: &[Peer], address: [u8; 4]) -> Option<Peer> {
    let mut boards = boards.iter();
    boards.find(|it| it.linked.address == address).copied()
}

/// Whether a frame has been sent by one station.
pub fn is_from_station(frame: &[u8]) -> bool {
    frame.get(6).is_some_and(|first| first & 1 == 0)
}
