//! Carries frames between the boards, the switch and the stations of this process: the forwarder, the time server,
//! DHCP, the gateway, and clients' places.

use std::net::Ipv4Addr;

use nix::sys::epoll::EpollFlags;

use super::super::dhcp::OtherServer;
use super::super::gateway::Gateway;
use super::super::station::{Demux, Station};
use super::super::switch::PortId;
use super::super::switch::pipe::Time;
use super::Supervisor;

/// Batches that are read from one board before others have their turn.
const BATCHES: usize = 4;
/// The address of the station for clients' datagrams, beside the forwarder's.
pub const STATION_MAC: [u8; 6] = [0x02, 0x68, 0x6c, 0xff, 0xff, 0x02];

/// The file in the lab's folder that gets the errors of the gateway's QEMU.
pub const GATEWAY_LOG: &str = "gateway.log";

/// A place for clients on the lab's network.
pub struct AccessPoint {
    pub port: PortId,
    pub station: Station,
    pub demux: Demux,
}

impl AccessPoint {
    pub fn new(port: PortId, mac: [u8; 6], address: Option<Ipv4Addr>) -> Self {
        Self {
            port,
            station: Station::new(mac, address),
            demux: Demux::default(),
        }
    }
}

impl Supervisor<'_> {
    /// Lets the forwarder work until it has nothing more to say.
    pub fn turn_forwarder(&mut self, now: Time) {
        let due = self.forward_due.is_some_and(|due| due <= now);
        if !due && !self.forward && !self.ports.has_inside() {
            return;
        }
        self.forward = false;
        for access_point in 0..self.access_points.len() {
            self.poll_access_point(now, access_point);
        }
        if let Err(error) = self.forwarder.turn(now) {
            eprintln!("forwarder: {error}");
        }
        while let Some(frame) = self.forwarder.take() {
            self.switch
                .input(now, self.forwarder_port, &frame, &mut self.ports);
            self.forwarder.recycle(frame);
        }
        // Whoever waits for an echo looks now.
        self.news = true;
        self.forward |= self.forwarder.has_received();
        self.forward_due = self.forwarder.next_due(now);
    }

    /// Takes the frames that came for a station of this process.
    fn poll_access_point(&mut self, now: Time, number: usize) {
        let port = self.access_points[number].port;
        while let Some(frame) = self.ports.take(port) {
            if port == self.forwarder_port && self.offer_to_servers(now, &frame) {
                self.ports.recycle(frame);
                continue;
            }
            let access_point = &mut self.access_points[number];
            let meant = access_point.station.is_meant(&frame);
            if let Some(datagram) = access_point.station.receive(now, &frame) {
                let takers: Vec<_> = access_point.demux.takers(&datagram).collect();
                self.hand_out(takers, &datagram);
            }
            if port == self.forwarder_port && !meant {
                self.forwarder.receive(&frame);
                self.hand_out_frame(&frame);
            }
            self.ports.recycle(frame);
        }
    }

    /// Shows a frame on the lab's link to its servers, and returns true if nobody else should get it.
    fn offer_to_servers(&mut self, now: Time, frame: &[u8]) -> bool {
        if let Some(Err(OtherServer(other))) = self.dhcp.as_mut().map(|it| it.receive(now, frame)) {
            self.dhcp = None;
            self.note(&format!("{other} serves DHCP, so the lab no longer does"));
        }
        self.time_server.receive(now, frame)
            || self.gateway.as_mut().is_some_and(|it| it.receive(frame))
    }

    /// Reports a gateway that has ended. That fails a lab which is still starting.
    pub fn check_gateway(&mut self) {
        let Some(status) = self.gateway.as_mut().and_then(Gateway::exit_status) else {
            return;
        };
        self.gateway = None;
        let text = format!(
            "the gateway has ended ({status}): see {}",
            self.plan.folder.join(GATEWAY_LOG).display()
        );
        match self.report {
            Some(_) => self.fail(text),
            None => self.note(&text),
        }
    }

    /// Sends what stations of this process have for the switch.
    pub fn send_frames(&mut self, now: Time) {
        let dhcp = self.dhcp.iter_mut().flat_map(|it| it.poll(now));
        let gateway = self.gateway.iter_mut().flat_map(Gateway::take);
        for frame in std::iter::from_fn(|| self.time_server.take())
            .chain(dhcp)
            .chain(gateway)
        {
            let port = self.forwarder_port;
            self.switch.input(now, port, &frame, &mut self.ports);
        }
        for access_point in &mut self.access_points {
            while let Some(frame) = access_point.station.take() {
                self.switch
                    .input(now, access_point.port, &frame, &mut self.ports);
            }
        }
    }

    /// A card of a board takes frames again, or has sent some.
    pub fn on_network(&mut self, port: Option<PortId>, flags: EpollFlags) {
        let Some(port) = port else { return };
        if flags.contains(EpollFlags::EPOLLOUT) {
            self.ports.drain(port);
        }
        self.read_network(port);
    }

    /// Takes what a card of a board has sent, up to some batches; what is left comes up again.
    fn read_network(&mut self, port: PortId) {
        for _ in 0..BATCHES {
            self.ports.read(port, &mut self.batch);
            let now = self.now();
            for frame in self.batch.frames() {
                self.switch.input(now, port, frame, &mut self.ports);
            }
            if !self.batch.is_full() {
                return;
            }
        }
    }
}
