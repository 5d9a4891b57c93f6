//! A cluster of two boards that count instructions. One runs a back end and a bystander; the other only announces.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, iter, thread};

use system::programs::hearth;
use system::slots::{self, Slots};
use system::{Board, Guest, Machine, Package, paths};

use super::FAILOVER_TIMEOUT_MS;
use super::cable::Plug;
use super::packets::{self, Kind, Segment, Target, mac_of};
use super::reading::Reading;
use crate::io_linux::median;
use crate::measure::number;

/// The services' back end.
pub const BACKEND: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 21);
/// A guest beside it that is in no service.
pub const BYSTANDER: Ipv4Addr = Ipv4Addr::new(10, 7, 0, 22);
/// The back end's port. It is not the services', so the port is translated, too.
pub const GUEST_PORT: u16 = 8080;
const SERVICE_PORT: u16 = 80;
/// Addresses are spread over the boards, so each board announces one of these.
const SERVICES: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 7, 0, 50), Ipv4Addr::new(10, 7, 0, 51)];
const BOARDS: [&str; 2] = ["alpha", "beta"];
const PAGE_BYTES: f64 = 4096.0;

/// For a boot, a service or a frame.
const TIMEOUT: Duration = Duration::from_secs(120);
/// A board's whole run.
const LIFETIME: Duration = Duration::from_secs(1800);
/// Between tries to reach a service, and how long idle boards are watched.
const PAUSE: Duration = Duration::from_millis(300);
const IDLE_POLL: Duration = Duration::from_micros(200);
/// What an idle board spends is the median of so many samples.
const CALIBRATIONS: usize = 5;

/// One of the two boards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The one with the guests.
    Guests,
    /// The one without.
    Announcer,
}

/// The way of a client's frames.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The board that gets them first.
    pub entry: Side,
    pub target: Target,
}

/// A board, and what it spends without traffic.
struct CountedBoard {
    board: Board,
    plug: Plug,
    /// Has the process id of its QEMU.
    pid_file: PathBuf,
    idle_rate: f64,
}

impl CountedBoard {
    fn read(&mut self) -> Reading {
        let known = self.board.text().len();
        self.board.status();
        Reading::of_el2(&self.board.text()[known..])
    }

    /// What the next reading would be if nothing happened. A reading's own cost grows with the digits that it prints.
    fn start(&mut self) -> Reading {
        let [first, second] = [self.read(), self.read()];
        Reading {
            instructions: second.instructions + second.minus(first).instructions,
            ..second
        }
    }

    fn rest(&mut self, time: Duration) -> Reading {
        let before = self.start();
        self.board.sleep(time);
        self.read().minus(before)
    }

    fn calibrate(&mut self) {
        self.idle_rate = median(&[(); CALIBRATIONS].map(|()| self.rest(PAUSE).rate()));
    }

    /// True if a thread of its QEMU runs or waits for a core (proc_pid_stat(5)).
    fn is_busy(&self) -> bool {
        let pid = fs::read_to_string(&self.pid_file).expect("QEMU runs");
        let threads = fs::read_dir(format!("/proc/{}/task", pid.trim())).expect("QEMU runs");
        threads.flatten().any(|it| {
            fs::read_to_string(it.path().join("stat")).is_ok_and(|stat| stat.contains(") R "))
        })
    }

    fn receive(&mut self) -> Vec<u8> {
        self.plug.receive(TIMEOUT).unwrap_or_else(|| {
            // Its counters tell why.
            self.board.status();
            self.board.fail("a client's frame or its answer was lost")
        })
    }

    /// All that the board sends in return for a frame, until it pauses.
    fn ask(&self, frame: Vec<u8>) -> Vec<Vec<u8>> {
        self.plug.send(&[frame]);
        iter::from_fn(|| self.plug.receive(PAUSE)).collect()
    }
}

/// The boards; they end when this is dropped.
pub struct Rig {
    /// By [`Side`].
    boards: [CountedBoard; 2],
    /// How many segments each guest has got, modulo 2^16.
    delivered: HashMap<Ipv4Addr, u16>,
    _slots: Slots,
}

impl Rig {
    /// Boots a cluster that has no service.
    pub fn without_services() -> Self {
        Self::boot("bench-no-services", &[])
    }

    /// Boots a cluster with a service for each board to announce.
    pub fn with_services() -> Self {
        Self::boot("bench-services", &SERVICES)
    }

    fn boot(name: &str, services: &[Ipv4Addr]) -> Self {
        let folder = paths::results().join(name);
        fs::create_dir_all(&folder).expect("a folder");
        let file = folder.join("cluster.toml").display().to_string();
        fs::write(&file, configuration(services)).expect("the configuration is written");
        let slots = slots::take(BOARDS.len());
        let boot = |board: &str, plug: Plug| {
            let package = folder.join(board).with_extension("cpio");
            hearth(&[
                "pack",
                &file,
                "--board",
                board,
                "-o",
                &package.display().to_string(),
            ]);
            let pid_file = package.with_extension("pid");
            // Not `Machine::counted`: a board that skips its idle time would run away from the other one.
            let options = [
                "-icount",
                "shift=0",
                "-pidfile",
                &pid_file.display().to_string(),
            ];
            let qemu = [plug.arguments(), options.map(String::from).into()].concat();
            let log = format!("{name}-{board}");
            CountedBoard {
                board: Board::boot_in(&slots, &log, Machine::virt(1), Some(&package), &qemu)
                    .allow(LIFETIME),
                plug,
                pid_file,
                idle_rate: 0.0,
            }
        };
        let [first, second] = Plug::pair();
        let mut boards = [boot(BOARDS[0], first), boot(BOARDS[1], second)];
        let ready = ["[backend] REFLECT ready", "[bystander] REFLECT ready"];
        boards[Side::Guests as usize]
            .board
            .expect_all(&ready, TIMEOUT);
        Self {
            boards,
            delivered: HashMap::new(),
            _slots: slots,
        }
    }

