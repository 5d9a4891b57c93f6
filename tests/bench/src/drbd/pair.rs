//! Two boards in a lab that keep a disk in step, and a Debian on the first that writes to it on order.

use std::fs;
use std::time::Duration;

use hearth_client::replicas::SyncState;
use hearth_client::why::GuestExplanation;
use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

use crate::card;
use crate::counter::Counter;
use crate::disk::{self, DISK_BYTES, DiskFile, VOLUME};
use crate::orders::{self, LIMIT};

/// For so long the boards are watched while they have nothing to do.
const REST: Duration = Duration::from_secs(3);
/// The board that writes, and the one that has the other copy.
pub const PAIR: [&str; 2] = [BOARDS[0], BOARDS[1]];
const GUEST: &str = "db";
/// Debian's memory, a board's disk and Hearth's volume on it, MiB.
const MEMORY_MIB: u32 = 256;
const DISK_MIB: u64 = 160;
const VOLUME_MIB: u64 = 136;
/// What `/proc/drbd` says on the board that writes while both disks are in step, by protocol C.
const DRBD_IN_SYNC: &str = "cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C ";

/// What keeps the disks in step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeper {
    /// Debian is a guest, with a volume on two boards. A third board only votes.
    Hearth,
    /// Debian runs on both boards itself.
    Drbd,
}

/// How the boards send the disk's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    Clear,
    /// By ChaCha20-Poly1305: Hearth's own, and WireGuard's for DRBD.
    Encrypted,
}

/// What the boards are set up to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meter {
    /// Their instructions, on disks as fast as the host's.
    Instructions,
    /// The time of their model SD cards.
    Card,
}

impl Meter {
    fn kernel_words(self) -> &'static str {
        match self {
            Self::Instructions => "",
            Self::Card => card::KERNEL_WORDS,
        }
    }
}

/// What something has taken.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// Instructions of the board that writes, and of the other one.
    pub instructions: [f64; 2],
    /// Of the lab's time.
    pub seconds: f64,
}

/// Boards that are up; they end when this is dropped.
pub struct Pair {
    keeper: Keeper,
    wire: Wire,
    meter: Meter,
    pub cluster: Cluster,
    counters: [Counter; 2],
    _disks: [DiskFile; 2],
}

impl Pair {
    /// Starts them with this image of `.guests` as Debian's root, and waits until both disks are in step.
    ///
    /// # Panics
    /// If they do not come up.
    pub fn start(keeper: Keeper, wire: Wire, meter: Meter, root: &str) -> Self {
        let guest = Guest::debian_on(root, GUEST, "orders").memory(MEMORY_MIB);
        let guest = guest.with(meter.kernel_words()).volume_on_two(VOLUME);
        // A busy board that counts instructions is slower than one that waits, whose time is this machine's.
        let package = Package::of([guest]).on(&BOARDS).patient(5_000);
        let package = match wire {
            Wire::Clear => package,
            Wire::Encrypted => package.encrypted(),
        };
        let name = format!(
            "bench-{keeper:?}-{wire:?}-{meter:?}-{}",
            root.trim_end_matches(".ext4")
        );
        let cluster = Cluster::new(&name.to_lowercase(), &package);
        let disk = |board| match (keeper, meter) {
            (Keeper::Hearth, Meter::Instructions) => {
                DiskFile::with_empty_volume(&cluster, board, VOLUME_MIB)
            }
            (Keeper::Hearth, Meter::Card) => {
                DiskFile::with_filled_volume(&cluster, board, VOLUME_MIB)
            }
            (Keeper::Drbd, Meter::Instructions) => DiskFile::blank(&cluster, board, DISK_MIB << 20),
            (Keeper::Drbd, Meter::Card) => DiskFile::blank(&cluster, board, DISK_BYTES),
        };
        let pair = Self {
            keeper,
            wire,
            meter,
            _disks: PAIR.map(disk),
            cluster,
            counters: PAIR.map(Counter::new),
        };
        let lab = pair.cluster.folder().join("lab.toml");
        fs::write(lab, pair.configuration(root)).expect("the lab's description");
        pair.cluster
            .good(&["lab", "up", "lab.toml", "--folder=lab"]);
        pair.cluster.wait_for_line(PAIR[0], "takes orders");
        let in_sync = pair.cluster.until(LIMIT, || pair.in_sync().is_some());
        assert!(in_sync, "{keeper:?} has both disks in step");
        pair
    }

