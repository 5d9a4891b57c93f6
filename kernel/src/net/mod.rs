//! The board's Ethernet: one switch that connects the physical NIC, the guests' NICs and the board's own IP stack.
//!
//! [`Network`] owns the state. It knows nothing of migration, protection, replication or the agent: frames for them
//! leave through [`NetHost`], or wait in an inbox until they are fetched.
//!
//! In reading order:
//! - `nic`: a physical NIC and its polling deadlines.
//! - `batch`: how a core delivers frames to the switch's ports.
//! - `receive`: polling the NICs, and sorting the frames that are addressed to the board.
//! - [`datagram`]: the cluster's UDP datagrams. `send` picks their NIC, and `neighbours` their next hop.
//! - `link`: the optional second NIC, on a network that only the boards share.
//! - `station` and `ntp`: the board's IP stack, for ARP, ping, IGMP and the time of day.
//! - [`addresses`]: the switch's view of the configured NICs.
//!
//! **Cores.** A guest's frames are forwarded by the core whose vCPU notified the device. Frames from the wire are
//! received by the housekeeping core, which takes the NICs' interrupts.
//!
//! **Lock order.** First a guest NIC's transmit half, a physical NIC's receive half and the coalescer, or the station.
//! Then the balancer. Then one of: a guest NIC's receive half, an uplink, the link's peers, an inbox, the ARP cache.

pub mod addresses;
mod batch;
mod bulk_headers;
pub mod datagram;
mod frame_queue;
mod link;
mod neighbours;
mod nic;
mod ntp;
mod ports;
mod receive;
mod send;
mod station;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use core::num::NonZeroU64;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::agent::peers::{Destination, Endpoint, Linked};
use cluster_proto::bulk::frame::{Body, StreamKey};
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::Micros;
use cluster_proto::manifest::Ipv4Cidr;
use el2_hyp::arch::timer;
use el2_hyp::balancer::Balancer;
use el2_hyp::frame::coalesce::Coalescer;
use el2_hyp::frame::{Frame, Mac};
use el2_hyp::gate::Cleared;
use el2_hyp::lock::Mutex;
use el2_hyp::switch::{
    AttachError, Delivery, DhcpLease, Forwarded, Loss, MAX_GUEST_NICS, NicPolicy, PortId, Reserved,
    Rules, Snapshot, Stations, Switch,
};
use platform::nic::{Control as _, Link};

use crate::guests::{DeviceAddress, GuestHost, Guests};
use crate::time::{self, AT_ONCE, AtomicTicks};
use crate::wakeup::WorkSet;
use crate::wall_clock::{TimeSample, WallClock};
use crate::{info, random};
pub use batch::Batch;
pub use bulk_headers::BulkHeaders;
use datagram::{FrameBuffer, LocalAddress};
pub use frame_queue::FrameQueues;
pub(crate) use frame_queue::{MAX_REPLICATION_WORKERS, StreamInbox};
use link::ClusterLink;
use neighbours::{ArpCache, Relays};
use nic::Nic;
pub use nic::{NicDriver, NicParts};
use ports::PortOwners;
use station::Station;

/// What the network needs from the rest of the board. Its methods may be called with a NIC's lock held.
pub trait NetHost: GuestHost {
    /// The driver of the physical NICs.
    type Nic: NicDriver;

    /// The board's network.
    fn net(&self) -> &'static Network<Self::Nic>;

    /// The clock that NTP replies set.
    fn wall_clock(&self) -> &WallClock;

    /// Takes a frame from a protected guest. It must not leave before the standby has the checkpoint that produced it.
    fn buffer_outbound(
        &self,
        guest: usize,
        from: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Forwarded;

    /// Returns true if frames for a guest must go to [`buffer_inbound`](Self::buffer_inbound). Called for every frame.
    fn diverts_inbound(&self, guest: usize) -> bool;

    /// Takes a frame for a guest that may be paused for a checkpoint.
    fn buffer_inbound(
        &self,
        guest: usize,
        to: PortId,
        frame: &Frame,
        batch: &impl FrameBatch,
    ) -> Delivery;

    /// Takes a bulk stream's datagram from the network. It has not been authenticated yet.
    fn receive_stream(&self, from: Endpoint, datagram: &[u8]);

    /// Takes a bulk stream's datagram that this board sent to itself.
    fn receive_loopback(&self, datagram: &[u8]);
}

/// The operations of a [`Batch`], for callers that are not generic over its host.
///
/// Frames may stay in the transmit ring until [`finish`](el2_hyp::host::Network::finish) is called. A datagram that
/// finds the ring full is dropped.
pub trait FrameBatch: el2_hyp::host::Network {
    /// Forwards a guest's frame that was buffered until a checkpoint was acknowledged.
    fn forward_buffered(&self, from: PortId, frame: &Frame, cleared: &Cleared) -> Forwarded;

