//! The housekeeping core's side of the network: polls the NICs and the station, and hands out the cluster's datagrams.

use core::sync::atomic::Ordering;

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::node::Path;
use cluster_proto::service::is_image_request;
use el2_hyp::frame::Frame;
use el2_hyp::host::Network as _;
use el2_hyp::switch::{Delivery, Loss, OwnFrame, PortId};
use platform::nic::Receive as _;

use super::frame_queue::CAPACITY;
use super::neighbours::{self, UNKNOWN_MAC};
use super::nic::{Carrier, Nic, NicDriver};
use super::{FrameQueues, NetHost, Network, datagram};
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::time::{self, AT_ONCE, Ticks, now};
use crate::{alert, info, warn};

/// The most frames taken from a NIC in one poll.
pub(super) const RECEIVE_BUDGET: usize = 64;
/// The pause after a poll that used up its budget, so that a flood cannot starve the vCPUs on this core.
pub(super) const FLOOD_PAUSE_US: u64 = 100;
/// The most frames taken from the granted guest in one poll. They leave room for heartbeats in the agent's inbox.
const GUEST_BUDGET: usize = CAPACITY / 2;
/// The bits of [`Network::woken`].
const STATION: u64 = 1;
const GRANTED_GUEST: u64 = 2;

impl<N: NicDriver> Network<N> {
    fn nics(&self) -> impl Iterator<Item = (Path, &Nic<N>)> {
        let link = self.link.as_ref().map(|link| (Path::Link, &*link.nic));
        let uplink = self.nic.as_deref().map(|nic| (Path::Network, nic));
        uplink.into_iter().chain(link)
    }

