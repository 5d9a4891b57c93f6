//! `backend`: a back end for drills of services. It answers the questions of [`guest::drill`] over TCP, one a line, on
//! up to 2,048 connections at a time. It answers ARP and ping, too.
//!
//! Parameter: `ip=`, its IPv4 address in a /24. Output: `BACKEND ready BOOT`. It runs until it is stopped.
#![no_std]
#![no_main]

use core::array;

use guest::bell::Bell;
use guest::drill::{Counter, PORT};
use guest::port::Port;
use guest::virtio::net::Card;
use guest::{Machine, println, report, timer};
use smoltcp::iface::{Config, Interface, PollResult, SocketSet, SocketStorage};
use smoltcp::socket::AnySocket as _;
use smoltcp::socket::tcp::{Socket, SocketBuffer, State};
use smoltcp::time::{Duration, Instant};
use smoltcp::wire::{EthernetAddress, EthernetFrame, Ipv4Cidr, Ipv4Packet, TcpPacket};
use spin::{Mutex, MutexGuard};

/// smoltcp visits every socket of a set for each frame, so the sockets are split into sets by the client's port.
const SHARDS: usize = 64;
const SHARD_SOCKETS: usize = 32;
const SOCKETS: usize = SHARDS * SHARD_SOCKETS;
/// The longest question or answer, in bytes.
const MAX_LINE: usize = 64;
/// smoltcp's clock runs this much faster, so that it retransmits after 200 ms, as Linux does, and not after a second.
const CLOCK_FACTOR: u64 = 5;
/// Frees the sockets of clients that have vanished.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300 * CLOCK_FACTOR);
/// How often the sockets' timers are checked.
const TICK_US: u64 = 20_000;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let Some(boot) = machine.seed() else {
        return report::fail("backend", format_args!("no rng-seed in the device tree"));
    };
    let Some(address) = machine.text("ip").and_then(|text| text.parse().ok()) else {
        return report::fail("backend", format_args!("ip= must be an IPv4 address"));
    };
    let Some(card) = Card::first(machine) else {
        return report::fail("backend", format_args!("no NIC"));
    };
    let mut config = Config::new(EthernetAddress(card.mac()).into());
    config.random_seed = boot;
    let mut port = Port::new(card);
    let mut interface = Interface::new(config, &mut port, now());
    interface.update_ip_addrs(|all| all.extend([Ipv4Cidr::new(address, 24).into()]));
    port.card.announce(address.octets());
    println!("BACKEND ready {boot:016x}");
    serve(port, interface, Counter { boot, answered: 0 })
}

fn serve(mut port: Port, mut interface: Interface, mut counter: Counter) -> ! {
    let mut shards = shards();
    let mut due = [Some(Instant::ZERO); SHARDS];
    let bell = Bell::hang(&mut port.card);
    loop {
        port.card.interrupt(false);
        let now = now();
        for (sockets, due) in shards.iter_mut().zip(&mut due) {
            if due.is_some_and(|due| due <= now) {
                let all = sockets
                    .iter_mut()
                    .filter_map(|it| Socket::downcast_mut(it.1));
                all.for_each(|socket| answer(socket, &mut counter));
                while interface.poll_egress(now, &mut port, sockets) != PollResult::None {}
                *due = interface.poll_at(now, sockets);
            }
        }
        if let Some(frame) = port.peek() {
            let shard = source_port(frame).map(|port| usize::from(port) % SHARDS);
            interface.poll_ingress_single(now, &mut port, &mut shards[shard.unwrap_or(0)]);
            match shard {
                Some(shard) => due[shard] = Some(now),
                // Any socket may have been waiting for this ARP reply.
                None => due.fill(Some(now)),
            }
            continue;
        }
        port.card.kick();
        port.card.interrupt(true);
        // A frame that came while interrupts were off raises none.
        if !port.card.is_waiting() {
            bell.wait(timer::now() + timer::micros(TICK_US));
        }
    }
}

fn shards() -> [SocketSet<'static>; SHARDS] {
    static STORAGE: Mutex<[SocketStorage<'static>; SOCKETS]> =
        Mutex::new([SocketStorage::EMPTY; SOCKETS]);
    static BUFFERS: Mutex<[[[u8; MAX_LINE]; 2]; SOCKETS]> =
        Mutex::new([[[0; MAX_LINE]; 2]; SOCKETS]);
    let mut storage = MutexGuard::leak(STORAGE.lock()).chunks_mut(SHARD_SOCKETS);
    let mut buffers = MutexGuard::leak(BUFFERS.lock()).iter_mut();
    array::from_fn(|_| {
        let mut sockets = SocketSet::new(storage.next().expect("storage for each shard"));
        for pair in buffers.by_ref().take(SHARD_SOCKETS) {
            let [receive, send] = pair.each_mut().map(|it| SocketBuffer::new(&mut it[..]));
            let mut socket = Socket::new(receive, send);
            socket.set_timeout(Some(IDLE_TIMEOUT));
            sockets.add(socket);
        }
        sockets
    })
}

/// Answers a complete question, closes after the client has, and listens again.
fn answer(socket: &mut Socket<'_>, counter: &mut Counter) {
    // After a health check's reset, smoltcp listens again with its round-trip measurement still running. The next
    // connection would take those seconds for its own, and retransmit far too late. Closing clears that.
    if !socket.is_active() {
        socket.close();
        socket.listen(PORT).expect("a closed socket can listen");
    }
    if socket.can_recv() {
        // The acknowledgement of the last answer makes space for the next.
        if socket.send_queue() > 0 {
            return;
        }
        let (mut question, mut answer) = ([0; MAX_LINE], [0; MAX_LINE]);
        let length = socket.peek_slice(&mut question).unwrap_or(0);
        if let Some(end) = question[..length].iter().position(|byte| *byte == b'\n') {
            let length = socket.recv_slice(&mut question[..=end]).unwrap_or(0);
            let length = counter.answer(&question[..length], &mut answer);
            if length.is_none_or(|length| socket.send_slice(&answer[..length]).is_err()) {
                socket.close();
            }
            return;
        }
    }
    if socket.state() == State::CloseWait {
        socket.close();
    }
}

/// The source port of a TCP segment. Other IPv4 packets yield any port, which does no harm; ARP yields none.
fn source_port(frame: &[u8]) -> Option<u16> {
    let frame = EthernetFrame::new_checked(frame).ok()?;
    let packet = Ipv4Packet::new_checked(frame.payload()).ok()?;
    Some(TcpPacket::new_checked(packet.payload()).map_or(0, |segment| segment.src_port()))
}

fn now() -> Instant {
    Instant::from_micros((timer::to_micros(timer::now()) * CLOCK_FACTOR) as i64)
}
