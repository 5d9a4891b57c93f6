//! The board's Ethernet: one switch, with the network card behind the output gate, the guests' cards, and the board's
//! own station.
//!
//! - here: the parts and who serves them.
//! - [`ports`]: the switch's ports.
//! - [`card`]: the board's card as the uplink drives it.
//! - [`link`]: its second card, on the cluster's own link.
//! - [`station`]: the board's own address; [`ntp`] asks for the time by it.
//! - [`datagram`]: what it says to other boards of its cluster, and [`send`] by which way.
//! - [`neighbours`]: where those are of whom it has heard nothing yet.
//!
//! **Who does the work.** A guest's frames are forwarded by the core on which its vCPU said that there are some. What
//! comes in from the wire is looked at by core 0, which has the card's interrupt: it takes a batch, and if there is
//! more, it lets its guest run on for a moment before the next ([`POLL_EVERY_US`]), so that a flood from outside leaves
//! the guests on that core their time.
//!
//! **Locks.** A guest card's transmit half, or a board card's receive side, or the station; then the balancer; then one
//! of: a guest card's receive half, an
//! uplink, the link's boards, the station's inbox, the neighbours.

pub mod addresses;
pub mod datagram;
mod link;
mod neighbours;
pub mod nic_wire;
pub mod ntp;
pub mod ports;
mod send;
pub mod station;

use alloc::boxed::Box;
use core::num::NonZeroU64;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_proto::agent::peers::{Endpoint, Linked};
use cluster_proto::bulk::frame::peek;
use cluster_proto::ids::Micros;
use cluster_proto::manifest::Ipv4Cidr;
use cluster_proto::node::Path;
use cluster_proto::service::is_image_request;
use el2_hyp::arch::timer;
use el2_hyp::balancer::Balancer;
use el2_hyp::frame::{Frame, Mac};
use el2_hyp::gate::Ticks;
use el2_hyp::host::{Host, Network as _};
use el2_hyp::lock::Mutex;
use el2_hyp::switch::{
    AttachError, DhcpLease, Loss, MAX_GUEST_NICS, NicPolicy, OwnFrame, PortId, Reserved, Rules,
    Snapshot, Stations, Switch, Uplink,
};
use platform::nic::any::{AnyControl, AnyReceive};
use platform::nic::{self, Control, Receive};
use spin::Once;

use crate::devices::OpenedNic;
use crate::migration::inbox;
use crate::{alert, guests, info, led, percore, random, replication, warn};
use link::ClusterLink;
use neighbours::ArpCache;
use nic_wire::NicWire;
use ports::{Batch, PortOwners};
use station::Station;

/// Frames that are taken from the wire at once.
const BATCH: usize = 64;
/// When the wire has more than a batch, how long the guest on that core runs before the next.
const POLL_EVERY_US: u64 = 100;

/// All of it.
pub struct Network {
    switch: Box<Switch>,
    wire: Option<Box<Nic>>,
    link: Option<ClusterLink>,
    station: Mutex<Station>,
    /// When the station has to look again, by the counter.
    station_due: AtomicU64,
    /// Something waits in the station's inbox.
    station_called: AtomicBool,
    cards: PortOwners,
    own: Option<datagram::LocalAddress>,
    is_member: AtomicBool,
    /// The operator was told that what is for one of the board's networks comes by the other.
    is_crossed: AtomicBool,
    /// The board's place on its network.
    place: Option<Ipv4Cidr>,
    neighbours: Mutex<ArpCache>,
    /// The board as it speaks to itself, for which it needs no address on a network.
    itself: datagram::LocalAddress,
}

/// A card of the board's.
struct Nic {
    control: Mutex<AnyControl>,
    receive: Mutex<AnyReceive>,
    uplink: Mutex<Uplink<NicWire>>,
    /// When the next batch is due, by the counter; `u64::MAX` while the card's interrupt will tell.
    poll_at: AtomicU64,
    /// When the card wants to be tended, by the counter.
    tend_at: AtomicU64,
    /// It has failed, and nothing is taken from it any more.
    has_failed: AtomicBool,
}

static NETWORK: Once<Network> = Once::new();

/// The network, once there is one.
pub fn network() -> Option<&'static Network> {
    NETWORK.get()
}

