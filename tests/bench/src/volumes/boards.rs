//! Three boards with pools, whose instructions and disk requests are counted, and a Debian shell with fio.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, paths};

use crate::counter::Counter;

/// Anything ends within this much of the lab's time. Boards that count are slow.
pub const LIMIT: Duration = Duration::from_secs(900);
/// 32 GB for the boards that hold the volume, and 4 TB for the third. The files are sparse.
const DISK_SIZES: [&str; 3] = ["30516M", "30516M", "3814696M"];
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

    /// The instructions that a board has retired at EL2.
    pub fn retired(&self, board: &str) -> f64 {
        let counts = || self.cluster.numbers(board, RETIRED);
        let known = counts().len();
        self.cluster.good(&["lab", "type", board, "\\x1ds"]);
        assert!(
            self.cluster.until(LIMIT, || counts().len() > known),
            "{board} prints its status"
        );
        // Far fewer than 2^53.
        counts()[known] as f64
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
