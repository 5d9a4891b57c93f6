//! Three boards and a client on a hub, with one service.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::string::String;
use std::vec;
use std::vec::Vec;

use smoltcp::iface::SocketHandle;

use super::host::{GUEST_PORT, Host};
use crate::balancer::*;
use crate::frame::vlan::HeaderBuffer;
use crate::frame::{Frame, MAX_WIRE, Mac};
use crate::gate::{Authority, Permit};
use crate::switch::{Delivery, NicPolicy, OwnFrame, Ports, Rules, Switch, Vlans};

pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 50);
pub const MAC: Mac = Mac([0x06, 0x48, 0x53, 1, 2, 3]);
/// Hosts 0 to 3 are guests, from 10.0.0.1 on. This one is outside.
pub const CLIENT: usize = 4;

/// Collects what a switch hands to its ports, finished.
#[derive(Default)]
pub struct Ends(RefCell<VecDeque<(PortId, Vec<u8>)>>);

impl Ports for Ends {
    fn guest(&self, to: PortId, frame: &Frame) -> Delivery {
        let (mut parts, mut bytes) = (frame.finish(), [0; MAX_WIRE]);
        while let Some(length) = parts.write_next(&mut bytes) {
            self.0.borrow_mut().push_back((to, bytes[..length].into()));
        }
        Delivery::Done
    }
    fn uplink(&self, _: PortId, frame: &Frame) -> Delivery {
        assert_ne!(frame.source(), MAC, "only the announcer sends from there");
        self.guest(PortId::UPLINK, frame)
    }
    fn uplink_service(&self, permit: &Permit, _: PortId, frame: &Frame) -> Delivery {
        assert!(permit.covers(Ticks(0)) && frame.source() == MAC);
        self.guest(PortId::UPLINK, frame)
    }
    fn uplink_own(&self, _: &OwnFrame) -> Delivery {
        unreachable!("the boards themselves are silent")
    }
    fn board(&self, _: &Frame) -> Delivery {
        Delivery::Done
    }
    fn board_own(&self, _: &OwnFrame) -> Delivery {
        unreachable!("the boards themselves are silent")
    }
}

pub struct Board {
    pub switch: Rc<Switch>,
    pub ends: Ends,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Location {
    pub board: usize,
    pub port: PortId,
}

pub struct Lan {
    pub boards: Vec<Board>,
    pub(super) hosts: Vec<Host>,
    /// Where each guest is.
    pub locations: Vec<Location>,
    pub service: Service,
    pub announcer: usize,
    /// All frames that were on the wire.
    pub wire: Vec<Vec<u8>>,
    pub now_ms: u64,
}

impl Lan {
    /// Guests 0 and 3 are on board 0, which announces. All four are healthy back ends.
    pub fn new(vlan: Vlan) -> Self {
        let board = |number: u8| {
            let switch = Switch::new(
                Mac([2, 1, 0, 0, 0, number]),
                1000.try_into().unwrap(),
                Rules::default(),
            );
            switch.balancer().enable(number.into(), 0).unwrap();
            switch
                .balancer()
                .gate
                .open(&Authority::new(), Ticks::NEVER, 0);
            Board {
                switch: switch.into(),
                ends: Ends::default(),
            }
        };
        let hosts: Vec<Host> = [1, 2, 3, 4, 99].map(Host::new).into();
        let mapping = |protocol, port| PortMapping {
            protocol,
            port,
            guest_port: GUEST_PORT,
        };
        let service = Service {
            frontend: Frontend {
                address: ADDRESS,
                mac: MAC,
                vlan,
            },
            ports: [
                mapping(Protocol::Tcp, 80),
                mapping(Protocol::Tcp, 81),
                mapping(Protocol::Udp, 53),
            ]
            .into(),
            is_sticky: false,
            check: Check::Tcp(GUEST_PORT),
            is_announced: false,
            healthy: 0b1111,
            candidates: 0b1111,
            macs: core::array::from_fn(|it| hosts[it.min(CLIENT)].mac),
        };
        let boards = (0..3).map(board).collect();
        let mut lan = Self {
            boards,
            hosts,
            locations: vec![],
            service,
            announcer: 0,
            wire: vec![],
            now_ms: 0,
        };
        lan.locations = (0..CLIENT)
            .map(|guest| lan.attach(guest, guest % 3))
            .collect();
        lan.configure();
        lan.run(6_500);
        lan
    }