/// The addresses of a board.
pub struct Addresses {
    /// The Ethernet address, where it is not to be the card's.
    pub mac: Option<Mac>,
    /// The place on an IPv4 network.
    pub ipv4: Option<Ipv4Cidr>,
    /// Whether the board belongs to a cluster, whose frames no guest may send.
    pub member: bool,
}

/// Puts the network together: with the board's card, and its second one, if that is on the cluster's own link. Without
/// a card guests still reach one another.
pub fn initialise(card: Option<OpenedNic>, second: Option<OpenedNic>, addresses: Addresses) {
    let own = card.as_ref().map(|card| Mac(card.device.control.mac().0));
    let link = card.as_ref().map(|card| card.device.control.link());
    led::set_carrier(link == Some(nic::Link::Up));
    let mac = addresses.mac.or(own).unwrap_or_else(random_mac);
    let seed = u64::from_le_bytes(random::draw());
    let own = |address| datagram::LocalAddress {
        mac: mac.0,
        address,
    };
    let place = addresses.ipv4;
    let address = place.map(|place| place.address().octets());
    NETWORK.call_once(|| Network {
        switch: make_switch(mac, addresses.member),
        wire: card.map(make_wire),
        link: second.map(make_wire).map(ClusterLink::new),
        station: Mutex::new(Station::new(mac.0, place, seed)),
        station_due: AtomicU64::new(0),
        station_called: AtomicBool::new(true),
        cards: PortOwners::new(),
        own: address.map(own),
        is_member: AtomicBool::new(false),
        is_crossed: AtomicBool::new(false),
        place,
        neighbours: Mutex::new(ArpCache::new()),
        itself: own(address.unwrap_or(datagram::LOOPBACK)),
    });
}

// Each is so large that two of them on their way to the heap would not fit on the stack beside one another.

#[inline(never)]
fn make_switch(mac: Mac, member: bool) -> Box<Switch> {
    let hertz = NonZeroU64::new(timer::frequency()).expect("a counter that counts");
    Box::new(Switch::new(
        mac,
        hertz,
        Rules {
            cluster_udp: member.then_some(datagram::PORTS),
        },
    ))
}

#[inline(never)]
fn make_wire(card: OpenedNic) -> Box<Nic> {
    Box::new(Nic {
        control: Mutex::new(card.device.control),
        receive: Mutex::new(card.device.receive),
        uplink: Mutex::new(Uplink::new(NicWire::new(card.device.transmit))),
        poll_at: AtomicU64::new(u64::MAX),
        tend_at: AtomicU64::new(0),
        has_failed: AtomicBool::new(false),
    })
}

/// What the operator is told of the card on that network.
fn name(path: Path) -> &'static str {
    match path {
        Path::Network => "the network card",
        Path::Link => "the network card on the cluster's own link",
    }
}

/// A locally administered address that nobody else draws.
fn random_mac() -> Mac {
    let mut mac: [u8; 6] = random::draw();
    mac[0] = mac[0] & !1 | 2;
    Mac(mac)
}

/// The stations behind a port that were heard of late.
pub fn learned_stations(port: PortId) -> Stations {
    network().map_or(Stations::new(), |network| {
        network.switch.behind(port, now())
    })
}

/// Now, by the counter.
pub fn now() -> Ticks {
    Ticks(timer::now())
}

impl Network {
    /// Has the board ask that NTP server for the time of day from now on.
    pub fn set_time_server(&self, server: [u8; 4]) {
        let gateway = self.place.and_then(|place| place.gateway());
        let gateway = gateway.map(|gateway| gateway.octets());
        let wire = self.wire.as_ref();
        let is_down = wire.is_some_and(|wire| wire.control.lock().link() == nic::Link::Down);
        let mut station = self.station.lock();
        station.ask_time(server, gateway);
        if is_down {
            station.await_link(crate::clock::now());
        }
    }

    /// The board's own Ethernet address.
    pub fn mac(&self) -> [u8; 6] {
        self.itself.mac
    }

    /// A port for the card in a slot of a guest that is yet to come: it is on the network once it has
    /// [`join`](Self::join)ed.
    pub fn reserve(
        &self,
        (guest, slot): (usize, usize),
        rules: &NicPolicy,
    ) -> Result<PortId, AttachError> {
        let port = self.switch.reserve(rules)?;
        self.cards.set(port, guest, slot);
        Ok(port)
    }

