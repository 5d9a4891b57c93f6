//! The TCP clients of a service: some hold their connections open, and a new one connects at every tick.
//!
//! They ask the questions of [`super::client`], one a line. A new client sends a single SYN, because a retransmission
//! would hide when the service was back. [`connection`] is one client, and [`verdict`] judges what all of them saw.

mod connection;
#[cfg(test)]
mod tests;
pub mod verdict;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use smoltcp::iface::{Config, Interface, SocketSet};
use smoltcp::time::Instant;
use smoltcp::wire::{ArpOperation, EthernetAddress, Ipv4Cidr, TcpPacket};

use super::trace::{Observation, Timestamp};
use crate::forward::{HASTE, Nic};
use crate::packet::{self, Arp};
use connection::{Connection, Kind};

/// The clients' MAC address, next to those of the lab's other stations.
pub const MAC: [u8; 6] = [0x02, 0x68, 0x6c, 0xff, 0xff, 0x03];
/// The most connections that can be held open.
pub const MAX_HELD: u16 = 10_000;
/// The clients' host number in the service's /24; the second if the service has the first.
const HOSTS: [u8; 2] = [250, 249];
/// Held connections that are opened or asked at each tick.
const HELD_PER_TICK: usize = 4;
const FIRST_PORT: u16 = 16_384;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Not all held connections have been answered yet.
    Opening,
    Running,
    /// Each held connection asks one last question.
    Closing,
}

/// The network stack that all connections share.
struct Stack {
    interface: Interface,
    nic: Nic,
}

impl Stack {
    fn new(mac: [u8; 6], address: Ipv4Addr, now: Timestamp) -> Self {
        let mut nic = Nic::default();
        let mut config = Config::new(EthernetAddress(mac).into());
        config.random_seed = now;
        let mut interface = Interface::new(config, &mut nic, instant(now));
        interface.update_ip_addrs(|all| all.extend([Ipv4Cidr::new(address, 24).into()]));
        Self { interface, nic }
    }

    fn receive(&mut self, now: Timestamp, frame: &[u8], sockets: &mut SocketSet<'_>) {
        self.nic.push(frame);
        self.interface
            .poll_ingress_single(instant(now), &mut self.nic, sockets);
    }
}

fn instant(now: Timestamp) -> Instant {
    Instant::from_micros((now * HASTE) as i64)
}

/// All clients. This is pure logic: it takes the time and frames, and yields frames and observations.
pub struct Clients {
    stack: Stack,
    service: SocketAddrV4,
    stage: Stage,
    /// By local port.
    connections: BTreeMap<u16, Connection>,
    /// The port of each held connection. One that has broken is replaced at its next turn.
    held: Vec<Option<u16>>,
    next_held: usize,
    last_port: u16,
    attempts: u64,
    /// The service's first ARP reply. It is kept for good, as by a router with a long timeout, so a service whose MAC
    /// address changed would fail.
    arp_reply: Option<Vec<u8>>,
    seen: Vec<Observation>,
}

impl Clients {
    /// Clients that will hold 1 to [`MAX_HELD`] connections.
    pub fn new(service: SocketAddrV4, held: u16, now: Timestamp) -> Self {
        let [a, b, c, host] = service.ip().octets();
        let own = Ipv4Addr::new(a, b, c, HOSTS[usize::from(host == HOSTS[0])]);
        Self {
            stack: Stack::new(MAC, own, now),
            service,
            stage: Stage::Opening,
            connections: BTreeMap::new(),
            held: vec![None; held.into()],
            next_held: 0,
            last_port: FIRST_PORT,
            attempts: 0,
            arp_reply: None,
            seen: Vec::new(),
        }
    }

    /// Begins a new connection, lets the next held ones ask, and runs the timers.
    pub fn tick(&mut self, now: Timestamp) {
        if let Some(reply) = &self.arp_reply {
            self.stack
                .receive(now, reply, &mut SocketSet::new(Vec::new()));
        }
        let answered = self.connections.values().filter(|it| it.was_answered());
        if self.stage == Stage::Opening && answered.count() == self.held.len() {
            self.stage = Stage::Running;
            self.seen.push(Observation::Holding {
                connections: self.held.len(),
            });
        }
        if self.stage != Stage::Opening && self.connect(now, Kind::New, self.attempts + 1).is_some()
        {
            self.attempts += 1;
            self.seen.push(Observation::Asked {
                number: self.attempts,
            });
        }
        (0..HELD_PER_TICK).for_each(|_| self.visit_held(now));
        self.connections
            .retain(|_, it| it.poll(now, &mut self.stack, &mut self.seen));
    }

    fn visit_held(&mut self, now: Timestamp) {
        let slot = self.next_held;
        self.next_held = (slot + 1) % self.held.len();
        let is_last = self.stage == Stage::Closing;
        match self.held[slot].and_then(|port| self.connections.get_mut(&port)) {
            Some(connection) => connection.ask_again(now, is_last),
            None if is_last => self.held[slot] = None,
            None => self.held[slot] = self.connect(now, Kind::Held, 1),
        }
    }

    /// Returns the new connection's port, unless all ports are in use or the service's address is none.
    fn connect(&mut self, now: Timestamp, kind: Kind, question: u64) -> Option<u16> {
        let mut ports = (self.last_port + 1..u16::MAX).chain(FIRST_PORT..self.last_port);
        let port = ports.find(|port| {
            !self.connections.contains_key(port) && !self.held.contains(&Some(*port))
        })?;
        self.last_port = port;
        let mut connection = Connection::new(now, kind, question);
        connection.connect(now, &mut self.stack, port, self.service)?;
        self.connections.insert(port, connection);
        Some(port)
    }

    /// Takes a frame from the network.
    pub fn receive(&mut self, now: Timestamp, frame: &[u8]) {
        if let Some(port) = destination_port(frame)
            && let Some(connection) = self.connections.get_mut(&port)
        {
            connection.receive(now, &mut self.stack, frame);
            if !connection.poll(now, &mut self.stack, &mut self.seen) {
                self.connections.remove(&port);
            }
            return;
        }
        if is_arp_reply(frame, *self.service.ip()) {
            self.arp_reply.get_or_insert_with(|| frame.to_vec());
        }
        self.stack
            .receive(now, frame, &mut SocketSet::new(Vec::new()));
    }

    /// Takes the frames that are to be sent.
    pub fn frames(&mut self) -> impl Iterator<Item = Vec<u8>> {
        std::iter::from_fn(|| self.stack.nic.pop())
    }

    /// Takes what was seen since the last call.
    pub fn seen(&mut self) -> impl Iterator<Item = Observation> {
        self.seen.drain(..)
    }

    /// Has every held connection prove once more that it works, and close. True once all have ended.
    pub fn close(&mut self) -> bool {
        self.stage = Stage::Closing;
        self.held.iter().all(Option::is_none)
    }
}

fn destination_port(frame: &[u8]) -> Option<u16> {
    let packet = packet::ipv4(frame)?;
    Some(TcpPacket::new_checked(packet.payload()).ok()?.dst_port())
}

fn is_arp_reply(frame: &[u8], from: Ipv4Addr) -> bool {
    let is_reply = |arp: Arp| arp.operation == ArpOperation::Reply && arp.sender == from;
    frame.starts_with(&MAC) && Arp::parse(frame).is_some_and(is_reply)
}
