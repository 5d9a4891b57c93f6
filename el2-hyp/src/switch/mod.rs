//! One Ethernet switch for each board. Its ports are the uplink, the board itself, and each guest's network cards.
//!
//! **How it is put together.** The board makes one [`Switch`], and [`attach`](Switch::attach)es a port for each network
//! card of a guest. Frames enter by [`forward`](Switch::forward) if they are guests', by [`receive`](Switch::receive)
//! from the wire, or [`send_own`](Switch::send_own) for the board's, and are handed out, within that call, through
//! [`Ports`]: a guest's receive half, the board's stack, the [`Uplink`]. The switch itself holds no lock and no frame.
//! All its state is atomics, so that cores forward at once; `Ports` takes the locks that it needs, in the order: a
//! transmit half, then one receive half or the uplink at a time.
//!
//! ```text
//! transmit.serve(memory, budget, |frame| match frame {
//!     Ok(frame) => switch.forward(port, frame, &cleared, now(), &ports),
//!     Err(malformed) => switch.refuse(port, malformed),
//! })
//! ```
//!
//! **Where a frame goes.** The board knows its own stations: a guest's card has one address for life, told by `attach`,
//! and nothing that is sent changes that. Where a card's rules let it have more stations [`behind`] it, these are
//! learned from what it sends. So a frame to one of them goes there alone. Any other station must be beyond the uplink:
//! a frame for it goes there alone, and if it came from there it is not for us. A frame to a group goes to all ports
//! but its own. What the board sends to itself comes back to it, by a way of its own ([`Ports::board_own`]) on which
//! nobody else's can come. The uplink *learns* stations from what comes in, for the sake of the storm limit: what goes
//! to a station that was never heard is delivered everywhere by the switches outside, as a broadcast is.
//!
//! **What is refused**, each with a counter ([`Loss`]). From a guest: a source that is neither its own address nor one
//! that its card may have, what could be the cluster's frame ([`Rules`]), IP whose headers cannot be followed (behind
//! them such a frame could hide), bridge control, and more floods than [`storm`] allows. From the wire: a source that
//! lives here, or that is a group. One guest may be allowed to talk to the boards as a tool does (`grant`).
//!
//! **When there is no room.** A guest's frame for a full uplink stays where it is ([`Forwarded::Wait`]), so that the
//! guest waits and not its frame is lost. It is asked first, before any other port has got a copy, so that trying again
//! repeats nothing. A receiver without buffers loses the frame, counted at its port: it must not be able to hold up the
//! sender.
//!
//! **Services and DHCP** take frames aside (`services`). These paths alone take locks of their own.
//!
//! Read on in [`port`], [`counters`], [`table`], [`behind`], [`nic_rules`], [`vlan`], [`storm`], [`uplink`].

pub mod behind;
pub mod counters;
mod dhcp;
mod grant;
mod learn;
pub mod nic_rules;
pub mod port;
mod services;
pub mod storm;
pub mod table;
#[cfg(test)]
mod tests;
pub mod uplink;
pub mod vlan;

use alloc::boxed::Box;
use core::num::NonZeroU64;
use core::ops::RangeInclusive;
use core::sync::atomic::{AtomicU64, Ordering};

use crate::balancer::{Balancer, is_service_mac};
use crate::frame::{Frame, Mac, Malformed, Transport};
use crate::gate::{Cleared, Ticks};
use crate::lock::Mutex;

pub use behind::{Station, Stations};
pub use counters::{Counters, Loss, Snapshot};
pub use dhcp::DhcpLease;
pub use nic_rules::{NicPolicy, Reserved, Sources, Vlans};
pub use port::{Delivery, MAX_GUEST_NICS, MAX_PORTS, OwnFrame, PortId, Ports};
pub use uplink::{Sending, Uplink, Wire};

use port::{IN_VLAN, NOBODY, Port};

/// What guests may not send.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// UDP ports that are the cluster's: no guest sends to or from one, or gets what boards say to all.
    pub cluster_udp: Option<RangeInclusive<u16>>,
}

impl Rules {
    #[inline]
    fn check(&self, frame: &Frame) -> Result<(), Loss> {
        match frame.layers().transport {
            Transport::Hidden => Err(Loss::Hidden),
            transport if self.is_cluster(transport) => Err(Loss::Reserved),
            _ => Ok(()),
        }
    }

