//! `web`: a web server that tells which boot of it answers. What `hearth up` starts where there is nothing yet, so that
//! one can look at a failover.
//!
//! On port 80 [`http`] answers, for a browser with a page that renews itself, for others with one line. On UDP port
//! 7007 it answers drills ([`guest::drill`]), and it answers ping. A guest that moves takes its connections and its
//! clock with it.
//!
//! Parameters: `ip=` (10.0.2.15/24), its IPv4 address; `gateway=`, through which it answers other networks; `name=`
//! (web), what the page calls it. Output: `WEB ready BOOT`. It powers off when its power button is pressed.
#![no_std]
#![no_main]

mod clients;
mod http;

use core::str::FromStr as _;

use guest::bell::Bell;
use guest::port::Port;
use guest::virtio::net::Card;
use guest::virtio::power_key::PowerKey;
use guest::{Machine, drill, println, psci, report, timer};
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet, SocketStorage};
use smoltcp::socket::udp;
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, Ipv4Address, Ipv4Cidr};
use spin::{Mutex, MutexGuard};

use clients::{CLIENTS, Clients};
use http::Facts;

/// Its address unless told.
const ADDRESS: Ipv4Cidr = Ipv4Cidr::new(Ipv4Address::new(10, 0, 2, 15), 24);
/// Between looks at the power key and at clients that say nothing, microseconds.
const LOOK_US: u64 = 1_000_000;
/// Questions of drills that can wait, and the longest, bytes.
const QUESTIONS: usize = 32;
const QUESTION: usize = 64;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let Some(boot) = machine.seed() else {
        return report::fail("web", format_args!("no rng-seed in the device tree"));
    };
    let address = match machine.text("ip").map(address) {
        None => ADDRESS,
        Some(Some(address)) => address,
        Some(None) => return report::fail("web", format_args!("ip= is no address")),
    };
    let Some(card) = Card::first(machine) else {
        return report::fail("web", format_args!("no network card"));
    };
    let facts = Facts::new(machine.text("name").unwrap_or("web"), boot);
    let power_key = PowerKey::open(machine);
    println!("WEB ready {boot:016x}");
    serve(
        Port::new(card),
        address,
        machine.text("gateway"),
        facts,
        power_key,
    )
}

/// An address with its network, or that of a network of 256.
fn address(text: &str) -> Option<Ipv4Cidr> {
    let bare = || Some(Ipv4Cidr::new(Ipv4Address::from_str(text).ok()?, 24));
    Ipv4Cidr::from_str(text).ok().or_else(bare)
}

/// Answers until the power key is pressed.
fn serve(
    mut port: Port,
    address: Ipv4Cidr,
    gateway: Option<&str>,
    mut facts: Facts,
    power_key: Option<PowerKey>,
) -> ! {
    let mac = EthernetAddress(port.card.mac());
    let mut config = Config::new(mac.into());
    config.random_seed = facts.boot;
    let mut interface = Interface::new(config, &mut port, now());
    interface.update_ip_addrs(|all| {
        // There is room for the first one.
        let _ = all.push(address.into());
    });
    if let Some(gateway) = gateway.and_then(|text| Ipv4Address::from_str(text).ok()) {
        // And for the first route.
        let _ = interface.routes_mut().add_default_ipv4_route(gateway);
    }

    // Too much for a stack.
    static STORAGE: Mutex<[SocketStorage<'static>; CLIENTS + 1]> =
        Mutex::new([SocketStorage::EMPTY; CLIENTS + 1]);
    let storage = MutexGuard::leak(STORAGE.lock());
    let mut sockets = SocketSet::new(&mut storage[..]);
    let mut clients = Clients::new(&mut sockets);
    let mut drills = Drills::new(&mut sockets, facts.boot);

    port.card.announce(address.address().octets());
    let bell = Bell::hang(&mut port.card);
    loop {
        if power_key.as_ref().is_some_and(PowerKey::was_pressed) {
            psci::system_off();
        }
        port.card.interrupt(false);
        interface.poll(now(), &mut port, &mut sockets);
        clients.serve(&mut sockets, now(), &mut facts);
        drills.serve(&mut sockets);
        interface.poll(now(), &mut port, &mut sockets);
        port.card.kick();
        port.card.interrupt(true);
        // What came before the wish was seen does not interrupt.
        if port.card.is_waiting() {
            continue;
        }
        let due = interface.poll_delay(now(), &sockets);
        let due = due.map_or(LOOK_US, |due| due.total_micros().min(LOOK_US));
        if due > 0 {
            bell.wait(timer::now() + timer::micros(due));
        }
    }
}

/// The time since the guest's start.
fn now() -> Instant {
    // Micros of a 64-bit counter fit for ages.
    Instant::from_micros(timer::to_micros(timer::now()) as i64)
}

/// What answers drills.
struct Drills {
    handle: SocketHandle,
    counter: drill::Counter,
}

impl Drills {
    fn new(sockets: &mut SocketSet<'_>, boot: u64) -> Self {
        type Waiting = ([udp::PacketMetadata; QUESTIONS], [u8; QUESTIONS * QUESTION]);
        const NONE: Waiting = (
            [udp::PacketMetadata::EMPTY; QUESTIONS],
            [0; QUESTIONS * QUESTION],
        );
        static WAITING: Mutex<[Waiting; 2]> = Mutex::new([NONE; 2]);
        let [come, go] = MutexGuard::leak(WAITING.lock());
        let buffer = |(heads, text): &'static mut Waiting| {
            udp::PacketBuffer::new(&mut heads[..], &mut text[..])
        };
        let mut socket = udp::Socket::new(buffer(come), buffer(go));
        // A fresh socket takes any port but 0.
        let _ = socket.bind(drill::PORT);
        Self {
            handle: sockets.add(socket),
            counter: drill::Counter { boot, answered: 0 },
        }
    }

    /// Answers what has come.
    fn serve(&mut self, sockets: &mut SocketSet<'_>) {
        let socket = sockets.get_mut::<udp::Socket>(self.handle);
        let mut question = [0; QUESTION];
        let mut answer = [0; QUESTION];
        while socket.can_send() {
            let (length, from) = match socket.recv_slice(&mut question) {
                Ok((length, from)) => (length, from.endpoint),
                Err(udp::RecvError::Truncated) => continue,
                Err(udp::RecvError::Exhausted) => return,
            };
            if let Some(length) = self.counter.answer(&question[..length], &mut answer) {
                // An answer without room is a lost one, as datagrams may be.
                let _ = socket.send_slice(&answer[..length], from);
            }
        }
    }
}
