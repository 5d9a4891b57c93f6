//! What a frame and a block cost EL2.
//!
//! The bare-metal guest `io` does so many of one thing when it is told to over its console; the board is asked before
//! and after what EL2 has used. Asking and telling is counted as well, so a turn in which the guest does nothing is
//! taken off.

mod peer;
pub mod usb;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use system::{Board, Guest, Machine, Package, paths, pi};

use crate::measure::{Value, number};
use peer::Peer;

/// No line takes longer than this to come; a quiet machine needs a tenth of it.
const LIMIT: Duration = Duration::from_secs(240);
/// A board's whole life.
const LIFE: Duration = Duration::from_secs(900);
/// Frames and blocks of each count.
const FRAMES: u32 = 4_096;
const BLOCKS: u32 = 2_048;
/// The board's disk and the guest's volume on it, MiB.
const DISK_MIB: u64 = crate::disk::DISK_BYTES >> 20;
/// The same as an SD card: the smallest that QEMU takes for one of more than 2 GB.
const CARD_MIB: u64 = 4096;
const VOLUME_MIB: u64 = 64;

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should; the message has its console.
pub fn all() -> Vec<Value> {
    let mut values = frames();
    let disk = Disk::new("bench-disk", DISK_MIB);
    values.push((
        "block_instructions",
        Counter::with_volume("bench-disk", 1, &disk.virtio(), Bus::Mmio).count_blocks(),
    ));
    values.extend(genet());
    let card = Disk::new("bench-card", CARD_MIB);
    let more = [
        pi::arguments("bench-card", pi::Device::CardHost, 3),
        card.sd(),
    ]
    .concat();
    values.push((
        "sd_block_instructions",
        Counter::with_volume("bench-card", 2, &more, Bus::Mmio).count_blocks(),
    ));
    values
}

/// Counts the frames of a board with a virtio NIC.
///
/// # Panics
/// As [`all`].
pub fn frames() -> Vec<Value> {
    let Wire {
        exit,
        sent,
        received,
    } = wire(Bus::Mmio);
    vec![
        ("virtio_exit_instructions", exit),
        ("frame_tx_instructions", sent),
        ("frame_rx_instructions", received),
        ("frame_local_instructions", local()),
    ]
}

/// Where the guest has its devices.
#[derive(Clone, Copy)]
pub enum Bus {
    Mmio,
    Pci,
}

impl Bus {
    fn configure(self, guest: Guest) -> Guest {
        match self {
            Self::Mmio => guest,
            Self::Pci => guest.key("virtio = \"pci\""),
        }
    }
}

/// A guest of that name.
fn guest(name: &str, words: &str) -> Guest {
    Guest::bare_metal("io", 1)
        .named(name)
        .with(&format!("frames={FRAMES} blocks={BLOCKS} {words}"))
}

/// A board and the orders that its guests take.
struct Counter {
    board: Board,
    guests: Vec<String>,
}

impl Counter {
    /// Boots a board, and waits until its guests are ready and it has said `word`.
    fn boot(name: &str, cores: u8, guests: Vec<Guest>, more: &[String], word: &str) -> Self {
        let names: Vec<_> = guests.iter().map(|guest| guest.name.clone()).collect();
        let package = Package::of(guests).pack(name);
        let machine = Machine::virt(cores).counted();
        let mut board = Board::boot_with(name, machine, Some(&package), more).allow(LIFE);
        let ready: Vec<_> = names
            .iter()
            .map(|name| format!("[{name}] IO ready"))
            .collect();
        let ready: Vec<_> = ready.iter().map(String::as_str).chain([word]).collect();
        board.expect_all(&ready, LIMIT);
        Self {
            board,
            guests: names,
        }
    }

    /// Boots a guest with a volume of the board's disk, which is among the arguments `more`.
    fn with_volume(name: &str, cores: u8, more: &[String], bus: Bus) -> Self {
        Self::boot(
            name,
            cores,
            vec![bus.configure(guest("io", "").volume("data"))],
            more,
            "",
        )
    }

    /// Counts reads and writes of that volume, and returns the dearer of the two.
    fn count_blocks(mut self) -> f64 {
        let written = self.count(&[(0, 'w')]);
        let read = self.count(&[(0, 'r')]);
        self.board.power_off();
        written.max(read)
    }

    /// Tells a guest what to do; what comes of it says [`done`](Self::done).
    fn order(&mut self, guest: usize, order: char) {
        let (escape, place, key) = (0x1d, b'1' + guest as u8, order as u8);
        // Its console for the order, and all consoles for the answers.
        self.board.send(&[escape, place, key, escape, b'a']);
    }

    /// Waits for the guest to say that it is done, with how many.
    fn done(&mut self, guest: usize, order: char) -> f64 {
        let words = format!("[{}] IO done {order} ", self.guests[guest]);
        number(&self.board.expect(&words, LIMIT), &words)
    }

    /// EL2's instructions so far, of all cores. A core that is asked says what it had when it was asked before: so all
    /// are asked twice.
    fn instructions(&mut self) -> u64 {
        self.board.status();
        let status = self.board.status();
        status.counts.iter().map(|core| core.instructions).sum()
    }

