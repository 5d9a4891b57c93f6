//! The UDP socket of the board's NTP client. [`cluster_proto::ntp`] decides when to ask and which replies to trust.

use alloc::boxed::Box;

use cluster_proto::ids::Micros;
use cluster_proto::ntp::{Client, PACKET, PORT, Response};
use smoltcp::iface::{SocketHandle, SocketSet, SocketStorage};
use smoltcp::socket::udp::{PacketBuffer, PacketMetadata, Socket};
use smoltcp::wire::{IpEndpoint, Ipv4Address};

use crate::wall_clock::TimeSample;
use crate::{info, random};

/// The replies that the socket buffers.
const REPLIES: usize = 2;
/// Space for a reply with extensions (RFC 5905, section 7.5). A reply that does not fit is dropped.
const REPLY_BYTES: usize = 128;
/// The start of the dynamic port range (RFC 6335, section 6).
const FIRST_DYNAMIC_PORT: u16 = 49_152;

/// The client of one server.
pub struct NtpSocket {
    pub client: Client,
    server: IpEndpoint,
    socket: SocketHandle,
    is_awaited: bool,
    has_answered: bool,
}

impl NtpSocket {
    /// Returns the client and a set that holds its socket. Their buffers are never freed.
    pub fn new(server: [u8; 4]) -> (Self, SocketSet<'static>) {
        let metadata = || Box::leak(Box::new([PacketMetadata::EMPTY; REPLIES]));
        let replies = Box::leak(Box::new([0; REPLIES * REPLY_BYTES]));
        let requests = Box::leak(Box::new([0; PACKET]));
        let mut socket = Socket::new(
            PacketBuffer::new(&mut metadata()[..], &mut replies[..]),
            PacketBuffer::new(&mut metadata()[..], &mut requests[..]),
        );
        let port = FIRST_DYNAMIC_PORT | u16::from_le_bytes(random::draw());
        socket.bind(port).expect("a new socket is unbound");
        let storage = Box::leak(Box::new([SocketStorage::EMPTY]));
        let mut sockets = SocketSet::new(&mut storage[..]);
        let ntp = Self {
            client: Client::new(),
            server: IpEndpoint::new(Ipv4Address::from(server).into(), PORT),
            socket: sockets.add(socket),
            is_awaited: true,
            has_answered: false,
        };
        (ntp, sockets)
    }

    /// Returns true while the server's first reply may still come.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Reads the replies and queues a request if one is due. Returns the time in the last valid reply.
    pub fn poll(&mut self, now: Micros, sockets: &mut SocketSet<'static>) -> Option<TimeSample> {
        let socket = sockets.get_mut::<Socket<'_>>(self.socket);
        let sample = self.receive(now, socket);
        if self.client.deadline() <= now {
            self.request(now, socket);
        }
        sample
    }

    fn request(&mut self, now: Micros, socket: &mut Socket<'_>) {
        if let Some(request) = self
            .client
            .poll_request(now, u64::from_le_bytes(random::draw()))
        {
            // If the previous request is still queued, this one would leave too late to be useful.
            let _ = socket.send_slice(&request, self.server);
        }
        if self.is_awaited && !self.client.is_first_reply_pending() {
            info!("the time server {} does not answer yet", self.server.addr);
            self.is_awaited = false;
        }
    }

    fn receive(&mut self, now: Micros, socket: &mut Socket<'_>) -> Option<TimeSample> {
        let (server, mut sample) = (self.server.addr, None);
        while let Ok((reply, from)) = socket.recv() {
            if from.endpoint != self.server {
                continue;
            }
            match self.client.on_reply(now, reply) {
                Response::Time(unix_ms) => {
                    sample = Some(TimeSample { at: now, unix_ms });
                    if !core::mem::replace(&mut self.has_answered, true) {
                        info!("the time server {server} answers");
                    }
                }
                Response::Refused => {
                    info!("the time server {server} refuses requests, and is not asked again")
                }
                Response::Nothing => {}
            }
            self.is_awaited = self.client.is_first_reply_pending();
        }
        sample
    }
}
