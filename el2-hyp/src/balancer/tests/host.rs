//! A client or a guest: a TCP/IP stack that checks every checksum.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::string::String;
use std::vec::Vec;
use std::{format, vec};

use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{Device, DeviceCapabilities, RxToken, TxToken};
use smoltcp::socket::{tcp, udp};
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, IpCidr};

use crate::frame::Mac;

/// The port on which guests serve TCP and UDP.
pub const GUEST_PORT: u16 = 8080;

#[derive(Default)]
pub struct Nic {
    pub received: VecDeque<Vec<u8>>,
    pub sent: Vec<Vec<u8>>,
}

pub struct Received(Vec<u8>);

impl RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl TxToken for &mut Nic {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        write(self.sent.push_mut(vec![0; length]))
    }
}

impl Device for Nic {
    type RxToken<'a> = Received;
    type TxToken<'a> = &'a mut Nic;

    fn receive(&mut self, _: Instant) -> Option<(Received, &mut Nic)> {
        Some((Received(self.received.pop_front()?), self))
    }

    fn transmit(&mut self, _: Instant) -> Option<&mut Nic> {
        Some(self)
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.max_transmission_unit = 1514;
        capabilities
    }
}

pub struct Host {
    pub mac: Mac,
    pub address: Ipv4Addr,
    pub nic: Nic,
    pub sockets: SocketSet<'static>,
    /// What it answers to a GET. None: it does not listen at all.
    pub page: Option<&'static str>,
    interface: Interface,
    served: Vec<SocketHandle>,
    datagrams: SocketHandle,
}

fn tcp_socket() -> tcp::Socket<'static> {
    let buffer = || tcp::SocketBuffer::new(vec![0; 8192]);
    let mut socket = tcp::Socket::new(buffer(), buffer());
    socket.set_ack_delay(None);
    socket
}

pub fn udp_socket(port: u16) -> udp::Socket<'static> {
    let buffer = || udp::PacketBuffer::new(vec![udp::PacketMetadata::EMPTY; 4], vec![0; 2048]);
    let mut socket = udp::Socket::new(buffer(), buffer());
    socket.bind(port).unwrap();
    socket
}

impl Host {
    /// The host 10.0.0.`number`.
    pub fn new(number: u8) -> Self {
        let (mac, address) = (
            Mac([2, 0, 0, 0, 0, number]),
            Ipv4Addr::new(10, 0, 0, number),
        );
        let (mut nic, mut sockets) = (Nic::default(), SocketSet::new(vec![]));
        let mut config = Config::new(EthernetAddress(mac.0).into());
        config.random_seed = number.into();
        let mut interface = Interface::new(config, &mut nic, Instant::ZERO);
        interface.update_ip_addrs(|all| all.push(IpCidr::new(address.into(), 24)).unwrap());
        let datagrams = sockets.add(udp_socket(GUEST_PORT));
        Self {
            mac,
            address,
            nic,
            sockets,
            page: Some("HTTP/1.1 200 OK\r\n\r\n"),
            interface,
            served: vec![],
            datagrams,
        }
    }

    pub fn tcp(&mut self, handle: SocketHandle) -> &mut tcp::Socket<'static> {
        self.sockets.get_mut(handle)
    }

    pub fn connect(&mut self, from: u16, address: Ipv4Addr, port: u16) -> SocketHandle {
        let mut socket = tcp_socket();
        socket
            .connect(self.interface.context(), (address, port), from)
            .unwrap();
        self.sockets.add(socket)
    }

    pub fn read(&mut self, handle: SocketHandle) -> String {
        let mut bytes = [0; 8192];
        let length = self.tcp(handle).recv_slice(&mut bytes).unwrap_or(0);
        String::from_utf8_lossy(&bytes[..length]).into()
    }

    pub fn poll(&mut self, now_ms: u64) {
        for _ in 0..2 {
            self.serve();
            self.interface.poll(
                Instant::from_millis(now_ms as i64),
                &mut self.nic,
                &mut self.sockets,
            );
        }
    }

    /// Answers "?" and every datagram with its own address and the client's as it sees it, and echoes the rest.
    fn serve(&mut self) {
        let (address, page) = (self.address, self.page);
        let mut is_listening = false;
        for handle in self.served.clone() {
            let request = self.read(handle);
            let socket = self.tcp(handle);
            let is_get = request.starts_with("GET /health HTTP/1.1\r\n");
            let answer = match request.as_str() {
                "?" => format!("{address} {}", socket.remote_endpoint().unwrap()),
                _ if is_get => page.unwrap().into(),
                _ => request,
            };
            if !answer.is_empty() {
                socket.send_slice(answer.as_bytes()).unwrap();
            }
            if is_get && !answer.is_empty()
                || socket.state() == tcp::State::CloseWait
                || socket.is_listening() && page.is_none()
            {
                socket.close();
            }
            is_listening |= socket.is_listening();
        }
        if !is_listening && page.is_some() {
            let mut socket = tcp_socket();
            socket.listen(GUEST_PORT).unwrap();
            self.served.push(self.sockets.add(socket));
        }
        let socket: &mut udp::Socket = self.sockets.get_mut(self.datagrams);
        while let Ok((_, from)) = socket.recv() {
            socket
                .send_slice(format!("{address} {}", from.endpoint).as_bytes(), from)
                .unwrap();
        }
    }
}
