//! The filter is tested on frames in memory. QEMU runs only in a network namespace that has nothing but loopback.

use std::net::UdpSocket;
use std::{env, fs, thread};

use nix::poll::{PollFd, PollFlags, poll};
use smoltcp::wire::Ipv4Packet;

use super::*;
use crate::station::{Datagram, Station, read_datagram};
use crate::subnet;

const GUEST_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
const TIMEOUT_MS: u16 = 60_000;

/// A guest's datagram on its way to the gateway.
fn datagram_to(to: &str) -> Vec<u8> {
    let datagram = Datagram {
        from: "10.7.0.130:4000".parse().unwrap(),
        to: to.parse().unwrap(),
        payload: b"hello",
    };
    let mut frame = Station::new(GUEST_MAC, None).frame(&datagram);
    frame[..6].copy_from_slice(&MAC);
    let mut packet = Ipv4Packet::new_unchecked(&mut frame[14..]);
    packet.set_hop_limit(64);
    packet.fill_checksum();
    frame
}

fn passes(frame: &[u8]) -> bool {
    filter::outbound(subnet::of_board(None), frame).is_some()
}

#[test]
fn only_routable_destinations_pass() {
    for to in ["192.0.2.1:80", "10.7.1.1:80", "10.7.0.254:53"] {
        assert!(passes(&datagram_to(to)), "{to}");
    }
    let special = [
        "169.254.0.0:80",
        "169.254.77.1:53",
        "169.254.255.255:80",
        "127.0.0.2:80",
        "0.0.0.0:80",
    ];
    let local = [
        "224.0.0.251:80",
        "255.255.255.255:80",
        "10.7.0.254:22",
        "10.7.0.253:53",
        "10.7.0.255:53",
    ];
    for to in special.into_iter().chain(local) {
        assert!(!passes(&datagram_to(to)), "{to}");
    }
}

#[test]
fn only_plain_packets_pass() {
    for (what, to, at, bytes) in [
        ("another MAC address", "192.0.2.1:80", 0, &BROADCAST[..]),
        ("a VLAN tag", "192.0.2.1:80", 12, &[0x81, 0]),
        ("IPv6", "192.0.2.1:80", 12, &[0x86, 0xdd]),
        ("IPv6 under IPv4's type", "192.0.2.1:80", 14, &[0x65]),
        ("options", "192.0.2.1:80", 14, &[0x46]),
        ("a tunnel", "192.0.2.1:80", 23, &[4]),
        ("a link-local source", "192.0.2.1:80", 26, &[169, 254]),
        ("a first fragment", "10.7.0.254:53", 20, &[0x20, 0]),
        ("a later fragment", "10.7.0.254:53", 20, &[0, 1]),
    ] {
        let mut frame = datagram_to(to);
        assert!((0..frame.len()).all(|length| !passes(&frame[..length])));
        frame[at..][..bytes.len()].copy_from_slice(bytes);
        assert!(!passes(&frame), "{what}");
    }
}

#[test]
fn a_guest_reaches_a_server_and_the_name_server() {
    const INSIDE: &str = "HEARTH_TEST_IN_NAMESPACE";
    let folder = tempfile::tempdir().unwrap();
    if env::var_os(INSIDE).is_none() {
        let script = r#"PATH=$PATH:/usr/sbin:/sbin; ip link set lo up; ip address add 192.0.2.1/32 dev lo
            echo nameserver 127.0.0.53 >resolv.conf; mount --bind resolv.conf /etc/resolv.conf; exec "$0" "$@""#;
        let mut command = Command::new("unshare");
        command
            .args(["--map-root-user", "--net", "--mount", "sh", "-ec", script])
            .arg(env::current_exe().unwrap());
        let output = command
            .arg("a_guest_reaches_a_server")
            .env(INSIDE, "1")
            .current_dir(&folder)
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
        return;
    }
    assert!(
        fs::read_to_string("/proc/net/route")
            .unwrap()
            .lines()
            .nth(1)
            .is_none(),
        "there is a way out"
    );
    let (subnet, log) = (subnet::of_board(None), folder.path().join("log"));
    let mut gateway = Gateway::start("qemu-system-aarch64".as_ref(), subnet, &log).unwrap();
    gateway.receive(&Arp::request(
        GUEST_MAC,
        Ipv4Addr::new(10, 7, 0, 130),
        subnet.address,
    ));
    assert_eq!(Arp::parse(&gateway.take()[0]).unwrap().sender_mac, MAC);
    for (server, to) in [
        ("192.0.2.1:7000", "192.0.2.1:7000"),
        ("127.0.0.53:53", "10.7.0.254:53"),
    ] {
        let socket = UdpSocket::bind(server).unwrap();
        thread::spawn(move || socket.send_to(server.as_bytes(), socket.recv_from(&mut [0; 8])?.1));
        assert!(gateway.receive(&datagram_to(to)));
        while gateway.outgoing.is_empty() {
            let ready = poll(
                &mut [PollFd::new(gateway.as_fd(), PollFlags::POLLIN)],
                TIMEOUT_MS,
            );
            assert_eq!(ready, Ok(1), "{:?}", fs::read_to_string(&log));
            gateway.read();
        }
        let frame = gateway.take().remove(0);
        let reply = read_datagram(&frame).unwrap();
        assert_eq!(
            (&frame[..6], &*reply.from.to_string(), reply.payload),
            (&GUEST_MAC[..], to, server.as_bytes())
        );
    }
}