    /// A reserved port begins.
    pub fn join(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        self.switch.join(port, mac)
    }

    /// Takes on the stations that were behind a card where its guest comes from.
    pub fn adopt_stations(&self, port: PortId, stations: &Stations) {
        self.switch.bring(port, stations, now());
    }

    /// Says which addresses no card here may take, and which VLANs are closed.
    pub fn reserve_addresses(&self, reserved: Reserved) {
        self.switch.reserve_addresses(reserved);
    }

    /// Has the switch answer the DHCP of the NIC at `port`.
    pub fn set_lease(&self, port: PortId, lease: DhcpLease) {
        self.switch.set_lease(port, lease);
    }

    /// The balancer behind service addresses.
    pub fn balancer(&self) -> &Balancer {
        self.switch.balancer()
    }

    /// What passed a port, and what did not.
    pub fn port_counters(&self, port: PortId) -> Snapshot {
        self.switch.counters(port).snapshot()
    }

    /// A guest's port is gone: nothing comes in or goes out by it. Some core may still have it in hand.
    pub fn detach(&self, port: PortId) {
        self.cards.clear(port);
        self.switch.detach(port);
        if let Some(wire) = &self.wire {
            wire.uplink.lock().forget(port);
        }
    }

    /// No core has a port that is gone in hand any more.
    pub fn release(&self, port: PortId) {
        self.switch.release(port);
    }

    /// The board takes its place in its cluster, if it has an address to speak from.
    pub fn join_cluster(&self) {
        self.is_member.store(self.own.is_some(), Ordering::Relaxed);
    }

