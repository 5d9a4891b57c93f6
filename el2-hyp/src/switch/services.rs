//! The switch's paths through the [balancer](crate::balancer) and its DHCP server. Other frames do not come here.

use alloc::boxed::Box;
use core::mem::MaybeUninit;
use core::sync::atomic::Ordering;

use super::dhcp::{DhcpLease, Request};
use super::vlan::{with_tag, without_tag};
use super::{Delivery, Loss, NotForwarded, PortId, Ports, Reach, Switch, Ticks, Untagged, Vlans};
use crate::balancer::{
    Balancer, Directed, Inbound, MAX_BACKENDS, Outbound, Packet, ProbeOutcome, ProbeRequest,
    is_service_mac, refusal,
};
use crate::frame::build::{Arp, Built};
use crate::frame::{Frame, Mac, Vlan};

/// A search asks every back end, the first one twice, and may then assign the flow.
const MAX_SEARCH_STEPS: usize = MAX_BACKENDS + 2;

impl Switch {
    /// Has the switch answer the DHCP of the NIC at `port`, until the port is released.
    pub fn set_lease(&self, port: PortId, lease: DhcpLease) {
        *self.ports[port.index()].lease.lock() = Some(Box::new(lease));
    }

    /// Answers a guest's frame to a DHCP server. Returns false if it is for another server to answer.
    #[cold]
    pub(super) fn serve_dhcp(&self, from: PortId, frame: &Frame, ports: &impl Ports) -> bool {
        let port = &self.ports[from.index()];
        let mac = Mac::from_number(port.mac.load(Ordering::Relaxed));
        let lease = port.lease.lock().as_deref().cloned();
        let Some((lease, request)) = lease.zip(Request::parse(frame, mac)) else {
            if frame.source() == mac && frame.destination() == Mac::BROADCAST {
                self.balancer.hear_dhcp(from);
            }
            return false;
        };
        if let Some(reply) = lease.reply(&request) {
            self.to_guest(from, &reply.frame(), ports);
        }
        true
    }

    /// The board's balancer.
    pub fn balancer(&self) -> &Balancer {
        &self.balancer
    }

    /// Sends the balancer's announcements and health checks, and lets its connections expire. Call it every
    /// [`POLL_INTERVAL_MS`](crate::balancer::POLL_INTERVAL_MS), with the clock that the balancer was enabled with.
    pub fn poll_services(&self, now: Ticks, now_ms: u64, ports: &impl Ports) {
        let to_guest = &mut |port, check: &Built| self.to_guest(port, &check.frame(), ports);
        for (vlan, arp) in self.balancer.poll(now, now_ms, to_guest) {
            self.send_built(vlan, &arp.build(Mac::BROADCAST), ports);
        }
    }

    /// Begins a probe for a guest's own check, in place of the last one.
    pub fn begin_probe(
        &self,
        port: PortId,
        request: ProbeRequest,
        now_ms: u64,
        ports: &impl Ports,
    ) {
        let send = &mut |built: &Built| self.send_probe(port, built, ports);
        self.balancer.begin_probe(port, request, now_ms, send);
    }

    /// Continues that probe, and returns its outcome within two seconds. Call it as often as
    /// [`poll_services`](Self::poll_services).
    pub fn poll_probe(
        &self,
        port: PortId,
        now_ms: u64,
        ports: &impl Ports,
    ) -> Option<ProbeOutcome> {
        let send = &mut |built: &Built| self.send_probe(port, built, ports);
        self.balancer.poll_probe(port, now_ms, send)
    }

    #[cold]
    fn send_probe(&self, port: PortId, built: &Built, ports: &impl Ports) {
        self.to_guest(port, &built.frame(), ports);
    }

    /// Lets the announcer see a broadcast, which may be ARP for one of its addresses.
    #[cold]
    pub(super) fn overhear(&self, frame: &Frame, ports: &impl Ports) {
        without_tag(frame, |vlan, frame| self.answer_arp(vlan, frame, ports));
    }

    #[cold]
    fn answer_arp(&self, vlan: Vlan, frame: &Frame, ports: &impl Ports) {
        if let Some(arp) = Arp::parse(frame.head())
            && let Some(reply) = self.balancer.hear_arp(vlan, &arp)
            // Replies to made-up senders would be floods on nobody's account.
            && arp.sender_mac == frame.source()
        {
            self.send_built(vlan, &reply.build(arp.sender_mac), ports);
        }
    }

    /// Gives the announcer a frame for a service's MAC address. Returns none if another board announces that.
    #[inline(never)]
    pub(super) fn announce(
        &self,
        from: PortId,
        frame: &Frame,
        ports: &impl Ports,
    ) -> Option<Result<(), NotForwarded>> {
        match frame.is_tagged() {
            false => self.direct(from, Vlan::NONE, frame, ports),
            true => without_tag(frame, |vlan, frame| self.direct(from, vlan, frame, ports)),
        }
    }

    /// The same for a frame of `vlan` that has no tag.
    fn direct(
        &self,
        from: PortId,
        vlan: Vlan,
        frame: &Frame,
        ports: &impl Ports,
    ) -> Option<Result<(), NotForwarded>> {
        let mut space = MaybeUninit::uninit();
        let packet = Packet::load(&mut space, frame);
        // Each turn but the last asks a back end of this board, which returns the frame.
        for _ in 0..MAX_SEARCH_STEPS {
            match self.balancer.direct(vlan, packet) {
                Directed::NotHere => return None,
                Directed::Ignore => self.answer_arp(vlan, frame, ports),
                Directed::Refuse => self.send_refusal(vlan, packet, ports),
                Directed::Send => {
                    let directed = frame.with_head(packet.head());
                    match self.access_port(vlan, directed.destination()) {
                        None => return Some(self.send_from_service(from, vlan, &directed, ports)),
                        Some(port) if self.offer(port, frame, packet, ports) => {}
                        Some(_) => continue,
                    }
                }
            }
            break;
        }
        Some(Ok(()))
    }