    /// Delivers a frame that was buffered while its guest was paused.
    fn deliver_buffered(&self, to: PortId, frame: &Frame) -> Delivery;

    /// The local port that a frame is addressed to.
    fn port_of(&self, frame: &Frame) -> Option<PortId>;

    /// Returns true if `port` belongs to a guest NIC that has no receive buffer now.
    fn is_full(&self, port: PortId) -> bool;

    /// Lets the service balancer send the announcements and health checks that are due.
    fn poll_services(&self, now_ms: u64);

    /// Sends a frame of the cluster protocol, of at most [`datagram::MAX_BYTES`].
    fn send_datagram(&self, to: Destination, frame: &[u8]);

    /// Builds a bulk stream's frame in `buffer`, authenticates or encrypts it, and sends it.
    fn send_bulk(&self, to: Endpoint, key: &StreamKey, body: &Body<'_>, buffer: &mut FrameBuffer);

    /// The shortcut to `to` for the rest of this batch, if its frames simply leave by the uplink.
    fn direct_route(&self, to: Endpoint) -> Option<BulkHeaders>;

    /// Like [`send_bulk`](Self::send_bulk), but builds a frame in the clear in the NIC's own buffer.
    fn send_direct(
        &self,
        route: &BulkHeaders,
        key: &StreamKey,
        body: &Body<'_>,
        buffer: &mut FrameBuffer,
    );

    /// How many stream frames for `to` fit into the transmit ring now.
    fn stream_capacity(&self, to: Endpoint) -> usize;

    /// See [`Network::has_link`].
    fn has_link(&self) -> bool;

    /// See [`Network::report_link_loss`].
    fn report_link_loss(&self, board: [u8; 4]);
}

/// A board's network configuration.
#[derive(Clone, Copy)]
pub struct Addresses {
    /// Overrides the NIC's own Ethernet address.
    pub mac: Option<Mac>,
    /// The IPv4 address, subnet and gateway.
    pub ipv4: Option<Ipv4Cidr>,
    /// Whether the board belongs to a cluster. If so, guests cannot use the cluster's UDP ports.
    pub member: bool,
}

/// The switch and everything that is attached to it.
pub struct Network<N: NicDriver> {
    switch: Box<Switch>,
    /// The NIC behind the switch's uplink port.
    nic: Option<Box<Nic<N>>>,
    /// For the frames of `nic`. It is empty between batches, and locked under that NIC's receive half.
    coalescer: Mutex<Coalescer>,
    link: Option<ClusterLink<N>>,
    owners: PortOwners,
    queues: &'static FrameQueues,
    keyring: &'static Keyring,
    station: Mutex<Station>,
    station_due: AtomicTicks,
    /// When the NIC behind the switch last received a frame.
    traffic_at: AtomicTicks,
    /// Set when a frame is put into the station's inbox, or into that for the granted guest.
    woken: WorkSet,
    /// The last NTP reply, until the agent takes it.
    ntp_sample: Mutex<Option<TimeSample>>,
    is_ntp_awaited: AtomicBool,
    /// The source of the board's datagrams; `None` without an IPv4 address.
    local: Option<LocalAddress>,
    /// The source of datagrams to the board itself, which need no configured address.
    loopback: LocalAddress,
    subnet: Option<Ipv4Cidr>,
    arp_cache: Mutex<ArpCache>,
    relays: Mutex<Relays>,
    is_member: AtomicBool,
    has_reported_cabling: AtomicBool,
}

impl<N: NicDriver> Network<N> {
    /// Builds the network on the board's NIC, and on a second one for the cluster link. Guests reach one another even
    /// without a NIC.
    // Inlined so that the drivers and the result, all of them large, are not copied once more on the stack.
    #[inline(always)]
    pub fn new(
        nic: Option<NicParts<N>>,
        link_nic: Option<NicParts<N>>,
        addresses: Addresses,
        queues: &'static FrameQueues,
    ) -> Self {
        let hardware_mac = nic.as_ref().map(|nic| Mac(nic.control.mac().0));
        let mac = addresses.mac.or(hardware_mac).unwrap_or_else(random_mac);
        let local = |address| LocalAddress {
            mac: mac.0,
            address,
        };
        let address = addresses.ipv4.map(|subnet| subnet.address().octets());
        Self {
            switch: boxed_switch(mac, addresses.member),
            nic: nic.map(Nic::boxed),
            coalescer: Mutex::new(Coalescer::default()),
            link: link_nic.map(Nic::boxed).map(ClusterLink::new),
            owners: PortOwners::new(),
            queues,
            keyring: leaked_keyring(),
            station: Mutex::new(Station::new(mac.0, addresses.ipv4, queues)),
            station_due: AtomicTicks::new(AT_ONCE),
            traffic_at: AtomicTicks::new(AT_ONCE),
            woken: WorkSet::new(),
            ntp_sample: Mutex::new(None),
            is_ntp_awaited: AtomicBool::new(false),
            local: address.map(local),
            loopback: local(address.unwrap_or(datagram::LOOPBACK)),
            subnet: addresses.ipv4,
            arp_cache: Mutex::new(ArpCache::new()),
            relays: Mutex::new(Relays::new()),
            is_member: AtomicBool::new(false),
            has_reported_cabling: AtomicBool::new(false),
        }
    }