    /// Whether the board speaks to its cluster.
    pub fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Relaxed)
    }

    /// Puts the next datagram that came by `path` for the board's part in its cluster into `room`: from where, and how
    /// many bytes. None if there is none; frames that are none are dropped.
    pub fn next_datagram(
        &self,
        path: Path,
        room: &mut [u8; datagram::FRAME_BYTES],
    ) -> Option<(Endpoint, usize)> {
        let own = self.own?;
        let port = datagram::port_on(path, datagram::PORT);
        loop {
            let read = station::inbox(path).lock().take(|frame| {
                let (from, bytes) = datagram::read(frame, own, port)?;
                room[..bytes.len()].copy_from_slice(bytes);
                Some((from, bytes.len()))
            })?;
            if let Some((from, length)) = read {
                if path == Path::Network && is_image_request(&room[..length]) {
                    // A board on the link asks here only if that seems to lose what it asks for, or the answers.
                    self.report_link_loss(from.address);
                }
                return read;
            }
        }
    }

    /// Something that went to the board with that address by the cluster's own link, or came from it, seems to have
    /// been lost.
    pub fn report_link_loss(&self, board: [u8; 4]) {
        if let Some(link) = &self.link {
            link.report_loss(board);
        }
    }

    /// Whether a datagram waits.
    pub fn has_datagram(&self) -> bool {
        let waits = |path| !station::inbox(path).lock().is_empty();
        waits(Path::Network) || self.link.is_some() && waits(Path::Link)
    }

    /// Whether the board has a card on the cluster's own link.
    pub fn has_link(&self) -> bool {
        self.link.is_some()
    }

    /// Says which other boards are on the cluster's own link.
    pub fn set_link_peers(&self, boards: impl Iterator<Item = Linked>) {
        if let Some(link) = &self.link {
            link.set_peers(boards);
        }
    }

    /// The board's end of a bulk stream within it.
    pub fn loopback_endpoint(&self) -> Endpoint {
        Endpoint {
            address: self.itself.address,
            port: datagram::BULK_PORT,
            station: self.itself.mac,
        }
    }

    /// A frame for the bulk port has come by `path`: whoever it is for gets it.
    fn take_bulk(&self, path: Path, frame: &[u8]) {
        let port = datagram::port_on(path, datagram::BULK_PORT);
        let read = self.own.and_then(|own| datagram::read(frame, own, port));
        if let Some((mut from, bytes)) = read {
            if path == Path::Link {
                // It tells nothing of the network, by which the answer may have to go.
                from.station = neighbours::UNKNOWN_MAC;
            }
            match peek(bytes) {
                Some((name, _)) if name.is_image() => crate::image_streams::enqueue(bytes),
                Some((name, _)) if name.id.is_of_volumes() => replication::receive(bytes),
                _ => inbox::receive(from, bytes),
            }
        }
    }

    /// A frame has come by the cluster's own link: only the cluster's datagrams are taken.
    fn take_linked(&self, frame: &[u8]) {
        if !self.is_member() || !link::is_from_station(frame) {
            return;
        }
        match datagram::port_of(frame) {
            Some(datagram::LINK_PORT) if frame.len() <= datagram::FRAME_BYTES => {
                // One that finds no room is lost.
                station::inbox(Path::Link).lock().put(|bytes| {
                    bytes[..frame.len()].copy_from_slice(frame);
                    frame.len()
                });
            }
            Some(datagram::LINK_BULK_PORT) => self.take_bulk(Path::Link, frame),
            Some(datagram::PORT | datagram::BULK_PORT) => self.note_crossed(Path::Link),
            _ => {}
        }
    }

    /// A datagram for one of the board's networks has come by the card on `path`, which is the other one. It is not
    /// taken, and the operator is told once.
    #[cold]
    fn note_crossed(&self, path: Path) {
        if self.has_link() && !self.is_crossed.swap(true, Ordering::Relaxed) {
            alert!(
                Cabling,
                "{} gets what is for the other network: this board, or another one, has its two cards the wrong way round, or both on one switch",
                name(path)
            );
        }
    }

    /// Tells the operator what passed each port.
    pub fn print_status(&self) {
        self.tell_port("uplink", PortId::UPLINK);
        self.tell_port("board", PortId::BOARD);
        for port in (0..MAX_GUEST_NICS).filter_map(PortId::nic) {
            if let Some((guest, _)) = self.cards.find(port)
                && let Some(slot) = guests::find(guest)
            {
                self.tell_port(&slot.guest.name, port);
            }
        }
    }

    fn tell_port(&self, name: &str, port: PortId) {
        let counters = self.switch.counters(port).snapshot();
        let ((from, from_bytes), (to, to_bytes)) = (counters.from, counters.to);
        info!(
            "status: port {name} sent {from} frames of {from_bytes} bytes, got {to} of {to_bytes}"
        );
        for (reason, lost) in Loss::ALL.iter().zip(counters.lost) {
            if lost != 0 {
                info!("status: port {name} lost {lost} frames: {reason}");
            }
        }
    }

    /// One core's way to the ports, for a batch.
    pub fn batch<'a, H: Host>(&'static self, host: &'a H) -> Batch<'a, H> {
        Batch::new(self, host)
    }

    /// The board's cards, and on which network each is.
    fn wires(&self) -> impl Iterator<Item = (Path, &Nic)> {
        let link = self.link.as_ref().map(|link| (Path::Link, &*link.wire));
        let wire = self.wire.as_deref().map(|wire| (Path::Network, wire));
        wire.into_iter().chain(link)
    }

    /// A card's interrupt: core 0 will look.
    pub fn interrupt(&self) {
        for (_, wire) in self.wires() {
            if wire.control.lock().acknowledge_interrupt().configuration {
                wire.tend_at.store(0, Ordering::Relaxed);
            }
            // The interrupt may be another card's.
            if !wire.has_failed.load(Ordering::Relaxed) {
                wire.poll_at.store(0, Ordering::Relaxed);
            }
        }
    }

    /// When core 0 has something to do here, by the counter.
    pub fn next_event(&self) -> u64 {
        // Who has called the station once does not kick this core again.
        if self.station_called.load(Ordering::Acquire) {
            return 0;
        }
        let due = |wire: &Nic| {
            let tend_at = wire.tend_at.load(Ordering::Relaxed);
            wire.poll_at.load(Ordering::Relaxed).min(tend_at)
        };
        let wire = self.wire.as_deref().map_or(u64::MAX, due);
        let link = self.link.as_ref().map_or(u64::MAX, |link| due(&link.wire));
        wire.min(link).min(self.station_due.load(Ordering::Relaxed))
    }

    /// Whether core 0 has something to do here now.
    pub fn is_due(&self) -> bool {
        self.next_event() <= timer::now()
    }

    /// Core 0 does what is due. No lock is held.
    pub fn serve(&'static self, host: &impl Host) {
        for (path, wire) in self.wires() {
            if wire.tend_at.load(Ordering::Relaxed) <= timer::now() {
                self.tend_wire(host, path, wire);
            }
            if wire.poll_at.load(Ordering::Relaxed) <= timer::now() {
                self.serve_wire(host, path, wire);
            }
        }
        let due = self.station_due.load(Ordering::Relaxed) <= timer::now();
        if self.station_called.swap(false, Ordering::AcqRel) || due {
            self.serve_station(host);
        }
    }

    /// The card looks after its link. Who waited for room in it does not wait for a cable.
    #[cold]
    fn tend_wire(&self, host: &impl Host, path: Path, wire: &Nic) {
        let now = timer::now();
        let now_us = timer::microseconds(now);
        let mut control = wire.control.lock();
        let before = control.link();
        let next = control.tend(now_us);
        let (link, speed) = (control.link(), control.speed());
        drop(control);
        let due = match next {
            u64::MAX => u64::MAX,
            next => now + timer::ticks(next.saturating_sub(now_us)),
        };
        wire.tend_at.store(due, Ordering::Relaxed);
        if link != before {
            let (card, is_up) = (name(path), link == nic::Link::Up);
            match speed.filter(|_| is_up) {
                Some(speed) => info!("{card} has a link of {speed} Mbit/s"),
                None if is_up => info!("{card} has a link"),
                None => warn!("{card} has no link"),
            }
            match &self.link {
                Some(link) if path == Path::Link => link.set_carrier(is_up),
                _ => led::set_carrier(is_up),
            }
            if is_up && path == Path::Network {
                self.station.lock().link_up(Micros(now_us));
                self.station_due.store(0, Ordering::Relaxed);
            }
            self.call_waiting(host, wire);
        }
    }

    fn serve_wire(&'static self, host: &impl Host, path: Path, wire: &Nic) {
        let view = self.batch(host);
        let mut receive = wire.receive.lock();
        receive.suppress();
        let taken = match path {
            Path::Network => receive.receive(BATCH, |bytes| match Frame::finished(bytes) {
                Ok(frame) => drop(self.switch.receive(&frame, now(), &view)),
                Err(malformed) => drop(self.switch.refuse(PortId::UPLINK, malformed)),
            }),
            Path::Link => receive.receive(BATCH, |bytes| self.take_linked(bytes)),
        };
        let next = match taken {
            Ok(BATCH) => Ok(timer::now() + timer::ticks(POLL_EVERY_US)),
            Ok(_) => receive.listen().map(|more| if more { 0 } else { u64::MAX }),
            Err(fault) => Err(fault),
        };
        drop(receive);
        let next = next.unwrap_or_else(|fault| {
            wire.has_failed.store(true, Ordering::Relaxed);
            alert!(Nic, "{} is not used any more: {fault}", name(path));
            u64::MAX
        });
        wire.poll_at.store(next, Ordering::Relaxed);
        view.finish();
        self.call_waiting(host, wire);
    }

    /// Guests that waited for room in the card go on.
    fn call_waiting(&self, host: &impl Host, wire: &Nic) {
        loop {
            let Some(port) = wire.uplink.lock().next_waiting() else {
                return;
            };
            if let Some((guest, slot)) = self.cards.find(port)
                && let Some(found) = guests::find(guest)
            {
                found.guest.resume_transmit(host, slot);
            }
        }
    }

    fn serve_station(&'static self, host: &impl Host) {
        let view = self.batch(host);
        let mut station = self.station.lock();
        let now_us = timer::microseconds(timer::now());
        let next = station.poll(now_us, |bytes| {
            if let Ok(own) = OwnFrame::new(bytes) {
                // What finds no room is lost, as frames are.
                self.switch.send_own(&own, &view);
            }
        });
        drop(station);
        let due = timer::now() + timer::ticks(next.saturating_sub(now_us));
        self.station_due.store(due, Ordering::Relaxed);
        view.finish();
    }

    /// Something waits in the inbox: core 0 is to look.
    fn call_station(&self) {
        if !self.station_called.swap(true, Ordering::AcqRel) {
            percore::reschedule(0);
        }
    }
}