    /// Whether what a frame carries is the cluster's.
    #[inline]
    fn is_cluster(&self, transport: Transport) -> bool {
        match (transport, &self.cluster_udp) {
            (
                Transport::Udp {
                    source,
                    destination,
                },
                Some(ports),
            ) => ports.contains(&source) || ports.contains(&destination),
            _ => false,
        }
    }
}

/// What became of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// It was dealt with: delivered, or lost and counted.
    Done,
    /// The uplink has no room for it now. Nothing has happened; it is to be forwarded again when
    /// [`Uplink::next_waiting`] names its port.
    Wait,
}

/// Why a port could not be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachError {
    /// All [`MAX_GUEST_NICS`] are taken.
    Full,
    /// Another port has that address, or it is a group's or nobody's.
    Address,
}

/// The switch, whose tables are on the heap: made once for all.
pub struct Switch {
    rules: Rules,
    hertz: NonZeroU64,
    /// Where untagged frames find the stations of this board.
    homes: table::LocalStations,
    /// The cards that are in one VLAN, which untagged frames do not find.
    members: table::LocalStations,
    stations: table::RemoteStations,
    /// The VLANs that are closed to cards that are not in them by their rules.
    closed: vlan::Closed,
    /// The guests' ports that exist, a bit each.
    attached: AtomicU64,
    /// Ports that somebody has and that are not attached: reserved ones, and detached ones that some core may still
    /// have in hand.
    unattached: AtomicU64,
    /// Of the attached, the ones that may have stations behind them.
    wide: AtomicU64,
    /// And the ones that get untagged frames, with the board.
    open: AtomicU64,
    /// The ports of the guest that may talk to the boards.
    granted: AtomicU64,
    /// Held by whoever changes any of these, and what is behind a port. It has the addresses that are others'.
    changing: Mutex<Reserved>,
    /// All [`MAX_PORTS`] of them.
    ports: Box<[Port]>,
    balancer: Balancer,
}

impl Switch {
    /// A switch whose board has the address `board`, on a counter of `hertz`.
    pub fn new(board: Mac, hertz: NonZeroU64, rules: Rules) -> Self {
        let switch = Self {
            rules,
            hertz,
            homes: table::LocalStations::new(),
            members: table::LocalStations::new(),
            stations: table::RemoteStations::new(),
            closed: vlan::Closed::new(),
            attached: AtomicU64::new(0),
            unattached: AtomicU64::new(0),
            wide: AtomicU64::new(0),
            open: AtomicU64::new(PortId::BOARD.bit()),
            granted: AtomicU64::new(0),
            changing: Mutex::new(Reserved::default()),
            ports: (0..MAX_PORTS).map(|_| Port::new()).collect(),
            balancer: Balancer::new(),
        };
        switch.homes.insert(board, PortId::BOARD);
        switch
    }

    /// A port for a guest's network card with the address `mac`, of which nothing else is said.
    ///
    /// # Errors
    /// [`AttachError`].
    pub fn attach(&self, mac: Mac) -> Result<PortId, AttachError> {
        let port = self.reserve(&NicPolicy::USUAL)?;
        if let Err(error) = self.join(port, mac) {
            self.release(port);
            return Err(error);
        }
        Ok(port)
    }

    /// A port for the card of a guest that is yet to come, with what its description lets it do: nothing comes or goes
    /// by it before it has [`join`](Self::join)ed.
    ///
    /// # Errors
    /// [`AttachError::Full`].
    pub fn reserve(&self, rules: &NicPolicy) -> Result<PortId, AttachError> {
        let _changing = self.changing.lock();
        let taken = self.attached.load(Ordering::Relaxed) | self.unattached.load(Ordering::Relaxed);
        let free = PortId::nic((taken >> PortId::FIRST_GUEST).trailing_ones() as usize);
        let port = free.ok_or(AttachError::Full)?;
        self.granted.fetch_and(!port.bit(), Ordering::Relaxed);
        let state = &self.ports[port.index()];
        state.counters.reset();
        state
            .floods
            .reset(rules.floods_per_second, self.hertz.get());
        *state.sources.lock() = rules.sources.clone();
        let vlans = rules.vlans.to_word();
        state.vlans.store(vlans, Ordering::Relaxed);
        self.unattached.fetch_or(port.bit(), Ordering::Relaxed);
        Ok(port)
    }