    /// The same, with only that guest healthy.
    pub fn serving(guest: usize, vlan: Vlan) -> Self {
        let mut lan = Self::new(vlan);
        lan.set_healthy(1 << guest);
        lan
    }

    pub fn reserve(&self, board: usize) -> Location {
        let vlans = match self.service.frontend.vlan {
            Vlan::NONE => Vlans::Open,
            vlan => Vlans::One(vlan),
        };
        let switch = &self.boards[board].switch;
        let port = switch
            .reserve(&NicPolicy {
                vlans,
                ..NicPolicy::USUAL
            })
            .unwrap();
        Location { board, port }
    }

    fn join(&self, guest: usize, at: Location) -> Location {
        self.boards[at.board]
            .switch
            .join(at.port, self.hosts[guest].mac)
            .unwrap();
        at
    }

    pub fn attach(&self, guest: usize, board: usize) -> Location {
        self.join(guest, self.reserve(board))
    }

    /// Hands a guest over to a port that was reserved for it.
    pub fn arrive(&mut self, guest: usize, at: Location) {
        self.detach(guest);
        self.locations[guest] = self.join(guest, at);
    }

    pub fn detach(&self, guest: usize) {
        let Location { board, port } = self.locations[guest];
        self.boards[board].switch.detach(port);
        self.boards[board].switch.release(port);
    }

    pub fn balancer(&self, board: usize) -> &Balancer {
        self.boards[board].switch.balancer()
    }

    /// Tells all boards of the service as it is now.
    pub fn configure(&self) {
        for board in 0..self.boards.len() {
            let service = Service {
                is_announced: board == self.announcer,
                ..self.service.clone()
            };
            self.balancer(board).set_service(0, Some(&service));
        }
        (0..CLIENT).for_each(|guest| self.describe(guest, 1, &[self.hosts[guest].address]));
    }

    pub fn describe(&self, guest: usize, services: u16, addresses: &[Ipv4Addr]) {
        let Location { board, port } = self.locations[guest];
        self.balancer(board).set_nic(
            port,
            &BackendNic {
                mac: self.hosts[guest].mac,
                services,
                addresses,
            },
        );
    }

    pub fn set_healthy(&mut self, healthy: u64) {
        self.service.healthy = healthy;
        self.configure();
    }

    pub fn stats(&self, guest: usize) -> BackendStats {
        let Location { board, port } = self.locations[guest];
        self.balancer(board).backend_stats(port, 0).unwrap()
    }

    /// Takes a host's frame as far as the NICs that get it.
    pub fn send_frame(&mut self, host: usize, frame: &Frame) {
        match self.locations.get(host) {
            Some(&Location { board, port }) => {
                let (Board { switch, ends }, cleared) =
                    (&self.boards[board], Gate::shut().clear().unwrap());
                switch.forward(port, frame, &cleared, Ticks(self.now_ms), ends);
            }
            None => match self.service.frontend.vlan {
                Vlan::NONE => self.transmit(None, frame.whole().unwrap()),
                vlan => self.transmit(
                    None,
                    frame
                        .retagged(Some(vlan), &mut HeaderBuffer::new())
                        .whole()
                        .unwrap(),
                ),
            },
        }
        self.carry();
    }

    pub fn send(&mut self, host: usize, bytes: &[u8]) {
        self.send_frame(host, &Frame::read_finished(bytes).unwrap());
    }

    /// Takes the frames that a host has got, before its stack sees them.
    pub fn take(&mut self, host: usize) -> Vec<Vec<u8>> {
        self.hosts[host].nic.received.drain(..).collect()
    }