    /// The port of the NIC that has `mac`, if that gets the frames of `vlan` without a tag.
    #[inline]
    fn access_port(&self, vlan: Vlan, mac: Mac) -> Option<PortId> {
        match vlan {
            Vlan::NONE => self.homes.find(mac).filter(|port| port.is_guest()),
            _ => self
                .members
                .find(mac)
                .filter(|port| self.vlans(*port) == Vlans::One(vlan)),
        }
    }

    #[cold]
    fn send_refusal(&self, vlan: Vlan, packet: &Packet, ports: &impl Ports) {
        if let Some(refusal) = refusal(packet) {
            self.send_built(vlan, &refusal, ports);
        }
    }

    fn send_built(&self, vlan: Vlan, built: &Built, ports: &impl Ports) {
        // Only a guest's frame can wait.
        let _ = self.send_from_service(PortId::UPLINK, vlan, &built.frame(), ports);
    }

    /// Sends an untagged frame from a service's MAC address into `vlan`, on behalf of the port `from`.
    #[inline]
    fn send_from_service(
        &self,
        from: PortId,
        vlan: Vlan,
        frame: &Frame,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        match vlan {
            Vlan::NONE => self.emit(&Untagged, from, frame, ports),
            _ => with_tag(frame, vlan, |tagged| {
                self.emit(&self.whole_vlan(vlan), from, tagged, ports)
            }),
        }
    }

    fn emit(
        &self,
        reach: &impl Reach,
        from: PortId,
        frame: &Frame,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        let to = frame.destination();
        if let Some(port) = reach.find(self, to) {
            reach.hand(self, port, frame, ports);
            return Ok(());
        }
        let delivery = ports.uplink_service(&self.balancer.gate.permit(), from, frame);
        if delivery == Delivery::Wait && from.is_guest() {
            return Err(NotForwarded::Wait);
        }
        self.deliver(PortId::UPLINK, frame, delivery);
        if to.is_group() {
            self.to_all(reach, PortId::UPLINK, frame, ports);
        }
        Ok(())
    }

    /// Delivers a frame to a back end's NIC, or returns it to the announcer on another board.
    #[inline(never)]
    pub(super) fn to_backend(&self, port: PortId, frame: &Frame, ports: &impl Ports) {
        // Such a frame has a tag, so there is nothing to translate.
        if frame.has_grown_head() {
            return self.to_guest(port, frame, ports);
        }
        let mut space = MaybeUninit::uninit();
        let packet = Packet::load(&mut space, frame);
        if !self.offer(port, frame, packet, ports) {
            self.return_frame(port, &frame.with_head(packet.head()), ports);
        }
    }

    /// Translates the headers in `packet` and delivers the frame with them. False if they return it instead.
    #[inline(always)]
    fn offer(&self, port: PortId, frame: &Frame, packet: &mut Packet, ports: &impl Ports) -> bool {
        match self.balancer.inbound(port, packet) {
            Inbound::Deliver => self.to_guest(port, &frame.with_head(packet.head()), ports),
            Inbound::Drop => self.counters(port).count_loss(Loss::NoBuffers),
            Inbound::Return => return false,
        }
        true
    }

    #[cold]
    fn return_frame(&self, port: PortId, frame: &Frame, ports: &impl Ports) {
        // What did not come from an announcer to this very NIC must not leave with its addresses swapped.
        if !is_service_mac(frame.destination()) || self.find_home(frame.source()) != Some(port) {
            return;
        }
        // A frame that finds no space is lost, and the client repeats it.
        let _ = match self.vlans(port) {
            Vlans::One(vlan) => {
                with_tag(frame, vlan, |tagged| self.leave(port, tagged, None, ports))
            }
            Vlans::Open | Vlans::All => self.leave(port, frame, None, ports),
        };
    }

    /// Routes a frame that a back end sends.
    #[inline(never)]
    pub(super) fn route_answer(
        &self,
        from: PortId,
        frame: &Frame,
        now: Ticks,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        let mut space = MaybeUninit::uninit();
        let packet = Packet::load(&mut space, frame);
        let verdict = self.balancer.outbound(from, packet);
        let answer = frame.with_head(packet.head());
        match verdict {
            Outbound::Pass => {
                let send = &mut |built: &Built| self.send_probe(from, built, ports);
                if self.balancer.answer_probe(from, packet, send) {
                    return Ok(());
                }
            }
            // The client's own frames go to the announcer, so this board may never have heard it. Answers to it are no
            // flood all the same.
            Outbound::Translated => self.stations.learn(answer.destination(), self.second(now)),
            Outbound::Hairpin => {
                self.to_guest(from, &answer, ports);
                return Ok(());
            }
            Outbound::Check => {
                self.continue_check(from, packet, ports);
                return Ok(());
            }
        }
        self.route(from, &answer, now, ports)
    }

    #[cold]
    fn continue_check(&self, port: PortId, segment: &Packet, ports: &impl Ports) {
        if let Some(reply) = self.balancer.answer_check(port, segment) {
            self.to_guest(port, &reply.frame(), ports);
        }
    }

    /// Hands a frame to a guest's NIC as it is.
    #[inline(always)]
    pub(super) fn to_guest(&self, port: PortId, frame: &Frame, ports: &impl Ports) {
        self.deliver(port, frame, ports.guest(port, frame));
    }
}
