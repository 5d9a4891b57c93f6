//! The board's own IP stack: answers ARP and ping, joins the cluster's multicast group, and carries NTP.
//!
//! Any core may put a frame into the inbox. The housekeeping core feeds the inbox to `smoltcp`, collects the output in
//! the outbox, and forwards it afterwards, when the inbox is no longer locked.

use core::net::Ipv4Addr;

use cluster_proto::ids::{Micros, Span};
use cluster_proto::igmp::Reporter;
use cluster_proto::manifest::Ipv4Cidr;
use el2_hyp::lock::{Mutex, MutexGuard};
use smoltcp::iface::{Config, Interface, PollIngressSingleResult, SocketSet};
use smoltcp::phy::{Checksum, Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, HardwareAddress, IpCidr};

use super::datagram::{FRAME_BYTES, GROUP};
use super::frame_queue::{CAPACITY, FrameQueue, FrameQueues};
use super::ntp::NtpSocket;
use crate::random;
use crate::wall_clock::TimeSample;

/// The longest time between two polls. `Interface::poll_at` (smoltcp 0.14) ignores a pending answer to an IGMP query.
/// A switch waits ten seconds for that answer (RFC 3376, section 8.3), then stops forwarding the cluster's multicast.
const MAX_POLL_INTERVAL: Span = Span::millis(1_000);

/// The IP stack.
pub struct Station {
    interface: Interface,
    sockets: SocketSet<'static>,
    queues: &'static FrameQueues,
    ntp: Option<NtpSocket>,
    /// Repeats the IGMP join when the carrier comes up; `smoltcp` sends it only once.
    igmp: Option<Reporter>,
}

/// The result of [`Station::poll`].
pub struct Polled {
    /// When to poll again if no frame arrives.
    pub next_due: Micros,
    /// The NTP reply that this poll received.
    pub time: Option<TimeSample>,
    /// Whether the NTP server's first reply may still come.
    pub is_time_awaited: bool,
}

impl Station {
    pub fn new(mac: [u8; 6], subnet: Option<Ipv4Cidr>, queues: &'static FrameQueues) -> Self {
        let mut config = Config::new(HardwareAddress::Ethernet(EthernetAddress(mac)));
        config.random_seed = u64::from_le_bytes(random::draw());
        let mut interface = Interface::new(config, &mut QueueDevice::new(queues), Instant::ZERO);
        if let Some(subnet) = subnet {
            interface.update_ip_addrs(|addresses| {
                let address = IpCidr::new(subnet.address().into(), subnet.prefix());
                addresses.push(address).expect("space for one address");
            });
            // Switches with IGMP snooping forward the cluster's multicast only to members.
            interface
                .join_multicast_group(GROUP)
                .expect("space for one group");
        }
        Self {
            interface,
            sockets: SocketSet::new(&mut [][..]),
            queues,
            ntp: None,
            igmp: subnet
                .map(|subnet| Reporter::new(mac, subnet.address().octets(), GROUP.octets())),
        }
    }

    /// Starts polling an NTP server, through `gateway` if the server is on another subnet.
    pub fn set_time_server(&mut self, server: [u8; 4], gateway: Option<Ipv4Addr>) {
        if let Some(gateway) = gateway {
            let routes = self.interface.routes_mut();
            routes
                .add_default_ipv4_route(gateway)
                .expect("space for one route");
        }
        let (ntp, sockets) = NtpSocket::new(server);
        (self.ntp, self.sockets) = (Some(ntp), sockets);
    }

    /// Delays the first NTP request until the carrier comes up or a timeout passes.
    pub fn await_link(&mut self, now: Micros) {
        if let Some(ntp) = &mut self.ntp {
            ntp.client.await_link(now);
        }
    }

    /// Makes the next polls repeat what was sent while the carrier was down.
    pub fn link_up(&mut self, now: Micros) {
        if let Some(igmp) = &mut self.igmp {
            igmp.link_up(now);
        }
        if let Some(ntp) = &mut self.ntp {
            ntp.client.link_up(now);
        }
    }

    /// Processes the inbox and the timers, and passes each outgoing frame to `send`.
    pub fn poll(&mut self, now: Micros, mut send: impl FnMut(&[u8])) -> Polled {
        let instant = Instant::from_micros(i64::try_from(now.0).unwrap_or(i64::MAX));
        let (device, sockets) = (&mut QueueDevice::new(self.queues), &mut self.sockets);
        // Bounded, because other cores may refill the inbox as fast as it is emptied.
        for _ in 0..CAPACITY {
            if self.interface.poll_ingress_single(instant, device, sockets)
                == PollIngressSingleResult::None
            {
                break;
            }
        }
        let time = self.ntp.as_mut().and_then(|ntp| ntp.poll(now, sockets));
        self.interface.poll_maintenance(instant);
        self.interface.poll_egress(instant, device, sockets);
        while device.outbox.pop(&mut send).is_some() {}
        if let Some(report) = self.igmp.as_mut().and_then(|igmp| igmp.poll(now)) {
            send(report);
        }
        let stack_due = self.interface.poll_at(instant, sockets);
        let deadlines = [
            stack_due
                .and_then(|due| due.total_micros().try_into().ok())
                .map(Micros),
            self.igmp.as_ref().and_then(Reporter::deadline),
            self.ntp.as_ref().map(|ntp| ntp.client.deadline()),
        ];
        Polled {
            next_due: deadlines
                .into_iter()
                .flatten()
                .fold(now.after(MAX_POLL_INTERVAL), Ord::min),
            time,
            is_time_awaited: self.ntp.as_ref().is_some_and(NtpSocket::is_awaited),
        }
    }
}

/// The inbox and the outbox as a `smoltcp` device.
struct QueueDevice {
    inbox: &'static Mutex<FrameQueue>,
    outbox: MutexGuard<'static, FrameQueue>,
}

impl QueueDevice {
    fn new(queues: &'static FrameQueues) -> Self {
        Self {
            inbox: &queues.station_inbox,
            outbox: queues.station_outbox.lock(),
        }
    }
}

/// A copy of a received frame, so that the inbox is unlocked while it is processed.
struct Received {
    bytes: [u8; FRAME_BYTES],
    length: usize,
}

impl RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.bytes[..self.length])
    }
}

/// An outbox that is not full.
struct FreeSlot<'a>(&'a mut FrameQueue);

impl TxToken for FreeSlot<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        write(
            self.0
                .append(length)
                .expect("a free slot, and a frame within the MTU"),
        )
    }
}

impl Device for QueueDevice {
    type RxToken<'a> = Received;
    type TxToken<'a> = FreeSlot<'a>;

    fn receive(&mut self, now: Instant) -> Option<(Received, FreeSlot<'_>)> {
        let inbox = self.inbox;
        let reply = self.transmit(now)?;
        inbox.lock().pop(|frame| {
            let mut received = Received {
                bytes: [0; FRAME_BYTES],
                length: frame.len(),
            };
            received.bytes[..frame.len()].copy_from_slice(frame);
            (received, reply)
        })
    }

    fn transmit(&mut self, _: Instant) -> Option<FreeSlot<'_>> {
        (!self.outbox.is_full()).then_some(FreeSlot(&mut self.outbox))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ethernet;
        capabilities.max_transmission_unit = FRAME_BYTES;
        capabilities.checksum.ipv4 = Checksum::Both;
        capabilities
    }
}
