//! The board asks an NTP server for the time of day, by its own station.
//!
//! When to ask and what to believe is [`cluster_proto::ntp`]'s; here is the socket. What is heard waits for the board's
//! part in its cluster ([`take`]).

use alloc::boxed::Box;
use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::ids::Micros;
use cluster_proto::ntp::{Client, PACKET, PORT, Response};
use el2_hyp::lock::Mutex;
use smoltcp::iface::{SocketHandle, SocketSet, SocketStorage};
use smoltcp::socket::udp::{PacketBuffer, PacketMetadata, Socket};
use smoltcp::wire::{IpEndpoint, Ipv4Address};

use crate::{info, random, wall_clock};

/// Replies that wait to be read.
const REPLIES: usize = 2;
/// Room for a reply with extensions (RFC 5905, section 7.5). What is longer is dropped.
const REPLY_BYTES: usize = 128;
/// The ports that are nobody's (RFC 6335, section 6).
const FIRST_PORT: u16 = 49_152;

/// What was heard last, and when: milliseconds since 1970 (UTC).
static HEARD: Mutex<Option<(Micros, u64)>> = Mutex::new(None);

/// Whether a server's first answer may come any moment.
static IS_AWAITED: AtomicBool = AtomicBool::new(false);

/// Whether who needs the time should wait for the server's first answer.
pub fn is_awaited() -> bool {
    IS_AWAITED.load(Ordering::Relaxed)
}

/// What the server has said since this was asked last: when, by the board's clock, it was how many milliseconds after
/// 1970 (UTC).
pub fn take() -> Option<(Micros, u64)> {
    HEARD.lock().take()
}

/// The server's client.
pub struct NtpSocket {
    client: Client,
    server: IpEndpoint,
    socket: SocketHandle,
    /// Whether the operator was told that the server answers.
    told: bool,
}

impl NtpSocket {
    /// One for `server`, with the set of its socket. It lives as long as the board.
    pub fn new(server: [u8; 4]) -> (Self, SocketSet<'static>) {
        let meta = || Box::leak(Box::new([PacketMetadata::EMPTY; REPLIES]));
        let replies = Box::leak(Box::new([0; REPLIES * REPLY_BYTES]));
        let requests = Box::leak(Box::new([0; PACKET]));
        let mut socket = Socket::new(
            PacketBuffer::new(&mut meta()[..], &mut replies[..]),
            PacketBuffer::new(&mut meta()[..], &mut requests[..]),
        );
        let port = FIRST_PORT | u16::from_le_bytes(random::draw());
        socket.bind(port).expect("a port of a new socket");
        let storage = Box::leak(Box::new([SocketStorage::EMPTY]));
        let mut sockets = SocketSet::new(&mut storage[..]);
        IS_AWAITED.store(true, Ordering::Relaxed);
        let asker = Self {
            client: Client::new(),
            server: IpEndpoint::new(Ipv4Address::from(server).into(), PORT),
            socket: sockets.add(socket),
            told: false,
        };
        (asker, sockets)
    }

    /// There is no link yet, and the first request waits for it.
    pub fn await_link(&mut self, now: Micros) {
        self.client.await_link(now);
    }

    /// The link has come up.
    pub fn link_up(&mut self, now: Micros) {
        self.client.link_up(now);
    }

    /// Leaves a request in the socket, if one is due.
    pub fn ask(&mut self, now: Micros, sockets: &mut SocketSet<'static>) {
        if now < self.client.deadline() {
            return;
        }
        let random = u64::from_le_bytes(random::draw());
        if let Some(request) = self.client.poll_request(now, random) {
            let socket = sockets.get_mut::<Socket<'_>>(self.socket);
            // One that finds no room waits behind another, and would be late: the next will do.
            let _ = socket.send_slice(&request, self.server);
        }
        if is_awaited() && !self.client.is_first_reply_pending() {
            info!("the time server {} does not answer yet", self.server.addr);
            IS_AWAITED.store(false, Ordering::Relaxed);
        }
    }

    /// Reads what has come.
    pub fn hear(&mut self, now: Micros, sockets: &mut SocketSet<'static>) {
        let socket = sockets.get_mut::<Socket<'_>>(self.socket);
        while let Ok((reply, from)) = socket.recv() {
            if from.endpoint != self.server {
                continue;
            }
            let server = self.server.addr;
            match self.client.on_reply(now, reply) {
                Response::Time(unix_ms) => {
                    *HEARD.lock() = Some((now, unix_ms));
                    wall_clock::set_from_ntp(now, unix_ms);
                    if !core::mem::replace(&mut self.told, true) {
                        info!("the time server {server} answers");
                    }
                }
                Response::Refused => {
                    info!("the time server {server} refuses, and is asked no more");
                }
                Response::Nothing => {}
            }
            IS_AWAITED.store(self.client.is_first_reply_pending(), Ordering::Relaxed);
        }
    }

    /// When [`NtpSocket::ask`] has something to do: microseconds of the board's time.
    pub fn deadline(&self) -> u64 {
        self.client.deadline().0
    }
}
