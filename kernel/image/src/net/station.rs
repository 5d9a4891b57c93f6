//! The board's own station on its Ethernet: an IP address that answers.
//!
//! Frames for the board are left in an inbox by whatever core forwards them; core 0 lets `smoltcp` look at them, and
//! what that wants to say is left in an outbox, to be forwarded with no lock of the station's held.

use super::datagram::{self, FRAME_BYTES};
use super::ntp::NtpSocket;
use cluster_proto::ids::Micros;
use cluster_proto::igmp::Reporter;
use cluster_proto::manifest::Ipv4Cidr;
use cluster_proto::node::Path;
use el2_hyp::lock::Mutex;
use smoltcp::iface::{Config, Interface, PollIngressSingleResult, SocketSet};
use smoltcp::phy::{Checksum, Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, HardwareAddress};

/// Frames that wait for the station, and from it.
const WAITING: usize = 32;
/// The station is looked after at least as often. `Interface::poll_at` (smoltcp 0.14) passes over an answer to a switch
/// that asks who listens to a group; the switch waits ten seconds for it (RFC 3376, section 8.3), and then keeps the
/// cluster's frames to itself.
const LOOK_EVERY_US: u64 = 1_000_000;

/// A ring of frames.
pub struct FrameQueue {
    bytes: [[u8; FRAME_BYTES]; WAITING],
    lengths: [u16; WAITING],
    first: usize,
    count: usize,
}

impl FrameQueue {
    const fn new() -> Self {
        Self {
            bytes: [[0; FRAME_BYTES]; WAITING],
            lengths: [0; WAITING],
            first: 0,
            count: 0,
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Has `write` put a frame behind the others, and return its length; false where there is no room.
    pub fn put(&mut self, write: impl FnOnce(&mut [u8]) -> usize) -> bool {
        if self.count == WAITING {
            return false;
        }
        let place = (self.first + self.count) % WAITING;
        let length = write(&mut self.bytes[place]);
        assert!(length <= FRAME_BYTES);
        self.lengths[place] = length as u16;
        self.count += 1;
        true
    }

    /// Gives the first frame to `take`, if there is one.
    pub fn take<R>(&mut self, take: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let taken = self.first().map(take);
        if taken.is_some() {
            self.drop_first();
        }
        taken
    }

    /// The first frame.
    fn first(&self) -> Option<&[u8]> {
        let length = usize::from(self.lengths[self.first]);
        (self.count != 0).then(|| &self.bytes[self.first][..length])
    }

    fn drop_first(&mut self) {
        self.first = (self.first + 1) % WAITING;
        self.count -= 1;
    }
}

/// What has come for the board.
pub static INBOX: Mutex<FrameQueue> = Mutex::new(FrameQueue::new());
/// What has come for the board's part in its cluster: apart, so that nothing else takes its room.
static CLUSTER_INBOX: Mutex<FrameQueue> = Mutex::new(FrameQueue::new());
/// The same by the cluster's own link: who floods one network keeps nothing back that comes by the other.
static LINK_INBOX: Mutex<FrameQueue> = Mutex::new(FrameQueue::new());
/// What the board wants to send. The station's alone; it is far too large for a stack.
static OUTBOX: Mutex<FrameQueue> = Mutex::new(FrameQueue::new());

/// What has come by `path` for the board's part in its cluster.
pub fn inbox(path: Path) -> &'static Mutex<FrameQueue> {
    match path {
        Path::Network => &CLUSTER_INBOX,
        Path::Link => &LINK_INBOX,
    }
}

/// The board's IP.
pub struct Station {
    interface: Interface,
    /// Who asks for the time of day, and its socket.
    asker: Option<(NtpSocket, SocketSet<'static>)>,
    /// Repeats the join of the cluster's group on a new link; `smoltcp` sends it only once.
    reporter: Option<Reporter>,
}

impl Station {
    /// A station with this Ethernet address, at that place.
    pub fn new(mac: [u8; 6], place: Option<Ipv4Cidr>, seed: u64) -> Self {
        let mut config = Config::new(HardwareAddress::Ethernet(EthernetAddress(mac)));
        config.random_seed = seed;
        let wire = &mut Wire(&mut OUTBOX.lock());
        let mut interface = Interface::new(config, wire, Instant::ZERO);
        if let Some(place) = place {
            interface.update_ip_addrs(|addresses| {
                let own = smoltcp::wire::Ipv4Cidr::new(place.address(), place.prefix());
                addresses.push(own.into()).expect("room for one address");
            });
            // So that switches which look at memberships let the cluster's frames through.
            let joined = interface.join_multicast_group(datagram::GROUP);
            joined.expect("room for one group");
        }
        Self {
            interface,
            asker: None,
            reporter: place.map(|place| {
                Reporter::new(mac, place.address().octets(), datagram::GROUP.octets())
            }),
        }
    }

