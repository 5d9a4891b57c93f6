//! Datagram transport to boards, over this machine's network or a lab's.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrIn, recvmmsg, setsockopt, sockopt};

/// The UDP port on which boards and witnesses listen for each other and for tools.
pub const PORT: u16 = 7266;
/// The port of a board's end of a bulk stream, which carries saved and restored guests.
pub const BULK_PORT: u16 = PORT + 1;
/// What [`PORT`] is for boards on the cluster's own link.
pub const LINK_PORT: u16 = PORT + 2;
/// The multicast group of boards and witnesses, of the range for one organisation (RFC 2365, section 6.2).
pub const GROUP: Ipv4Addr = Ipv4Addr::new(239, 72, 69, 65);
/// The longest datagram that is received whole; a frame of the protocol is shorter.
const MAX_DATAGRAM: usize = 2_048;
/// The datagrams that one system call receives.
const BATCH_DATAGRAMS: usize = 32;
/// Linux's default is too small for a stream's window. It grants at least twice that default without privileges.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
/// A longer wait could overflow the system's time.
const MAX_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// Carries datagrams to and from boards. They may be lost, duplicated or delayed.
pub trait Wire {
    /// Sends a datagram.
    ///
    /// # Errors
    /// The transport has failed. A lost datagram is not an error.
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()>;

    /// Waits up to `timeout` for a datagram, and returns it with its sender.
    ///
    /// # Errors
    /// The transport has failed. A lost datagram is not an error.
    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>>;
}

/// A UDP socket on this machine's network.
#[derive(Debug)]
pub struct UdpWire {
    socket: UdpSocket,
    buffers: Vec<[u8; MAX_DATAGRAM]>,
    /// The rest of the last batch.
    received: VecDeque<(SocketAddrV4, Vec<u8>)>,
}

impl UdpWire {
    /// Binds to an ephemeral port.
    ///
    /// # Errors
    /// The socket call has failed.
    pub fn open() -> io::Result<Self> {
        Self::bound(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))
    }

    /// Binds to the given address and port.
    ///
    /// # Errors
    /// The socket call has failed.
    pub fn bound(at: SocketAddrV4) -> io::Result<Self> {
        let socket = UdpSocket::bind(at)?;
        setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_BYTES)?;
        Ok(Self {
            socket,
            buffers: vec![[0; MAX_DATAGRAM]; BATCH_DATAGRAMS],
            received: VecDeque::new(),
        })
    }

    /// Joins a multicast group on the interface with that address.
    ///
    /// # Errors
    /// The socket call has failed.
    pub fn join(&self, group: Ipv4Addr, interface: Ipv4Addr) -> io::Result<()> {
        self.socket.join_multicast_v4(&group, &interface)?;
        // A node ignores its own frames.
        self.socket.set_multicast_loop_v4(false)
    }

    fn receive_batch(&mut self, timeout: Duration) -> io::Result<()> {
        // The socket's own timeout would be rounded up to the kernel's tick, which is up to 10 ms.
        let mut watched = [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)];
        if ppoll(&mut watched, Some(timeout.min(MAX_TIMEOUT).into()), None)? == 0 {
            return Ok(());
        }
        let mut headers = MultiHeaders::<SockaddrIn>::preallocate(BATCH_DATAGRAMS, None);
        let mut slices = Vec::from_iter(self.buffers.iter_mut().map(|it| [IoSliceMut::new(it)]));
        let (socket, flags) = (self.socket.as_raw_fd(), MsgFlags::MSG_DONTWAIT);
        for message in recvmmsg(socket, &mut headers, &mut slices, flags, None)? {
            let bytes = message.iovs().next().unwrap_or_default();
            self.received
                .extend(message.address.map(|it| (it.into(), bytes.into())));
        }
        Ok(())
    }
}

/// Whether a datagram was lost on its way out, as it may be anywhere.
fn is_loss(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::NetworkDown
            | ErrorKind::ConnectionRefused
            | ErrorKind::WouldBlock
            | ErrorKind::Interrupted
    )
}

impl Wire for UdpWire {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        match self.socket.send_to(bytes, to) {
            Ok(_) => Ok(()),
            Err(error) if is_loss(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        if self.received.is_empty()
            && let Err(error) = self.receive_batch(timeout)
            && !is_loss(&error)
        {
            return Err(error);
        }
        Ok(self.received.pop_front())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream's window of 88 frames, and half of them sent again.
    const BURST_DATAGRAMS: u8 = 132;

    #[test]
    fn a_busy_receiver_loses_nothing_of_a_burst() {
        let loopback = |port| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        let [mut sender, mut receiver] = [0; 2].map(|it| UdpWire::bound(loopback(it)).unwrap());
        let [from, to] =
            [&sender, &receiver].map(|it| loopback(it.socket.local_addr().unwrap().port()));
        let mut burst = vec![Vec::new()];
        burst.extend((0..BURST_DATAGRAMS).map(|it| vec![it; 1_472]));
        for bytes in &burst {
            sender.send(to, bytes).unwrap();
        }
        for bytes in burst {
            assert_eq!(
                receiver.receive(Duration::from_secs(10)).unwrap(),
                Some((from, bytes))
            );
        }
        assert_eq!(receiver.receive(Duration::ZERO).unwrap(), None);
    }
}