    /// Starts a batch of frames on the calling core.
    #[inline]
    pub fn batch<'a, H: NetHost<Nic = N>>(&'static self, host: &'a H) -> Batch<'a, H> {
        Batch::new(self, host)
    }

    /// The board's Ethernet address.
    pub fn mac(&self) -> [u8; 6] {
        self.loopback.mac
    }

    /// Returns true if the NIC behind the switch has a carrier.
    pub fn has_carrier(&self) -> bool {
        self.nic.as_ref().is_some_and(|nic| nic.has_carrier())
    }

    /// When that NIC last received a frame.
    pub(crate) fn traffic_at(&self) -> Micros {
        Micros(time::microseconds(self.traffic_at.load(Ordering::Relaxed)))
    }

    /// The negotiated speed of that NIC, if it reports one.
    pub(crate) fn mbit_per_s(&self) -> Option<u32> {
        self.nic.as_ref()?.control.lock().speed()
    }

    /// The keys with which the board encrypts.
    #[inline]
    pub fn keyring(&self) -> &'static Keyring {
        self.keyring
    }

    /// The balancer behind the service addresses.
    pub fn balancer(&self) -> &Balancer {
        self.switch.balancer()
    }

    /// Prints each port's counters on the console.
    pub fn print_status(&self, guests: &'static Guests) {
        self.print_port("uplink", PortId::UPLINK);
        self.print_port("board", PortId::BOARD);
        for port in (0..MAX_GUEST_NICS).filter_map(PortId::nic) {
            if let Some(slot) = self
                .owners
                .find(port)
                .and_then(|nic| guests.find(nic.guest))
            {
                self.print_port(&slot.guest.name, port);
            }
        }
    }

    fn print_port(&self, name: &str, port: PortId) {
        let counters = self.port_counters(port);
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
}

/// Guests' ports.
impl<N: NicDriver> Network<N> {
    /// Reserves a port for a guest's NIC. It carries no frames before [`join`](Self::join).
    ///
    /// # Errors
    /// All ports are in use.
    pub fn reserve(&self, nic: DeviceAddress, rules: &NicPolicy) -> Result<PortId, AttachError> {
        let port = self.switch.reserve(rules)?;
        self.owners.set(port, nic);
        Ok(port)
    }

    /// Activates a reserved port.
    ///
    /// # Errors
    /// `mac` is invalid or belongs to another port.
    pub fn join(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        self.switch.join(port, mac)
    }

    /// Disconnects a port. Another core may still be using it, so it stays allocated until [`release`](Self::release).
    pub fn detach(&self, port: PortId) {
        self.owners.clear(port);
        self.switch.detach(port);
        self.cancel_wait(port);
    }

    /// Frees a detached or reserved port that no core is using any more.
    pub fn release(&self, port: PortId) {
        self.switch.release(port);
    }

