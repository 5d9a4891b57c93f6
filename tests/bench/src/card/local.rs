//! One board with a model card, on which Debian runs fio: as a guest with a filled volume, or without a hypervisor.

use std::fs;

use storage::Geometry;
use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

use super::{KERNEL_WORDS, LAB, Usage};
use crate::bare::MEMORY_MIB;
use crate::disk::{self, DISK_BYTES, DiskFile, VOLUME};
use crate::measure::Measured;
use crate::orders;

const BOARD: &str = BOARDS[0];
const ROOT: &str = "fio.ext4";
const VOLUME_MIB: u64 = 256;
const COMMITS: u32 = 500;
/// 16 MiB.
const BURST_WRITES: u32 = 4096;
/// How often the volumes are listed while one length of the log is written.
const LISTINGS: u32 = 4;
const EIGHT_IN_FLIGHT: &str = "--ioengine=libaio --iodepth=8";
/// An emulated core is several times slower than a real one. At the lab's full pace it could not keep eight requests in
/// flight, and the pool could find itself idle before fio has ended.
const SLOW_PACE: &str = "--pace=1/4";

/// Counts `commit_commands`.
///
/// # Panics
/// If the board does not do what it should.
pub fn commit() -> Measured {
    let usage = Testbed::hearth(&[SLOW_PACE]).measure(COMMITS, "--ioengine=psync --fdatasync=1");
    let mut measured = Measured::from(vec![("commit_commands", usage.commands)]);
    usage.report(&mut measured, "commit_hearth");
    measured
}

/// Measures `burst_ratio`.
///
/// # Panics
/// As [`commit`].
pub fn burst() -> Measured {
    let [hearth, linux] = [Testbed::hearth, Testbed::linux]
        .map(|start| start(&[SLOW_PACE]).measure(BURST_WRITES, EIGHT_IN_FLIGHT));
    let ratio = linux.microseconds / hearth.microseconds;
    let mut measured = Measured::from(vec![("burst_ratio", ratio)]);
    hearth.report(&mut measured, "burst_hearth");
    linux.report(&mut measured, "burst_linux");
    measured
}

/// Measures `list_seconds`. It goes by the lab's clock, so it has the card's time, the board's and the tool's.
///
/// # Panics
/// As [`commit`].
pub fn list() -> Measured {
    let testbed = Testbed::hearth(&[]);
    let time = testbed.cluster.time();
    let writes = Geometry::for_disk(DISK_BYTES).log_blocks / LISTINGS;
    let seconds = (1..=LISTINGS).map(|round| {
        testbed.write(writes, &format!("{EIGHT_IN_FLIGHT} --randseed={round}"));
        let start = time.now();
        let listing = testbed.cluster.good(&["volume", "list"]);
        let seconds = (time.now() - start).as_secs_f64();
        assert!(
            listing.contains(VOLUME),
            "the volume is not listed\n{listing}"
        );
        eprintln!("list: {seconds:.2} s after {} writes", round * writes);
        seconds
    });
    vec![("list_seconds", seconds.fold(0.0, f64::max))].into()
}

/// A lab that is up; it ends when this is dropped.
struct Testbed {
    cluster: Cluster,
    _disk: DiskFile,
}

impl Testbed {
    fn hearth(lab_options: &[&str]) -> Self {
        let guest = Guest::debian_on(ROOT, "guest", "shell").memory(MEMORY_MIB);
        let package = Package::of([guest.with(KERNEL_WORDS).volume(VOLUME)]);
        let package = package.on(&[BOARD]).focused();
        let cluster = Cluster::new("bench-card-hearth", &package);
        // A standalone board answers no tool.
        let configuration = package
            .configuration()
            .replace("[cluster]\n", "[cluster]\nstandalone = false\n");
        fs::write(cluster.folder().join("cluster.toml"), configuration)
            .expect("the configuration is written");
        let _disk = DiskFile::with_filled_volume(&cluster, BOARD, VOLUME_MIB);
        let lab = format!("cluster = 'cluster.toml'\nimage = {:?}\n", paths::image());
        let testbed = Self { cluster, _disk }.start(&lab, "", lab_options);
        disk::start_checkpoint(&testbed.cluster);
        testbed
    }

    fn linux(lab_options: &[&str]) -> Self {
        let cluster = Cluster::new("bench-card-linux", &Package::default());
        let _disk = DiskFile::blank(&cluster, BOARD, DISK_BYTES);
        let words = format!("mem={MEMORY_MIB}M {KERNEL_WORDS}");
        let board = orders::plain_board("initramfs-disk.cpio.gz", &words);
        let root = orders::first_disk(&paths::material(ROOT));
        Self { cluster, _disk }.start("", &format!("{board}qemu = {root:?}\n"), lab_options)
    }

    /// Starts the lab with more lines for its table and for the board's, and waits for Debian's shell.
    fn start(self, lab: &str, board: &str, options: &[&str]) -> Self {
        let text = format!(
            "[lab]\nsmp = 1\n{LAB}{lab}[[board]]\nname = {BOARD:?}\ndisk = '{BOARD}.img'\n{board}"
        );
        let cluster = &self.cluster;
        fs::write(cluster.folder().join("lab.toml"), text).expect("the lab's file is written");
        cluster.good(&[&["lab", "up", "lab.toml", "--folder=lab"], options].concat());
        cluster.wait_for_line(BOARD, "built-in commands");
        self
    }

    /// Writes that many random blocks of 4 KiB, and flushes them.
    fn write(&self, blocks: u32, options: &str) {
        let fio = format!(
            "fio --name=card --filename=/dev/vdb --direct=1 --rw=randwrite --bs=4k --size={VOLUME_MIB}m \
             --io_size={}k --end_fsync=1 --minimal {options}",
            4 * blocks
        );
        orders::run_in_shell(&self.cluster, &fio);
    }

    /// What each such write takes of a card that was idle, until fio has ended.
    fn measure(&self, blocks: u32, options: &str) -> Usage {
        let usage = || Usage::of(&self.cluster, BOARD);
        let before = disk::at_rest(&self.cluster, usage);
        self.write(blocks, options);
        usage().each_since(before, blocks)
    }
}