    /// The lab's file. Boards, cards and disks are the same for both keepers.
    fn configuration(&self, root: &str) -> String {
        let mut text = String::from("[lab]\nsmp = 1\nmemory = 1024\n");
        if self.meter == Meter::Card {
            text += card::LAB;
        }
        if self.keeper == Keeper::Hearth {
            let image = paths::image();
            text += &format!("cluster = \"cluster.toml\"\nimage = {image:?}\n");
        }
        for (at, (board, counter)) in PAIR.iter().zip(&self.counters).enumerate() {
            text += &format!("[[board]]\nname = {board:?}\ndisk = \"{board}.img\"\n");
            let mut qemu = match self.meter {
                Meter::Instructions => counter.arguments(),
                Meter::Card => Vec::new(),
            };
            if self.keeper == Keeper::Drbd {
                text += &without_hearth(at, self.wire, self.meter.kernel_words());
                qemu.extend(orders::first_disk(&paths::material(root)));
            }
            text += &format!("qemu = {qemu:?}\n");
        }
        if self.keeper == Keeper::Hearth {
            text += &format!("[[board]]\nname = {:?}\n", BOARDS[2]);
        }
        text
    }

    /// If the first board writes and the second has all of that: a number that changes whenever this has not been so.
    pub fn in_sync(&self) -> Option<u64> {
        match self.keeper {
            Keeper::Hearth => {
                let why: GuestExplanation = self.cluster.query(&["why", GUEST]);
                let set = why.replicas?;
                let is_current = |board: &&str| {
                    set.boards
                        .iter()
                        .any(|it| it.board == *board && it.standing == SyncState::Current)
                };
                (PAIR.iter().all(is_current) && why.board? == PAIR[0]).then(|| {
                    self.cluster
                        .log(PAIR[0])
                        .matches(" is in sync again")
                        .count() as u64
                })
            }
            Keeper::Drbd => {
                let said = self.order("drbd");
                let lost = self.cluster.numbers(PAIR[0], "connections lost: ").pop();
                lost.filter(|_| said.contains(DRBD_IN_SYNC))
            }
        }
    }

    /// Has Debian do one of the things of `scripts/lib/root-init`; gives what the board has said meanwhile.
    ///
    /// # Panics
    /// If that does not end.
    pub fn order(&self, what: &str) -> String {
        orders::give(&self.cluster, what)
    }

    /// What an order for so many operations takes, with its program's start and end.
    ///
    /// # Panics
    /// If not all of them are done.
    pub fn cost(&self, what: &str, operations: u32) -> Cost {
        let (cost, said) = self.watch(|| {
            let said = self.order(what);
            if self.keeper == Keeper::Hearth {
                // A checkpoint of the pools belongs to the cost of the writes.
                disk::start_checkpoint(&self.cluster);
                disk::at_rest(&self.cluster, || {
                    self.counters.each_ref().map(Counter::disk)
                });
            }
            said
        });
        orders::assert_done(what, operations, &said);
        cost
    }

    /// What the boards retire in a second in which they have nothing to do.
    pub fn idle(&self) -> [f64; 2] {
        let (cost, ()) = self.watch(|| self.cluster.sleep(REST));
        cost.instructions.map(|retired| retired / cost.seconds)
    }

    fn watch<T>(&self, work: impl FnOnce() -> T) -> (Cost, T) {
        let time = self.cluster.time();
        let look = || (self.counters.each_ref().map(Counter::read), time.now());
        let (before, begin) = look();
        let outcome = work();
        let (after, end) = look();
        let cost = Cost {
            instructions: [0, 1].map(|board| after[board] - before[board]),
            seconds: (end - begin).as_secs_f64(),
        };
        (cost, outcome)
    }
}

/// The lines of the lab's file by which this one of the two boards boots Debian with DRBD.
fn without_hearth(at: usize, wire: Wire, more_words: &str) -> String {
    let words = [
        "hearth.own=10.7.0.1 hearth.peer=10.7.0.2 hearth.role=primary",
        "hearth.own=10.7.0.2 hearth.peer=10.7.0.1",
    ][at];
    let tunnel = match wire {
        Wire::Clear => "",
        Wire::Encrypted => "hearth.wireguard",
    };
    let words = format!("mem={MEMORY_MIB}M hearth.run=orders {words} {tunnel} {more_words}");
    orders::plain_board("initramfs-drbd.cpio.gz", &words)
}