    /// Removes a port from those that wait for space in the transmit ring.
    fn cancel_wait(&self, port: PortId) {
        if let Some(nic) = &self.nic {
            nic.uplink.lock().forget(port);
        }
    }

    /// The other Ethernet addresses that a guest has recently sent from, such as those of its containers.
    pub fn learned_stations(&self, port: PortId) -> Stations {
        self.switch.behind(port, time::now())
    }

    /// Restores the [learned stations](Self::learned_stations) of a guest that has arrived from another board.
    pub fn adopt_stations(&self, port: PortId, stations: &Stations) {
        self.switch.bring(port, stations, time::now());
    }

    /// Sets the addresses that no local guest may take, and the VLANs that are closed to non-members.
    pub fn reserve_addresses(&self, reserved: Reserved) {
        self.switch.reserve_addresses(reserved);
    }

    /// Lets these ports, and no others, talk to the boards as a tool does.
    pub(crate) fn grant(&self, ports: &[PortId]) {
        self.switch.grant(ports);
    }

    /// Makes the switch answer DHCP requests on `port`.
    pub fn set_lease(&self, port: PortId, lease: DhcpLease) {
        self.switch.set_lease(port, lease);
    }

    /// The frames that a port has passed and dropped.
    pub fn port_counters(&self, port: PortId) -> Snapshot {
        self.switch.counters(port).snapshot()
    }
}

/// The cluster's traffic.
impl<N: NicDriver> Network<N> {
    /// Starts accepting the cluster's datagrams, if the board has an IPv4 address.
    pub fn join_cluster(&self) {
        self.is_member
            .store(self.local.is_some(), Ordering::Relaxed);
    }

    fn is_member(&self) -> bool {
        self.is_member.load(Ordering::Relaxed)
    }

    /// Returns true if the board has a NIC on the cluster link.
    pub fn has_link(&self) -> bool {
        self.link.is_some()
    }

    /// Sets the other boards that are on the cluster link.
    pub fn set_link_peers(&self, peers: impl Iterator<Item = Linked>) {
        if let Some(link) = &self.link {
            link.set_peers(peers);
        }
    }

    /// Reports that a frame to or from `board` seems to have been lost on the cluster link. Streams to that board use
    /// both networks for a while.
    pub fn report_link_loss(&self, board: [u8; 4]) {
        if let Some(link) = &self.link {
            link.report_loss(board);
        }
    }

    /// The destination of a bulk stream that stays on this board.
    pub fn loopback_endpoint(&self) -> Endpoint {
        Endpoint {
            address: self.loopback.address,
            port: datagram::BULK_PORT,
            station: self.loopback.mac,
        }
    }
}

/// The time of day.
impl<N: NicDriver> Network<N> {
    /// Starts polling an NTP server.
    pub fn set_time_server(&self, server: [u8; 4]) {
        let gateway = self.subnet.and_then(|subnet| subnet.gateway());
        let is_down = self
            .nic
            .as_ref()
            .is_some_and(|nic| nic.control.lock().link() == Link::Down);
        let mut station = self.station.lock();
        station.set_time_server(server, gateway);
        if is_down {
            station.await_link(time::now_micros());
        }
        self.is_ntp_awaited.store(true, Ordering::Relaxed);
    }

    /// Returns true while the NTP server's first reply may still come, so that it is worth delaying a guest's boot.
    pub fn is_time_awaited(&self) -> bool {
        self.is_ntp_awaited.load(Ordering::Relaxed)
    }

    /// Takes the NTP server's last reply, if there was one since the previous call.
    pub fn take_time(&self) -> Option<TimeSample> {
        self.ntp_sample.lock().take()
    }
}

// Not inlined: the switch and a NIC, both on their way to the heap, do not fit on the stack together.
#[inline(never)]
fn boxed_switch(mac: Mac, is_member: bool) -> Box<Switch> {
    let hertz = NonZeroU64::new(timer::frequency()).expect("the counter has a frequency");
    let rules = Rules {
        cluster_udp: is_member.then_some(datagram::PORTS),
    };
    Box::new(Switch::new(mac, hertz, rules))
}

// Not inlined, for the same reason.
#[inline(never)]
fn leaked_keyring() -> &'static Keyring {
    Box::leak(Box::default())
}

/// A random, locally administered unicast address.
fn random_mac() -> Mac {
    let mut mac: [u8; 6] = random::draw();
    mac[0] = mac[0] & !1 | 2;
    Mac(mac)
}