    pub(crate) fn queues(&self) -> &'static FrameQueues {
        self.queues
    }

    /// Acknowledges an interrupt of either NIC. The work is left to [`poll`](Self::poll).
    pub fn interrupt(&self) {
        for (_, nic) in self.nics() {
            nic.interrupt();
        }
    }

    /// When [`poll`](Self::poll) must be called next.
    pub fn next_due(&self) -> Ticks {
        // Only the first wake-up kicks the core, so the flag has to keep it from sleeping.
        if self.woken.peek() != 0 {
            return AT_ONCE;
        }
        let uplink = self.nic.as_deref().map_or(Ticks::NEVER, Nic::next_due);
        let link = self
            .link
            .as_ref()
            .map_or(Ticks::NEVER, |link| link.nic.next_due());
        uplink
            .min(link)
            .min(self.station_due.load(Ordering::Relaxed))
    }

    /// Returns true if [`poll`](Self::poll) has work now.
    pub fn is_due(&self) -> bool {
        self.next_due() <= now()
    }

    /// Does the work that is due. Call it on the housekeeping core, with no lock held.
    pub fn poll(&'static self, host: &impl NetHost<Nic = N>) {
        for (path, nic) in self.nics() {
            if nic.carrier_at.load(Ordering::Relaxed) <= now() {
                self.poll_carrier(host, path, nic);
            }
            if nic.receive_at.load(Ordering::Relaxed) <= now() {
                self.poll_receive(host, path, nic);
            }
        }
        let is_due = self.station_due.load(Ordering::Relaxed) <= now();
        let woken = self.woken.take_all();
        if woken & STATION != 0 || is_due {
            self.poll_station(host);
        }
        if woken & GRANTED_GUEST != 0 {
            self.poll_granted_guest(host);
        }
    }

    /// Leaves a frame of the granted guest to the housekeeping core, which handles it like one from the wire.
    pub(super) fn queue_from_guest(&self, frame: &[u8]) -> Delivery {
        let inbox = &self.queues.guest_inbox;
        if inbox.is_full() {
            return Delivery::Lost(Loss::NoBuffers);
        }
        inbox.push(frame);
        self.wake(GRANTED_GUEST);
        Delivery::Done
    }

    #[cold]
    fn poll_granted_guest(&'static self, host: &impl NetHost<Nic = N>) {
        let batch = self.batch(host);
        let deliver = &mut |frame: &[u8]| _ = batch.deliver_to_board(frame);
        if self.queues.guest_inbox.drain(GUEST_BUDGET, deliver) {
            self.wake(GRANTED_GUEST);
        }
        batch.finish();
    }

    #[cold]
    fn poll_carrier(&self, host: &impl NetHost, path: Path, nic: &Nic<N>) {
        let Some(carrier) = nic.poll_carrier() else {
            return;
        };
        let name = nic_name(path);
        match carrier {
            Carrier::Up {
                mbit_per_s: Some(speed),
            } => info!("{name} has a link of {speed} Mbit/s"),
            Carrier::Up { mbit_per_s: None } => info!("{name} has a link"),
            Carrier::Down => warn!("{name} has no link"),
        }
        if carrier != Carrier::Down && path == Path::Network {
            self.station.lock().link_up(time::now_micros());
            self.station_due.store(AT_ONCE, Ordering::Relaxed);
        }
        // Guests that wait for space in the ring must not wait for the cable to come back.
        self.resume_senders(host, nic);
    }

    fn poll_receive(&'static self, host: &impl NetHost<Nic = N>, path: Path, nic: &Nic<N>) {
        let batch = self.batch(host);
        let mut ring = nic.receive.lock();
        ring.suppress();
        let received = match path {
            Path::Network => {
                let mut coalescer = self.coalescer.lock();
                let received = ring.receive(RECEIVE_BUDGET, |bytes| {
                    if !coalescer.absorb(bytes, &batch) {
                        match Frame::finished(bytes) {
                            Ok(frame) => self.switch.receive(&frame, now(), &batch),
                            Err(malformed) => self.switch.refuse(PortId::UPLINK, malformed),
                        };
                    }
                });
                coalescer.flush(&batch);
                if matches!(received, Ok(1..)) {
                    self.traffic_at.store(now(), Ordering::Relaxed);
                }
                received
            }
            Path::Link => ring.receive(RECEIVE_BUDGET, |bytes| self.receive_from_link(host, bytes)),
        };
        let next = match received {
            Ok(RECEIVE_BUDGET) => Ok(time::after_us(FLOOD_PAUSE_US)),
            Ok(_) => ring
                .listen()
                .map(|has_more| if has_more { AT_ONCE } else { Ticks::NEVER }),
            Err(fault) => Err(fault),
        };
        drop(ring);
        let next = next.unwrap_or_else(|fault| {
            nic.has_failed.store(true, Ordering::Relaxed);
            alert!(Nic, "{} is not used any more: {fault}", nic_name(path));
            Ticks::NEVER
        });
        nic.receive_at.store(next, Ordering::Relaxed);
        batch.finish();
        self.resume_senders(host, nic);
    }

    /// Resumes the guests that wait for space in the transmit ring.
    fn resume_senders(&self, host: &impl NetHost, nic: &Nic<N>) {
        loop {
            // Not `while let`, which would keep the uplink locked while the guest sends.
            let Some(port) = nic.uplink.lock().next_waiting() else {
                return;
            };
            if let Some(sender) = self.owners.find(port)
                && let Some(slot) = host.guests().find(sender.guest)
            {
                slot.guest.resume_transmit(host, sender.device);
            }
        }
    }

    fn poll_station(&'static self, host: &impl NetHost<Nic = N>) {
        let batch = self.batch(host);
        let now = time::now_micros();
        let polled = self.station.lock().poll(now, |bytes| {
            if let Ok(frame) = OwnFrame::new(bytes) {
                self.switch.send_own(&frame, &batch);
            }
        });
        if let Some(sample) = polled.time {
            *self.ntp_sample.lock() = Some(sample);
            host.wall_clock().set_from_ntp(sample);
        }
        self.is_ntp_awaited
            .store(polled.is_time_awaited, Ordering::Relaxed);
        self.station_due.store(
            time::after_us(polled.next_due.0.saturating_sub(now.0)),
            Ordering::Relaxed,
        );
        batch.finish();
    }

    pub(super) fn wake_station(&self) {
        self.wake(STATION);
    }

    fn wake(&self, work: u64) {
        if self.woken.add(work) == 0 {
            cores::reschedule(HOUSEKEEPING_CORE);
        }
    }

    /// Sorts a frame from the cluster link, and drops it unless it is one of the cluster's datagrams.
    fn receive_from_link(&self, host: &impl NetHost, frame: &[u8]) {
        if !self.is_member() || !has_unicast_source(frame) {
            return;
        }
        match datagram::port_of(frame) {
            Some(datagram::LINK_PORT) => _ = self.queues.cluster(Path::Link).lock().push(frame),
            Some(datagram::LINK_BULK_PORT) => self.receive_bulk(host, Path::Link, frame),
            Some(datagram::PORT | datagram::BULK_PORT) => self.report_crossed_cables(Path::Link),
            _ => {}
        }
    }

    pub(super) fn receive_bulk(&self, host: &impl NetHost, path: Path, frame: &[u8]) {
        let port = datagram::port_on(path, datagram::BULK_PORT);
        if let Some((mut from, payload)) = self
            .local
            .and_then(|local| datagram::read(frame, local, port))
        {
            if path == Path::Link {
                // The reply may have to use the other network, where the sender has another Ethernet address.
                from.station = UNKNOWN_MAC;
            }
            self.note_relay(from);
            host.receive_stream(from, payload);
        }
    }

    /// Remembers the station of a sender on the guests' network whose answers would otherwise go to the gateway.
    fn note_relay(&self, from: Endpoint) {
        let is_routed = |subnet| neighbours::next_hop(subnet, from).is_some();
        if from.station != UNKNOWN_MAC && self.subnet.is_some_and(is_routed) {
            self.relays.lock().hear(from.station, time::now_micros());
        }
    }

    /// Raises an alert, once, because the NIC on `path` has received a datagram that belongs on the other network.
    #[cold]
    pub(super) fn report_crossed_cables(&self, path: Path) {
        if self.has_link() && !self.has_reported_cabling.swap(true, Ordering::Relaxed) {
            alert!(
                Cabling,
                "{} receives the other network's traffic: this board or another one has its two NICs the wrong way \
                 round, or both on one switch",
                nic_name(path)
            );
        }
    }

    /// Returns true if a frame waits for [`next_datagram`](Self::next_datagram) on either path.
    pub fn has_datagram(&self) -> bool {
        let has_frame = |path| !self.queues.cluster(path).lock().is_empty();
        has_frame(Path::Network) || self.link.is_some() && has_frame(Path::Link)
    }

    /// Copies the next datagram of the cluster protocol that arrived on `path` into `buffer`, and returns its sender
    /// and length. Invalid frames are skipped.
    pub fn next_datagram(
        &self,
        path: Path,
        buffer: &mut [u8; datagram::FRAME_BYTES],
    ) -> Option<(Endpoint, usize)> {
        let local = self.local?;
        let port = datagram::port_on(path, datagram::PORT);
        loop {
            let parsed = self.queues.cluster(path).lock().pop(|frame| {
                let (from, payload) = datagram::read(frame, local, port)?;
                buffer[..payload.len()].copy_from_slice(payload);
                Some((from, payload.len()))
            })?;
            if let Some((from, length)) = parsed {
                if path == Path::Network {
                    self.note_relay(from);
                }
                if path == Path::Network && is_image_request(&buffer[..length]) {
                    // A board on the link asks this way only after the link has lost a request or a reply.
                    self.report_link_loss(from.address);
                }
                return parsed;
            }
        }
    }
}

fn nic_name(path: Path) -> &'static str {
    match path {
        Path::Network => "the network card",
        Path::Link => "the network card on the cluster's own link",
    }
}

fn has_unicast_source(frame: &[u8]) -> bool {
    frame.get(6).is_some_and(|first| first & 1 == 0)
}
