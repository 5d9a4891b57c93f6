//! `steady`: answers the questions of [`guest::drill`] over UDP, and over TCP connections that never time out. If it
//! has a disk, it writes to that ten times a second, and answers nobody while a write is in flight.
//!
//! Parameter: `ip=`, its IPv4 address in a /24. Output: `STEADY ready`. It runs until it is stopped, or a write fails.
#![no_std]
#![no_main]

use guest::bell::Bell;
use guest::drill::{Counter, PORT};
use guest::port::Port;
use guest::virtio::block::{Disk, Operation};
use guest::virtio::net::Card;
use guest::{Machine, println, timer, virtio};
use smoltcp::iface::{Config, Interface, SocketSet, SocketStorage};
use smoltcp::socket::{Socket, tcp, udp};
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, Ipv4Cidr};
use virtio_drivers::transport::DeviceType;

const CONNECTIONS: usize = 2;
/// The longest question or answer, in bytes.
const MAX_LINE: usize = 64;
/// Datagrams that can wait in each direction.
const DATAGRAMS: usize = 4;
const WRITE_INTERVAL_US: u64 = 100_000;
/// The disk raises no interrupt, so it is polled.
const DISK_POLL_US: u64 = 5_000;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let boot = machine.seed().expect("an rng-seed in the device tree");
    let address = machine
        .text("ip")
        .and_then(|text| text.parse().ok())
        .expect("ip=");
    let mut port = Port::new(Card::first(machine).expect("a NIC"));
    let disk = virtio::devices(machine, DeviceType::Block).next();
    let mut disk = disk.map(|(_, device)| Disk::open(device).expect("a disk"));
    let mut config = Config::new(EthernetAddress(port.card.mac()).into());
    config.random_seed = boot;
    let mut interface = Interface::new(config, &mut port, now());
    interface.update_ip_addrs(|all| all.extend([Ipv4Cidr::new(address, 24).into()]));

    let mut streams = [[[0; MAX_LINE]; 2]; CONNECTIONS];
    let mut datagrams = [(
        [udp::PacketMetadata::EMPTY; DATAGRAMS],
        [0; DATAGRAMS * MAX_LINE],
    ); 2];
    let mut storage = [SocketStorage::EMPTY; CONNECTIONS + 1];
    let mut sockets = SocketSet::new(&mut storage[..]);
    for pair in &mut streams {
        let [receive, send] = pair
            .each_mut()
            .map(|it| tcp::SocketBuffer::new(&mut it[..]));
        sockets.add(tcp::Socket::new(receive, send));
    }
    let [receive, send] = datagrams
        .each_mut()
        .map(|it| udp::PacketBuffer::new(&mut it.0[..], &mut it.1[..]));
    let mut socket = udp::Socket::new(receive, send);
    socket.bind(PORT).expect("a new socket");
    sockets.add(socket);

    port.card.announce(address.octets());
    println!("STEADY ready");
    let (bell, mut counter, mut next_write) =
        (Bell::hang(&mut port.card), Counter { boot, answered: 0 }, 0);
    loop {
        port.card.interrupt(false);
        if timer::now() >= next_write {
            disk.iter_mut().for_each(|it| write(it, &bell));
            next_write = timer::now() + timer::micros(WRITE_INTERVAL_US);
        }
        interface.poll(now(), &mut port, &mut sockets);
        for (_, socket) in sockets.iter_mut() {
            match socket {
                Socket::Tcp(socket) => answer_stream(socket, &mut counter),
                Socket::Udp(socket) => answer_datagrams(socket, &mut counter),
            }
        }
        interface.poll(now(), &mut port, &mut sockets);
        port.card.kick();
        port.card.interrupt(true);
        // A frame that came while interrupts were off raises none.
        if !port.card.is_waiting() {
            bell.wait(next_write);
        }
    }
}

fn write(disk: &mut Disk, bell: &Bell) {
    disk.data(0)[..8].copy_from_slice(&timer::now().to_le_bytes());
    disk.submit(0, Operation::Write, 0);
    disk.kick();
    loop {
        if let Some((_, succeeded)) = disk.complete() {
            assert!(succeeded, "a write has failed");
            return;
        }
        bell.wait(timer::now() + timer::micros(DISK_POLL_US));
    }
}

/// Clients send one short question at a time, so each arrives whole.
fn answer_stream(socket: &mut tcp::Socket<'_>, counter: &mut Counter) {
    let (mut question, mut answer) = ([0; MAX_LINE], [0; MAX_LINE]);
    if !socket.is_open() {
        socket.listen(PORT).expect("a closed socket can listen");
    } else if socket.state() == tcp::State::CloseWait {
        socket.close();
    } else if let Ok(length) = socket.recv_slice(&mut question)
        && let Some(length) = counter.answer(&question[..length], &mut answer)
        && socket.send_slice(&answer[..length]) != Ok(length)
    {
        socket.abort();
    }
}

fn answer_datagrams(socket: &mut udp::Socket<'_>, counter: &mut Counter) {
    let (mut question, mut answer) = ([0; MAX_LINE], [0; MAX_LINE]);
    while let Ok((length, from)) = socket.recv_slice(&mut question) {
        if let Some(length) = counter.answer(&question[..length], &mut answer) {
            // The client asks again if there is no space for this.
            let _ = socket.send_slice(&answer[..length], from.endpoint);
        }
    }
}

fn now() -> Instant {
    Instant::from_micros(timer::to_micros(timer::now()) as i64)
}