    /// A reserved port begins, with the address `mac`.
    ///
    /// # Errors
    /// [`AttachError::Address`].
    pub fn join(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        let _changing = self.changing.lock();
        if mac.is_group() || mac.number() == 0 || self.find_home(mac).is_some() {
            return Err(AttachError::Address);
        }
        // Whoever spoke from there had it only until now.
        self.forget_everywhere(mac);
        self.stations.forget(mac);
        let own = &self.ports[port.index()].mac;
        if let Vlans::One(vlan) = self.vlans(port) {
            self.closed.add(vlan);
            own.store(mac.number() | IN_VLAN, Ordering::Relaxed);
            self.members.insert(mac, port);
        } else {
            own.store(mac.number(), Ordering::Relaxed);
            self.homes.insert(mac, port);
            self.open.fetch_or(port.bit(), Ordering::Release);
        }
        self.unattached.fetch_and(!port.bit(), Ordering::Relaxed);
        if *self.ports[port.index()].sources.lock() != Sources::Own {
            self.wide.fetch_or(port.bit(), Ordering::Relaxed);
        }
        self.attached.fetch_or(port.bit(), Ordering::Release);
        Ok(())
    }

    /// Ends a guest's port. A core that is forwarding may still hand it a frame that it has in hand, so nobody else
    /// gets the port before it is [`release`](Self::release)d; [`Uplink::forget`] is the caller's.
    pub fn detach(&self, port: PortId) {
        let _changing = self.changing.lock();
        let attached = self.attached.load(Ordering::Relaxed);
        if !port.is_guest() || attached & port.bit() == 0 {
            return;
        }
        self.attached
            .store(attached & !port.bit(), Ordering::Relaxed);
        self.wide.fetch_and(!port.bit(), Ordering::Relaxed);
        self.open.fetch_and(!port.bit(), Ordering::Relaxed);
        let state = &self.ports[port.index()];
        state.behind.remove_all(|_| true);
        let mac = Mac::from_number(state.mac.swap(NOBODY, Ordering::Relaxed));
        self.homes.remove(mac);
        self.members.remove(mac);
        self.unattached.fetch_or(port.bit(), Ordering::Relaxed);
    }

    /// A port that is reserved is not needed, or no core has one that was detached in hand any more: another card may
    /// get it.
    pub fn release(&self, port: PortId) {
        self.balancer.release(port);
        self.ports[port.index()].lease.lock().take();
        let _changing = self.changing.lock();
        self.unattached.fetch_and(!port.bit(), Ordering::Relaxed);
    }

    /// A port's counters.
    pub fn counters(&self, port: PortId) -> &Counters {
        &self.ports[port.index()].counters
    }

    /// Counts what a guest's card could not make a frame of.
    pub fn refuse(&self, from: PortId, malformed: Malformed) -> Forwarded {
        self.finish(from, 0, Err(NotForwarded::Lost(malformed.into())))
    }

    /// Forwards a guest's frame that came in by its port at `now`.
    #[inline(always)]
    pub fn forward(
        &self,
        from: PortId,
        frame: &Frame,
        _: &Cleared,
        now: Ticks,
        ports: &impl Ports,
    ) -> Forwarded {
        let routed = if dhcp::is_for_server(frame) && self.serve_dhcp(from, frame, ports) {
            Ok(())
        } else if self.balancer.filter(from).matches_outbound(frame) {
            self.route_answer(from, frame, now, ports)
        } else {
            self.route(from, frame, now, ports)
        };
        self.finish(from, frame.length(), routed)
    }

    /// The port of the card on this board whose own address that is.
    pub fn port_of(&self, mac: Mac) -> Option<PortId> {
        self.homes.find(mac)
    }

    /// Forwards a frame that came from the wire at `now`.
    #[inline]
    pub fn receive(&self, frame: &Frame, now: Ticks, ports: &impl Ports) -> Forwarded {
        let routed = self.route(PortId::UPLINK, frame, now, ports);
        self.finish(PortId::UPLINK, frame.length(), routed)
    }