    /// Puts a frame on the wire, from a board or from outside.
    pub fn transmit(&mut self, from: Option<usize>, bytes: &[u8]) {
        let frame = Frame::finished(bytes).unwrap();
        self.wire.push(bytes.into());
        for (_, board) in self
            .boards
            .iter()
            .enumerate()
            .filter(|it| Some(it.0) != from)
        {
            board
                .switch
                .receive(&frame, Ticks(self.now_ms), &board.ends);
        }
        let client = &mut self.hosts[CLIENT];
        let is_in_vlan =
            frame.vlans().first().copied().unwrap_or(Vlan::NONE) == self.service.frontend.vlan;
        if from.is_some()
            && is_in_vlan
            && [client.mac, Mac::BROADCAST].contains(&frame.destination())
        {
            client.nic.received.push_back(
                frame
                    .retagged(None, &mut HeaderBuffer::new())
                    .whole()
                    .unwrap()
                    .into(),
            );
        }
    }

    pub fn carry(&mut self) {
        for _ in 0..1000 {
            let mut boards = self.boards.iter().enumerate();
            let Some((board, (port, bytes))) =
                boards.find_map(|(at, it)| Some((at, it.ends.0.borrow_mut().pop_front()?)))
            else {
                return;
            };
            match self
                .locations
                .iter()
                .position(|it| *it == Location { board, port })
            {
                Some(guest) => self.hosts[guest].nic.received.push_back(bytes),
                None if port == PortId::UPLINK => self.transmit(Some(board), &bytes),
                None => {}
            }
        }
        panic!("frames go round in a circle");
    }

    /// Lets the hosts talk until they have nothing more to say at this time.
    pub fn settle(&mut self) {
        loop {
            for host in 0..self.hosts.len() {
                self.hosts[host].poll(self.now_ms);
                for bytes in core::mem::take(&mut self.hosts[host].nic.sent) {
                    self.send(host, &bytes);
                }
            }
            if self.hosts.iter().all(|it| it.nic.received.is_empty()) {
                return;
            }
        }
    }

    pub fn run(&mut self, ms: u64) {
        self.run_with(ms, |_| {});
    }

    /// Lets time pass, and calls `before_hosts` when the boards have sent what was due.
    pub fn run_with(&mut self, ms: u64, before_hosts: impl Fn(&mut Self)) {
        for _ in 0..ms / POLL_INTERVAL_MS {
            for Board { switch, ends } in &self.boards {
                switch.poll_services(Ticks(self.now_ms), self.now_ms, ends);
            }
            self.carry();
            before_hosts(self);
            self.settle();
            self.now_ms += POLL_INTERVAL_MS;
        }
    }

    /// Connects to the service's port 80. No time passes, so nothing is retransmitted.
    pub fn connect(&mut self, host: usize, from: u16) -> SocketHandle {
        let handle = self.hosts[host].connect(from, ADDRESS, 80);
        self.settle();
        handle
    }

    /// Sends a text and returns the answer, without any time passing.
    pub fn say(&mut self, host: usize, handle: SocketHandle, text: &str) -> String {
        self.hosts[host]
            .tcp(handle)
            .send_slice(text.as_bytes())
            .expect("an open connection");
        self.settle();
        self.hosts[host].read(handle)
    }

    /// One pass over a guest's connections, to another port. Returns the bytes that it took.
    pub fn copy_connections(&self, guest: usize, to: Location) -> usize {
        let Location { board, port } = self.locations[guest];
        let (mut next, mut total) = (self.balancer(board).begin_export(port).then_some(0), 0);
        while let Some(position) = next {
            let mut payload = vec![0; 16 << 10];
            let mut encoder = Encoder::new(&mut payload);
            next = self.balancer(board).export(port, position, &mut encoder);
            let length = encoder.finish().unwrap();
            self.balancer(to.board)
                .import(to.port, &Connections::read(&payload[..length]).unwrap())
                .unwrap();
            total += length;
        }
        total
    }
}

/// The untagged network and a VLAN.
pub const NETWORKS: [Vlan; 2] = [Vlan::NONE, Vlan::new(20)];
