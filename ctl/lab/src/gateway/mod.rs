//! Lets guests reach what this machine reaches, through the user network of a QEMU without a machine.
//!
//! That QEMU is not on the lab's switch. It gets only the IP packets that pass the [`filter`], and ARP is answered here
//! on both sides. The gateway shares the forwarder's MAC address, since both are usually the same host.

mod filter;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use cluster_proto::manifest::Ipv4Net;
use hearth_common::private;
use smoltcp::wire::EthernetProtocol;

use crate::forward::MAC;
use crate::packet::{self, Arp, BROADCAST};
use crate::spawn::spawn;

/// Guests whose MAC addresses are remembered.
const MAX_GUESTS: usize = 1024;
/// Frames that are read from QEMU before the boards have their turn.
const BATCH_FRAMES: usize = 128;
const MAX_FRAME_BYTES: usize = 1514;

pub struct Gateway {
    subnet: Ipv4Net,
    process: Child,
    socket: UnixDatagram,
    guests: HashMap<Ipv4Addr, [u8; 6]>,
    /// Frames for the switch.
    outgoing: Vec<Vec<u8>>,
}

impl Gateway {
    /// Starts `qemu`, whose errors go to `log`.
    pub fn start(qemu: &Path, subnet: Ipv4Net, log: &Path) -> io::Result<Self> {
        let (socket, theirs) = UnixDatagram::pair()?;
        socket.set_nonblocking(true)?;
        let (own, network) = (subnet.address, subnet.network());
        // QEMU insists on two more addresses in the subnet. No packet to them passes the filter.
        let [host, dhcp] = [3, 1].map(|bits| Ipv4Addr::from(own.to_bits() ^ bits));
        let mut command = Command::new(qemu);
        command.args(["-M", "none", "-nodefaults", "-display", "none"]);
        for netdev in [
            format!(
                "user,id=host,ipv4=on,ipv6=off,net={network},dns={own},host={host},dhcpstart={dhcp}"
            ),
            format!(
                "dgram,id=lab,local.type=fd,local.str={}",
                theirs.as_raw_fd()
            ),
            "hubport,id=to-host,hubid=0,netdev=host".into(),
            "hubport,id=to-lab,hubid=0,netdev=lab".into(),
        ] {
            command.args(["-netdev", &netdev]);
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(private::create(log)?);
        let process = spawn(command, vec![theirs.into()])?;
        Ok(Self {
            subnet,
            process,
            socket,
            guests: HashMap::new(),
            outgoing: Vec::new(),
        })
    }

    /// Looks at a frame on the lab's link, and returns true if it has left the lab.
    pub fn receive(&mut self, frame: &[u8]) -> bool {
        let request = Arp::parse(frame).filter(|it| it.target == self.subnet.address);
        self.outgoing.extend(request.and_then(|it| it.reply(MAC)));
        let Some(packet) = filter::outbound(self.subnet, frame) else {
            return false;
        };
        if self.guests.len() == MAX_GUESTS {
            self.guests.clear();
        }
        self.guests.insert(
            packet.src_addr(),
            std::array::from_fn(|at| frame[MAC.len() + at]),
        );
        self.send(&packet::frame(
            BROADCAST,
            MAC,
            EthernetProtocol::Ipv4,
            packet.into_inner(),
        ));
        true
    }

    /// Reads from QEMU, once the descriptor is readable.
    pub fn read(&mut self) {
        let mut buffer = [0; MAX_FRAME_BYTES];
        for _ in 0..BATCH_FRAMES {
            let Ok(length) = self.socket.recv(&mut buffer) else {
                return;
            };
            let frame = &buffer[..length];
            match Arp::parse(frame).and_then(|it| it.reply(MAC)) {
                Some(reply) => self.send(&reply),
                None => self.outgoing.extend(self.inbound(frame)),
            }
        }
    }

    /// Returns the frames for the switch.
    pub fn take(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.outgoing)
    }

    /// How QEMU has ended, if it has.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().ok().flatten()
    }

    fn inbound(&self, frame: &[u8]) -> Option<Vec<u8>> {
        let packet = packet::ipv4(frame)?;
        let guest = *self.guests.get(&packet.dst_addr())?;
        let bytes = packet.into_inner();
        Some(packet::frame(guest, MAC, EthernetProtocol::Ipv4, bytes))
    }

    fn send(&self, frame: &[u8]) {
        // Like any router, it drops what does not fit its queue.
        let _ = self.socket.send(frame);
    }
}

impl AsFd for Gateway {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