    /// What the orders cost EL2, in instructions for each of what the last of them counts.
    fn count(&mut self, orders: &[(usize, char)]) -> f64 {
        let cost = |counter: &mut Self, orders: &[(usize, char)]| {
            let before = counter.instructions();
            for &(guest, order) in orders {
                counter.order(guest, order);
            }
            let done = orders
                .iter()
                .map(|&(guest, order)| counter.done(guest, order));
            let count = done.last().expect("an order");
            (counter.instructions() - before, count)
        };
        let nothing: Vec<_> = orders.iter().map(|&(guest, _)| (guest, 'n')).collect();
        let (asking, _) = cost(self, &nothing);
        let (all, count) = cost(self, orders);
        let each = (all as f64 - asking as f64) / count;
        eprintln!("{orders:?}: {each:.1} for each of {count}; asking alone: {asking}");
        each
    }
}

/// The instructions for a notification without work, a frame to the cable, and one from it.
pub struct Wire {
    pub exit: f64,
    pub sent: f64,
    pub received: f64,
}

/// The guest and the cable.
pub fn wire(bus: Bus) -> Wire {
    let peer = Peer::new("bench-wire");
    let guest = guest("io", &format!("peer={}", peer::MAC_DIGITS)).nic();
    let mut counter = Counter::boot(
        "bench-wire",
        1,
        vec![bus.configure(guest)],
        &peer.arguments(),
        "",
    );
    counter.order(0, 'x');
    counter.done(0, 'x');
    let exit = number(counter.board.text(), "BENCH virtio_exit_instructions ");
    let sent = counter.count(&[(0, 't')]);
    let received = counter.count(&[(0, 'c')]);
    counter.board.power_off();
    Wire {
        exit,
        sent,
        received,
    }
}

/// The guest and the cable, with a Raspberry Pi's card between them. Its other core is the card and the peer.
fn genet() -> Vec<Value> {
    let name = "bench-genet";
    let guest = guest("io", &format!("peer={}", peer::MAC_DIGITS)).nic();
    let mut counter = Counter::boot(
        name,
        2,
        vec![guest],
        &pi::arguments(name, pi::Device::Genet, 3),
        // What is sent before that is lost, and the peer would never answer.
        "the network card has a link",
    );
    let sent = counter.count(&[(0, 't')]);
    let received = counter.count(&[(0, 'c')]);
    counter.board.power_off();
    vec![
        ("genet_tx_instructions", sent),
        ("genet_rx_instructions", received),
    ]
}

/// Two guests, on one core: with two, a core that spins for a lock under icount uses up its turn with that, and is
/// counted.
fn local() -> f64 {
    let from = guest("from", "").nic_with_mac("02:00:00:00:00:01");
    let to = guest("to", "peer=020000000001").nic();
    let mut counter = Counter::boot("bench-local", 1, vec![from, to], &[], "");
    let each = counter.count(&[(0, 's'), (1, 'c')]);
    counter.board.power_off();
    each
}

/// Counts blocks on a disk that answers at once. Otherwise the host decides how many completions share an interrupt,
/// which can double the count from one run to the next.
pub fn blocks_on_instant_disk(bus: Bus) -> f64 {
    let name = "bench-instant-disk";
    let (disk, qemu) = (
        Disk::new(name, DISK_MIB),
        crate::counter::Counter::new(name),
    );
    let mut more = disk.virtio();
    more.extend(["-set", "drive.disk.cache=unsafe"].map(String::from));
    more.extend(qemu.socket_arguments());
    let counter = Counter::with_volume(name, 1, &more, bus);
    qemu.make_disk_instant();
    counter.count_blocks()
}

/// A board's disk with a volume, until it is dropped.
struct Disk {
    path: PathBuf,
}

impl Disk {
    /// The volume is filled, since a pool does not read what was never written.
    fn new(name: &str, mib: u64) -> Self {
        let path = paths::results().join(name).with_extension("img");
        let file = File::create(&path).expect("a disk");
        file.set_len(mib << 20).expect("a disk");
        let (disk, data) = (Self { path }, crate::disk::filling(VOLUME_MIB));
        disk.volume(&["init"]);
        disk.volume(&[
            "create",
            "data",
            &format!("--from={}", data.path().display()),
        ]);
        disk
    }

    fn volume(&self, words: &[&str]) {
        let output = Command::new(paths::tool())
            .arg("volume")
            .args(&words[..1])
            .arg(&self.path)
            .args(&words[1..])
            .output()
            .expect("hearth volume started");
        assert!(
            output.status.success(),
            "hearth volume {words:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    fn behind(&self, devices: &[&str]) -> Vec<String> {
        let drive = format!("if=none,id=disk,format=raw,file={}", self.path.display());
        let words = ["-drive", &drive].into_iter();
        words
            .chain(devices.iter().copied())
            .map(String::from)
            .collect()
    }

    fn virtio(&self) -> Vec<String> {
        self.behind(&[
            "-global",
            "virtio-mmio.force-legacy=false",
            "-device",
            "virtio-blk-device,drive=disk",
        ])
    }

    fn sd(&self) -> Vec<String> {
        self.behind(&[
            "-device",
            "sdhci-pci,sd-spec-version=3",
            "-device",
            "sd-card,drive=disk",
        ])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