    /// The low bits of the second in which stations are heard.
    #[inline]
    fn second(&self, now: Ticks) -> u16 {
        (now.0 / self.hertz) as u16
    }

    /// Returns true if [`send_own`](Self::send_own) would pass a frame for `to` to the uplink alone.
    pub fn is_remote(&self, to: Mac) -> bool {
        !to.is_group() && Untagged.find(self, to).is_none()
    }

    /// Counts a frame for a [remote](Self::is_remote) station that the board has passed to the uplink itself.
    #[inline]
    pub fn count_own(&self, bytes: usize) {
        self.ports[PortId::BOARD.index()].counters.count_from(bytes);
        self.ports[PortId::UPLINK.index()].counters.count_to(bytes);
    }

    /// Forwards a frame of the board itself.
    pub fn send_own(&self, own: &OwnFrame, ports: &impl Ports) -> Forwarded {
        let routed = self.route_own(own, ports);
        self.finish(PortId::BOARD, own.bytes().len(), routed)
    }

    #[inline(always)]
    fn route(
        &self,
        from: PortId,
        frame: &Frame,
        now: Ticks,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        if !self.is_plain(from, frame) {
            return self.route_special(from, frame, now, ports);
        }
        if from == PortId::UPLINK {
            self.check_uplink(frame.source().into(), self.second(now))?;
        } else if let Err(loss) = self.rules.check(frame) {
            return self.route_if_granted(from, frame, loss, now, ports);
        }
        self.carry(&Untagged, from, frame, now, ports)
    }

    /// Whether a frame is untagged, and, if it is a guest's, from the own address of a card that is in no VLAN.
    #[inline(always)]
    fn is_plain(&self, from: PortId, frame: &Frame) -> bool {
        if from == PortId::UPLINK {
            return !frame.is_tagged();
        }
        let own = self.ports[from.index()].mac.load(Ordering::Relaxed);
        frame.source().number() == own && !frame.layers().is_tagged()
    }

    /// Takes a frame that may be sent to where it goes.
    #[inline(always)]
    fn carry(
        &self,
        reach: &impl Reach,
        from: PortId,
        frame: &Frame,
        now: Ticks,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        let to = frame.destination();
        if to.is_group() {
            if to.is_link_local() {
                return Err(NotForwarded::Lost(Loss::LinkLocal));
            }
            if from != PortId::UPLINK {
                self.leave(from, frame, Some(now), ports)?;
            }
            self.to_all(reach, from, frame, ports);
            if to == Mac::BROADCAST && self.balancer.announces(now) {
                self.overhear(frame, ports);
            }
            return Ok(());
        }
        match reach.find(self, to) {
            Some(port) if port == from => return Err(NotForwarded::Lost(Loss::Back)),
            Some(port) => reach.hand(self, port, frame, ports),
            None if is_service_mac(to)
                && self.balancer.announces(now)
                && let Some(routed) = self.announce(from, frame, ports) =>
            {
                return routed;
            }
            None if from == PortId::UPLINK => return Err(NotForwarded::Lost(Loss::Stranger)),
            None => {
                let flood = !self.stations.is_known(to, self.second(now));
                self.leave(from, frame, flood.then_some(now), ports)?;
            }
        }
        Ok(())
    }

    fn route_own(&self, own: &OwnFrame, ports: &impl Ports) -> Result<(), NotForwarded> {
        let frame = own.frame();
        let to = frame.destination();
        match Untagged.find(self, to) {
            Some(PortId::BOARD) => self.deliver(PortId::BOARD, frame, ports.board_own(own)),
            Some(port) => self.deliver(port, frame, ports.guest(port, frame)),
            None => {
                let delivery = ports.uplink_own(own);
                if delivery == Delivery::Wait {
                    return Err(NotForwarded::Wait);
                }
                self.deliver(PortId::UPLINK, frame, delivery);
                if to.is_group() {
                    self.to_all(&Untagged, PortId::BOARD, frame, ports);
                }
            }
        }
        Ok(())
    }

