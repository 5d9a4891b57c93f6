//! A lab of two boards: one that is counted, with a Debian that takes orders, and its peer on the network.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::{Cluster, Guest, Package, paths};

use super::{INITRAMFS, KERNEL_WORDS};
use crate::bare::MEMORY_MIB;
use crate::counter::Counter;
use crate::disk::{self, DISK_BYTES, DiskFile, VOLUME};
use crate::orders;

/// The board that is counted. Alone in its package, it is in no cluster.
const BOARD: &str = BOARDS[0];
const ADDRESS: &str = "10.7.0.12";
/// A Debian without a hypervisor that answers pings and runs iperf3's server.
const PEER: &str = "peer";
const PEER_ADDRESS: &str = "10.7.0.11";
/// The root and the initramfs of both.
const ROOT: &str = "fio.ext4";
const DEBIAN: &str = "initramfs-disk.cpio.gz";
const VOLUME_MIB: u64 = 136;
/// An idle pool starts a checkpoint within this. No tool can ask a standalone board for one.
const IDLE_CHECKPOINT: Duration = Duration::from_secs(3);

/// What lies between Debian and the board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    Nothing,
    /// Debian's KVM with QEMU, which passes the board's disk on as it is.
    Kvm,
    /// Hearth with the volume in a pool.
    Hearth,
}

/// A lab that is up; it ends when this is dropped.
pub struct Testbed {
    pub host: Host,
    cluster: Cluster,
    counter: Counter,
    _disk: DiskFile,
}

impl Testbed {
    /// Starts the boards, and waits until Debian takes orders.
    ///
    /// # Panics
    /// If they do not come up.
    pub fn start(host: Host) -> Self {
        let words = format!("{KERNEL_WORDS} hearth.ip={ADDRESS}/24 hearth.peer={PEER_ADDRESS}");
        let guest = Guest::debian_on(ROOT, "guest", "orders").memory(MEMORY_MIB);
        let guest = guest.with(&words).volume(VOLUME).nic();
        let package = Package::of([guest]).on(&[BOARD]).focused().unmitigated();
        let cluster = Cluster::new(&format!("bench-kvm-{host:?}").to_lowercase(), &package);
        let testbed = Self {
            host,
            _disk: match host {
                Host::Hearth => DiskFile::with_filled_volume(&cluster, BOARD, VOLUME_MIB),
                Host::Nothing | Host::Kvm => DiskFile::blank(&cluster, BOARD, DISK_BYTES),
            },
            cluster,
            counter: Counter::new(BOARD),
        };
        let cluster = &testbed.cluster;
        let lab = testbed.configuration(&words);
        fs::write(cluster.folder().join("lab.toml"), lab).expect("the lab's file is written");
        cluster.good(&["lab", "up", "lab.toml", "--folder=lab"]);
        cluster.wait_for_line(PEER, "Server listening");
        cluster.wait_for_line(BOARD, "takes orders");
        testbed
    }

    /// The lab's file, with these words for Debian. Boards, NICs and disks are the same for all hosts.
    fn configuration(&self, words: &str) -> String {
        let root = orders::first_disk(&paths::material(ROOT));
        let plain = |initramfs, memory: String| {
            orders::plain_board(initramfs, &format!("{memory} hearth.run=orders {words}"))
        };
        let mut text = String::from("[lab]\nsmp = 1\nmemory = 1024\n");
        let mut qemu = self.counter.arguments();
        if self.host == Host::Hearth {
            let image = paths::image();
            text += &format!("cluster = \"cluster.toml\"\nimage = {image:?}\n");
        } else {
            qemu.extend(root.clone());
        }
        text += &format!("[[board]]\nname = {BOARD:?}\ndisk = \"{BOARD}.img\"\nqemu = {qemu:?}\n");
        text += &match self.host {
            Host::Nothing => plain(DEBIAN, format!("mem={MEMORY_MIB}M")),
            Host::Kvm => plain(INITRAMFS, format!("guest=debian memory={MEMORY_MIB}")),
            Host::Hearth => String::new(),
        };
        let words = format!("{KERNEL_WORDS} hearth.run=iperf-server hearth.ip={PEER_ADDRESS}/24");
        let peer = orders::plain_board(DEBIAN, &words);
        text + &format!("[[board]]\nname = {PEER:?}\nqemu = {root:?}\n{peer}")
    }

    /// The board's instructions for an order of so many operations, with its program's start and end. If it writes to
    /// the disk, the pool's checkpoint counts too.
    ///
    /// # Panics
    /// If not all of them are done.
    pub fn count(&self, order: &str, operations: u32) -> f64 {
        let before = self.counter.read();
        let said = orders::give(&self.cluster, order);
        if order.ends_with("write") {
            if self.host == Host::Hearth {
                self.cluster.sleep(IDLE_CHECKPOINT);
            }
            disk::at_rest(&self.cluster, || self.counter.disk());
        }
        let instructions = self.counter.read() - before;
        orders::assert_done(order, operations, &said);
        instructions
    }
}