    /// Waits until this board announces a service whose back end is healthy.
    ///
    /// # Panics
    /// If that takes too long.
    pub fn await_service(&mut self, entry: Side) -> Route {
        let deadline = self.boards[entry as usize].board.time() + TIMEOUT;
        loop {
            if let Some(target) = SERVICES.iter().find_map(|&it| self.try_service(entry, it)) {
                self.delivered.clear();
                return Route { entry, target };
            }
            let board = &mut self.boards[entry as usize].board;
            board.sleep(PAUSE);
            if board.time() > deadline {
                board.fail("it announces no service that answers");
            }
        }
    }

    fn try_service(&self, entry: Side, address: Ipv4Addr) -> Option<Target> {
        let board = &self.boards[entry as usize];
        let replies = board.ask(packets::arp_request(address));
        let mac = replies
            .iter()
            .find_map(|it| packets::read_arp(it, address))?;
        let target = Target {
            mac,
            address,
            port: SERVICE_PORT,
        };
        let syn = Segment {
            connection: 0,
            kind: Kind::Syn,
            payload: 0,
        };
        let mut frame = board.ask(syn.frame(target)).pop()?;
        if entry == Side::Announcer {
            frame = self.boards[Side::Guests as usize].ask(frame).pop()?;
        }
        syn.read_answer(target, &frame).map(|_| target)
    }

    /// Measures what the boards spend without traffic, which [`count`](Self::count) takes off.
    pub fn calibrate(&mut self) {
        for board in &mut self.boards {
            board.calibrate();
            // Late answers of a slow board to `await_service`.
            while board.plug.receive(Duration::ZERO).is_some() {}
        }
    }

    /// Sends a burst, whose last segment must ask for an answer, and waits for the answers.
    ///
    /// # Panics
    /// If a segment does not reach the guest, or an answer is missing or wrong.
    pub fn exchange(&mut self, route: Route, burst: &[Segment]) {
        let [guests, announcer] = &mut self.boards;
        let mut frames: Vec<_> = burst.iter().map(|it| it.frame(route.target)).collect();
        if route.entry == Side::Announcer {
            announcer.plug.send(&frames);
            frames.fill_with(|| announcer.receive());
        }
        guests.plug.send(&frames);
        let mut delivered = 0;
        for segment in burst.iter().filter(|it| it.kind != Kind::Swallowed) {
            let answer = guests.receive();
            delivered = segment
                .read_answer(route.target, &answer)
                .unwrap_or_else(|| {
                    panic!("{segment:?} on {route:?} got a wrong answer: {answer:02x?}")
                });
        }
        let guest = if route.target.address == BYSTANDER {
            BYSTANDER
        } else {
            BACKEND
        };
        if let Some(before) = self.delivered.insert(guest, delivered) {
            let arrived = usize::from(delivered.wrapping_sub(before));
            assert!(
                arrived == burst.len(),
                "{arrived} of {} segments reached {guest}",
                burst.len()
            );
        }
    }

    /// Waits until both boards sleep. A burst that finds a board still awake would save it the wake-up.
    ///
    /// # Panics
    /// If a board stays busy.
    pub fn await_idle(&self) {
        for it in &self.boards {
            let deadline = it.board.time() + TIMEOUT;
            while it.is_busy() {
                assert!(
                    it.board.time() < deadline,
                    "a board without traffic stays busy"
                );
                thread::sleep(IDLE_POLL);
            }
        }
    }

    /// EL2's instructions for some work, by [`Side`].
    pub fn count(&mut self, work: impl FnOnce(&mut Self)) -> [f64; 2] {
        let before = self.boards.each_mut().map(CountedBoard::start);
        work(self);
        [0, 1].map(|at| {
            let board = &mut self.boards[at];
            board.read().minus(before[at]).beyond(board.idle_rate)
        })
    }

    /// Bytes in use on each board: of page frames, and of the heap, which grows by page frames.
    pub fn used_bytes(&mut self) -> [[f64; 2]; 2] {
        self.boards.each_mut().map(|it| {
            let known = it.board.text().len();
            let free = it.board.status().free_frames;
            let status = &it.board.text()[known..];
            let all = number(status, &format!("cores, {free} of "));
            [(all - free as f64) * PAGE_BYTES, number(status, "(heap ")]
        })
    }
}

fn configuration(services: &[Ipv4Addr]) -> String {
    let guest = |name, address| {
        let mac = mac_of(address).to_string().replace('-', ":");
        let guest = Guest::bare_metal("reflect", 1).named(name);
        guest
            .only_on(BOARDS[Side::Guests as usize])
            .nic_with_mac(&mac)
    };
    let package = Package::of([guest("backend", BACKEND), guest("bystander", BYSTANDER)]);
    let mut text = package
        .on(&BOARDS)
        .patient(FAILOVER_TIMEOUT_MS)
        .configuration();
    for (at, address) in services.iter().enumerate() {
        text += &format!(
            "\n[[service]]\nname = \"www-{at}\"\naddress = \"{address}\"\n\
             ports = [\"{SERVICE_PORT}:{GUEST_PORT}\"]\nto = [\"backend\"]\n"
        );
    }
    text
}
