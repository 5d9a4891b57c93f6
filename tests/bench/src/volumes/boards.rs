//! Three boards with pools, whose instructions and disk requests are counted, and a Debian shell with fio.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, paths};

use crate::counter::Counter;
use crate::disk;
use crate::measure::number;
use crate::services::reading::Reading;

/// Anything ends within this much of the lab's time. Boards that count are slow.
pub const LIMIT: Duration = Duration::from_secs(900);
/// 32 GB for the boards that hold the volume, and 4 TB for the third. The files are sparse.
const DISK_SIZES: [&str; 3] = ["30516M", "30516M", "3814696M"];
/// The part of the volume that is written, in MiB.
pub const WRITTEN_MIB: u32 = 256;
/// The random writes of one measurement: four to a chunk, as when a whole checkpoint falls on 1 GiB.
pub const RANDOM_WRITES: u32 = 16_384;
const RETIRED: &str = "core 0 has retired ";

pub struct Boards {
    pub shell: Console,
    pub cluster: Cluster,
    pub counters: [Counter; 3],
}

impl Boards {
    /// Starts the guest on the first board. Its `/dev/vdb` is the thin volume `data`, of 32 GiB.
    pub fn start(name: &str, copies: u8) -> Self {
        let guest = Guest::debian_on("fio.ext4", GUEST, "shell")
            .quick()
            .with_volumes_on(BOARDS[0]);
        let guest = guest.volume_on("data", copies).key_of_device("thin = true");
        // A busy board that counts instructions is slower than one that waits, whose time is this machine's.
        let cluster = Cluster::new(name, &Package::of([guest]).on(&BOARDS).patient(5_000));
        let counters = BOARDS.map(Counter::new);
        let mut lab = format!(
            "[lab]\nsmp = 1\nmemory = 1536\ncluster = \"cluster.toml\"\nimage = {:?}\n",
            paths::image()
        );
        for ((board, counter), size) in BOARDS.iter().zip(&counters).zip(DISK_SIZES) {
            let disk = cluster.disk(board).image();
            // An earlier run may have left one.
            let _ = fs::remove_file(&disk);
            cluster.good(&["volume", "init", &disk, "--format=pool", "--size", size]);
            lab += &format!(
                "[[board]]\nname = {board:?}\ndisk = {disk:?}\nqemu = {:?}\n",
                counter.arguments()
            );
        }
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's configuration");
        cluster.good(&["lab", "up", "lab.toml", "--folder=lab"]);
        cluster.good(&[
            "drill",
            "until",
            GUEST,
            "--led",
            "--members=3",
            "--timeout=120s",
        ]);
        cluster.good(&["volume", "create", "data", "--thin", "--size=32G"]);
        cluster.settles(GUEST);
        let shell = Console::of_shell(&cluster, GUEST).waiting_up_to(LIMIT);
        Self {
            shell,
            cluster,
            counters,
        }
    }

    /// Runs fio to its end.
    pub fn fio(&mut self, options: &str) {
        self.shell.run(&self.cluster, &fio_command(options));
    }

    /// Starts fio, and waits until it writes. Its report goes to `/tmp/fio`.
    pub fn start_fio(&mut self, options: &str) {
        let before = self.written_bytes();
        self.shell.types(&(fio_command(options) + " &"));
        assert!(
            self.cluster.until(LIMIT, || self.written_bytes() > before),
            "fio writes"
        );
    }

    /// What the guest has written since it booted on the first board.
    pub fn written_bytes(&self) -> f64 {
        self.metric(r#"hearth_guest_disk_written_bytes_total{board="alpha",guest="db"}"#)
    }

    pub fn metric(&self, name: &str) -> f64 {
        let mut value = None;
        self.cluster.until(LIMIT, || {
            let metrics = self.cluster.good(&["metrics"]);
            value = metrics
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
            value.is_some()
        });
        value.expect(name)
    }

    /// What a board prints for `Ctrl-] s`.
    pub fn status(&self, board: &str) -> String {
        let known = self.cluster.log(board).trim_end().len();
        self.cluster.good(&["lab", "type", board, "\\x1ds"]);
        let mut status = String::new();
        let is_complete = self.cluster.until(LIMIT, || {
            status = self.cluster.log(board).split_off(known);
            status
                .split_once(RETIRED)
                .is_some_and(|(_, rest)| rest.contains(" us"))
        });
        assert!(is_complete, "{board} prints its status");
        status
    }

    /// Has the pools apply their logs, so that no work is put off beyond a measurement.
    pub fn checkpoint(&self) {
        disk::start_checkpoint(&self.cluster);
        disk::at_rest(&self.cluster, || {
            self.counters.each_ref().map(Counter::disk)
        });
    }

    /// EL2's instructions for a random write and its share of a checkpoint, on the first `N` boards. The cluster's
    /// agent is left out: it runs by the clock, so its share would measure the speed of the host.
    pub fn random_write_instructions<const N: usize>(&mut self) -> [f64; N] {
        let statuses = |boards: &Self| -> [String; N] {
            boards.checkpoint();
            std::array::from_fn(|at| boards.status(BOARDS[at]))
        };
        // A run of one write is subtracted: it has fio's start, and the questions to the boards.
        let start = statuses(self);
        let [short, long] = [1, 1 + RANDOM_WRITES].map(|writes| {
            self.write_randomly(writes);
            statuses(self)
        });
        std::array::from_fn(|at| {
            let each = |count: fn(&str) -> f64| {
                let [start, short, long] = [&start, &short, &long].map(|it| count(&it[at]));
                ((long - short) - (short - start)) / f64::from(RANDOM_WRITES)
            };
            eprintln!(
                "{}: {:.0} instructions a write with the cluster's agent",
                BOARDS[at],
                each(|it| number(it, RETIRED))
            );
            each(|it| Reading::of_el2(it).instructions)
        })
    }

    /// Writes that many different blocks of 4 KiB.
    pub fn write_randomly(&mut self, blocks: u32) {
        self.fio(&format!(
            "--rw=randwrite --bs=4k --size={WRITTEN_MIB}m --io_size={}k",
            4 * blocks
        ));
    }
}

impl Drop for Boards {
    fn drop(&mut self) {
        for board in BOARDS {
            // The disks hold gigabytes. One that stays is removed by the next run.
            let _ = fs::remove_file(self.cluster.disk(board).image());
        }
    }
}

fn fio_command(options: &str) -> String {
    format!(
        "fio --name=bench --filename=/dev/vdb --ioengine=libaio --direct=1 --iodepth=8 --randrepeat=0 --minimal {options} >/tmp/fio"
    )
}
