//! The client is smoltcp's.

use std::collections::BTreeSet;
use std::fs;

use smoltcp::iface::{Config, Interface, SocketSet};
use smoltcp::socket::dhcpv4;
use smoltcp::time::Instant;

use super::*;
use crate::forward::Nic;
use crate::subnet;

struct Rig {
    folder: tempfile::TempDir,
    server: DhcpServer,
    now: Time,
    /// An address at which another machine answers ARP.
    occupied: Option<Ipv4Addr>,
    /// The router of the last lease.
    router: Option<Ipv4Addr>,
    /// All that clients have sent.
    sent: Vec<Vec<u8>>,
}

fn server(folder: &tempfile::TempDir, subnet: Ipv4Net, has_gateway: bool) -> DhcpServer {
    let leases = Leases::load(
        subnet,
        folder.path().join("leases"),
        vec![folder.path().join("cluster.toml")],
    );
    DhcpServer::new(subnet, has_gateway, leases)
}

impl Rig {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            server: server(&folder, subnet::of_board(None), false),
            folder,
            now: Time(0),
            occupied: None,
            router: None,
            sent: Vec::new(),
        }
    }

    /// Boots a client, and runs it until it has replied to a probe for its address.
    fn boot(&mut self, client: u8) -> Ipv4Addr {
        let mut nic = Nic::default();
        let config = Config::new(EthernetAddress([2, 0, 0, 0, 0, client]).into());
        let mut interface = Interface::new(config, &mut nic, Instant::ZERO);
        let mut sockets = SocketSet::new(Vec::new());
        let handle = sockets.add(dhcpv4::Socket::new());
        for step in 0..50 {
            self.now.0 += 100_000_000;
            interface.poll(Instant::from_millis(step * 100), &mut nic, &mut sockets);
            if let Some(dhcpv4::Event::Configured(lease)) =
                sockets.get_mut::<dhcpv4::Socket<'_>>(handle).poll()
            {
                assert_eq!(
                    (lease.address.prefix_len(), lease.dns_servers.first()),
                    (24, lease.router.as_ref())
                );
                interface.update_ip_addrs(|all| all.push(lease.address.into()).unwrap());
                self.router = lease.router;
            }
            while let Some(frame) = nic.pop() {
                self.server.receive(self.now, &frame).unwrap();
                if let Some(arp) = Arp::parse(&frame) {
                    assert_eq!(self.server.next_due(), None);
                    return arp.sender;
                }
                self.sent.push(frame);
            }
            for frame in self.server.poll(self.now) {
                if let Some(probe) =
                    Arp::parse(&frame).filter(|it| Some(it.target) == self.occupied)
                {
                    self.server
                        .receive(self.now, &probe.reply([6; 6]).unwrap())
                        .unwrap();
                }
                nic.push(&frame);
            }
        }
        panic!("client {client} got no address");
    }
}

#[test]
fn leases_are_distinct_and_outlive_the_lab() {
    let mut rig = Rig::new();
    let first: Vec<_> = (0..112).map(|it| rig.boot(it)).collect();
    assert_eq!(
        BTreeSet::from_iter(first.clone()),
        (128..=239).map(|it| Ipv4Addr::new(10, 7, 0, it)).collect()
    );
    assert_eq!(rig.router, None);
    rig.server = server(&rig.folder, subnet::of_board(None), true);
    for client in (0..112).rev() {
        assert_eq!(rig.boot(client), first[usize::from(client)]);
    }
    assert_eq!(rig.router, Some(Ipv4Addr::new(10, 7, 0, 254)));
    // The pool is full, so the oldest lease that nobody answers for is reused.
    rig.occupied = Some(first[111]);
    assert_eq!(rig.boot(200), first[110]);
}

#[test]
fn configured_and_occupied_addresses_are_avoided() {
    let mut rig = Rig::new();
    rig.occupied = Some(Rig::new().boot(1));
    assert_ne!(Some(rig.boot(1)), rig.occupied);
    let text = "group = [{ addresses = '10.7.0.100-10.7.0.237/24' }]\nguest = [{ command_line = 'ip=10.7.0.239::x' }]\n\
                lab.forward = [{ to = '10.7.0.238:80' }]";
    fs::write(rig.folder.path().join("cluster.toml"), text).unwrap();
    assert_eq!(rig.boot(1), Ipv4Addr::new(10, 7, 0, 238));
}

#[test]
fn another_server_is_noticed() {
    let mut rig = Rig::new();
    rig.boot(1);
    let subnet = subnet::of_board(None);
    let mut other = server(
        &rig.folder,
        subnet::with_router(subnet, Some(Ipv4Addr::new(10, 7, 0, 9))),
        false,
    );
    assert_eq!(
        other.receive(rig.now, &rig.sent[1]),
        Err(OtherServer(subnet.address))
    );
}

#[test]
fn malformed_requests_leave_it_serving() {
    let mut rig = Rig::new();
    rig.boot(1);
    for mut frame in rig.sent.clone() {
        // Without a UDP checksum the damage reaches the parser.
        frame[40..42].fill(0);
        for at in 0..frame.len() {
            rig.now.0 += NANOSECONDS_PER_SECOND;
            let mut damaged = frame.clone();
            damaged[at] ^= 0xf3;
            let _ = rig.server.receive(rig.now, &damaged);
            let _ = rig.server.receive(rig.now, &frame[..at]);
        }
    }
    while let Some(due) = rig.server.next_due() {
        rig.now = due;
        rig.server.poll(due);
    }
    assert_ne!(rig.boot(2), rig.boot(1));
}

#[test]
fn a_flood_of_requests_is_cut_short() {
    let mut rig = Rig::new();
    rig.boot(1);
    for seconds in 1..=2 {
        rig.now.0 += NANOSECONDS_PER_SECOND;
        for _ in 0..3 * MAX_MESSAGES_PER_SECOND {
            rig.server.receive(rig.now, &rig.sent[1]).unwrap();
        }
        assert_eq!(
            rig.server
                .outgoing
                .iter()
                .filter_map(|it| Message::parse(it))
                .count() as u32,
            seconds * MAX_MESSAGES_PER_SECOND
        );
    }
}