    /// A guest's frame to the uplink; at which time, if it counts as a flood.
    #[inline]
    fn leave(
        &self,
        from: PortId,
        frame: &Frame,
        flood: Option<Ticks>,
        ports: &impl Ports,
    ) -> Result<(), NotForwarded> {
        let floods = &self.ports[from.index()].floods;
        if flood.is_some_and(|now| !floods.take(now)) {
            return Err(NotForwarded::Lost(Loss::Storm));
        }
        let delivery = ports.uplink(from, frame);
        if delivery == Delivery::Wait {
            if flood.is_some() {
                floods.give_back();
            }
            return Err(NotForwarded::Wait);
        }
        self.deliver(PortId::UPLINK, frame, delivery);
        Ok(())
    }

    /// A frame to all ports of this board but the one that it came from. What boards say to one another is none of the
    /// guests' business.
    fn to_all(&self, reach: &impl Reach, from: PortId, frame: &Frame, ports: &impl Ports) {
        let mut left = reach.ports(self) & !from.bit();
        if self.rules.cluster_udp.is_some() && self.rules.is_cluster(frame.transport()) {
            left &= PortId::BOARD.bit();
        }
        while left != 0 {
            let port = PortId(left.trailing_zeros() as u8);
            left &= left - 1;
            reach.hand(self, port, frame, ports);
        }
    }

    /// What came from the wire.
    #[inline(always)]
    fn check_uplink(&self, source: Station, second: u16) -> Result<(), NotForwarded> {
        if source.mac.is_group() {
            return Err(NotForwarded::Lost(Loss::Source));
        }
        if self.homes.find(source.mac).is_some() {
            return Err(NotForwarded::Lost(Loss::Echo));
        }
        if self.find_behind(source, u64::MAX).is_some() {
            self.seen_on_uplink(source);
        }
        self.stations.learn(source.mac, second);
        Ok(())
    }

    /// Counts what a port did with a frame.
    #[inline(always)]
    fn deliver(&self, to: PortId, frame: &Frame, delivery: Delivery) {
        let counters = &self.ports[to.index()].counters;
        match delivery {
            Delivery::Done => counters.count_to(frame.length()),
            Delivery::Wait => counters.count_loss(Loss::NoBuffers),
            Delivery::Lost(reason) => counters.count_loss(reason),
        }
    }

    /// Counts what came from a port, once it is dealt with.
    #[inline]
    fn finish(&self, from: PortId, bytes: usize, routed: Result<(), NotForwarded>) -> Forwarded {
        let counters = &self.ports[from.index()].counters;
        match routed {
            Err(NotForwarded::Wait) => return Forwarded::Wait,
            Err(NotForwarded::Lost(reason)) => counters.count_loss(reason),
            Ok(()) => {}
        }
        counters.count_from(bytes);
        Forwarded::Done
    }
}

/// Where frames of one network go on this board.
trait Reach {
    /// The port of a station.
    fn find(&self, switch: &Switch, to: Mac) -> Option<PortId>;

    /// All ports but the uplink, a bit each.
    fn ports(&self, switch: &Switch) -> u64;

    /// Hands a frame to a port, and counts it there.
    fn hand(&self, switch: &Switch, to: PortId, frame: &Frame, ports: &impl Ports);
}

/// The network of untagged frames.
struct Untagged;

impl Reach for Untagged {
    #[inline(always)]
    fn find(&self, switch: &Switch, to: Mac) -> Option<PortId> {
        let home = switch.homes.find(to);
        home.or_else(|| switch.find_behind(to.into(), u64::MAX))
    }

    #[inline]
    fn ports(&self, switch: &Switch) -> u64 {
        switch.open.load(Ordering::Acquire)
    }

    #[inline(always)]
    fn hand(&self, switch: &Switch, to: PortId, frame: &Frame, ports: &impl Ports) {
        let delivery = match to {
            PortId::BOARD => ports.board(frame),
            to if switch.balancer.filter(to).matches_inbound(frame) => {
                return switch.to_backend(to, frame, ports);
            }
            to => ports.guest(to, frame),
        };
        switch.deliver(to, frame, delivery);
    }
}

/// Why a frame did not leave the port that it came from.
enum NotForwarded {
    /// For now.
    Wait,
    /// For ever.
    Lost(Loss),
}