    /// Asks this NTP server for the time of day from now on; one on another network is reached by `gateway`.
    pub fn ask_time(&mut self, server: [u8; 4], gateway: Option<[u8; 4]>) {
        if let Some(gateway) = gateway {
            let routed = self
                .interface
                .routes_mut()
                .add_default_ipv4_route(gateway.into());
            routed.expect("room for one route");
        }
        self.asker = Some(NtpSocket::new(server));
    }

    /// There is no link yet: the time server is not asked before there is one, or a while has passed.
    pub fn await_link(&mut self, now: Micros) {
        if let Some((asker, _)) = &mut self.asker {
            asker.await_link(now);
        }
    }

    /// The link has come up: what was sent without it is repeated from the next [`poll`](Self::poll) on.
    pub fn link_up(&mut self, now: Micros) {
        if let Some(reporter) = &mut self.reporter {
            reporter.link_up(now);
        }
        if let Some((asker, _)) = &mut self.asker {
            asker.link_up(now);
        }
    }

    /// Looks at what has come, and hands `send` each frame that is to leave. When it has to look again, if nothing
    /// comes: microseconds of the board's time.
    pub fn poll(&mut self, now_us: u64, mut send: impl FnMut(&[u8])) -> u64 {
        let now = Instant::from_micros(i64::try_from(now_us).unwrap_or(i64::MAX));
        let mut none = SocketSet::new(&mut [][..]);
        let (mut asker, sockets) = match &mut self.asker {
            Some((asker, sockets)) => (Some(asker), sockets),
            None => (None, &mut none),
        };
        let mut outbox = OUTBOX.lock();
        // An inbox that is filled as fast as it is emptied must not keep the core.
        for _ in 0..WAITING {
            let wire = &mut Wire(&mut outbox);
            let looked = self.interface.poll_ingress_single(now, wire, sockets);
            if looked == PollIngressSingleResult::None {
                break;
            }
        }
        if let Some(asker) = &mut asker {
            asker.hear(Micros(now_us), sockets);
            asker.ask(Micros(now_us), sockets);
        }
        let wire = &mut Wire(&mut outbox);
        self.interface.poll_maintenance(now);
        self.interface.poll_egress(now, wire, sockets);
        while let Some(frame) = outbox.first() {
            send(frame);
            outbox.drop_first();
        }
        if let Some(report) = self
            .reporter
            .as_mut()
            .and_then(|it| it.poll(Micros(now_us)))
        {
            send(report);
        }
        let report_at = self.reporter.as_ref().and_then(Reporter::deadline);
        let next = self.interface.poll_at(now, sockets);
        let next = next.and_then(|next| u64::try_from(next.total_micros()).ok());
        let next = next.unwrap_or(u64::MAX).min(now_us + LOOK_EVERY_US);
        let next = report_at.map_or(next, |at| next.min(at.0));
        asker.map_or(next, |asker| next.min(asker.deadline()))
    }
}

/// Both boxes as `smoltcp` wants them.
struct Wire<'a>(&'a mut FrameQueue);

/// A frame that is there.
struct Received {
    bytes: [u8; FRAME_BYTES],
    length: usize,
}

/// Room for a frame.
struct Room<'a>(&'a mut FrameQueue);

impl RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, take: F) -> R {
        take(&self.bytes[..self.length])
    }
}

impl TxToken for Room<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut result = None;
        let put = self.0.put(|bytes| {
            result = Some(write(&mut bytes[..length]));
            length
        });
        assert!(put, "a token is room");
        result.expect("written")
    }
}

impl Device for Wire<'_> {
    type RxToken<'b>
        = Received
    where
        Self: 'b;
    type TxToken<'b>
        = Room<'b>
    where
        Self: 'b;

    fn receive(&mut self, _: Instant) -> Option<(Received, Room<'_>)> {
        if self.0.count == WAITING {
            return None;
        }
        let mut inbox = INBOX.lock();
        let frame = inbox.first()?;
        let mut received = Received {
            bytes: [0; FRAME_BYTES],
            length: frame.len(),
        };
        received.bytes[..frame.len()].copy_from_slice(frame);
        inbox.drop_first();
        Some((received, Room(self.0)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Room<'_>> {
        (self.0.count < WAITING).then_some(Room(self.0))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ethernet;
        capabilities.max_transmission_unit = FRAME_BYTES;
        capabilities.checksum.ipv4 = Checksum::Both;
        capabilities
    }
}
