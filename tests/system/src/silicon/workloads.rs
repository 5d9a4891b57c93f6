//! What boards do under the checker. All have Cortex-A72 cores and a GICv2, as a Raspberry Pi 4 has.
//!
//! Where the image has one core, the board's time is counted in instructions, so that it does not notice how slow the
//! checker is. Several cores need a thread each.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::{Run, Workload};
use crate::board::ESCAPE;
use crate::console::GREETING;
use crate::moves::moves_on;
use crate::pi::{self, Device};
use crate::programs::hearth;
use crate::uefi::{self, path_option};
use crate::{Board, Cluster, Guest, Machine, Package, paths};

/// No line takes longer than this to come; a quiet machine needs a tenth of it.
const LIMIT: Duration = Duration::from_secs(900);
/// Where a Raspberry Pi 4 has its firmware's mailbox.
const MAILBOX: u64 = 0xfe00_b880;
/// A board in a lab may be silent for so long, in milliseconds: the checker slows EL2 down several times.
const FAILOVER_TIMEOUT_MS: u16 = 2_000;

const ALL_BUT_DMA: &[&str] = &["uncached", "code", "stage2", "instructions"];

const fn workload(name: &'static str, rules: &'static [&'static str], run: fn(&Run)) -> Workload {
    Workload { name, rules, run }
}

/// A bare-metal guest on two cores boots, migrates, has checkpoints and is restarted.
pub const LIFECYCLE: Workload = workload("lifecycle", ALL_BUT_DMA, lifecycle);
/// QEMU's Raspberry Pi starts its four cores and a guest, and asks its firmware.
pub const RASPI4B: Workload = workload("raspi4b", &super::RULES, raspi4b);
/// Debian boots from a virtual disk, migrates, and has checkpoints.
pub const DEBIAN: Workload = workload("debian", ALL_BUT_DMA, debian);
/// EDK2, shim and GRUB boot Linux from a pool.
pub const UEFI: Workload = workload("uefi", ALL_BUT_DMA, firmware);
/// A guest migrates between boards, and fails over to its standby.
pub const CLUSTER: Workload = workload("cluster", ALL_BUT_DMA, cluster);
/// A guest sends and receives frames through the GENET driver.
pub const GENET: Workload = workload("genet", &["dma"], genet);
/// A guest writes and reads a volume in a pool on an SD card with ADMA2.
pub const SD_POOL: Workload = workload("sd_pool", &["dma"], sd_card);
/// A guest writes and reads a volume in a pool on a USB disk, whose controller reaches all memory.
pub const USB_POOL: Workload = workload("usb_pool", &["dma"], |run| usb_disk(run, 1 << 32));
/// The same with a controller that reaches so little that most data is bounced.
pub const USB_BOUNCED: Workload = workload("usb_bounced", &["dma"], |run| usb_disk(run, 16 << 20));

/// All workloads.
pub const WORKLOADS: [Workload; 9] = [
    LIFECYCLE,
    RASPI4B,
    DEBIAN,
    UEFI,
    CLUSTER,
    GENET,
    SD_POOL,
    USB_POOL,
    USB_BOUNCED,
];

impl Run {
    fn boot(&self, machine: Machine, guest: Guest, more: &[String]) -> Board {
        self.boot_package(machine, Package::of([guest]), more)
    }

    fn boot_package(&self, machine: Machine, package: Package, more: &[String]) -> Board {
        let package = package.pack(&self.name);
        Board::boot_with(&self.name, machine.gic(2), Some(&package), more).allow(2 * LIMIT)
    }

    /// Boots `virt` with a Raspberry Pi's device, whose tree does not say `dma-coherent`.
    fn boot_with_device(&self, device: Device, guest: Guest, more: &[String]) -> Board {
        let kind = match device {
            Device::Genet => "genet",
            Device::CardHost => "sdhci",
            Device::Usb { .. } => "xhci",
        };
        let plugin = self.arguments(Some((kind, device.base())));
        let more = [&pi::arguments(&self.name, device, 2), &plugin, more].concat();
        let machine = match device {
            // Counted in instructions, the waits of an enumeration would take minutes.
            Device::Usb { .. } => Machine::virt(1),
            _ => Machine::virt(2).counted(),
        };
        self.boot(machine, guest, &more)
    }
}

/// A board's disk, until it is dropped.
struct Disk(String);

impl Disk {
    fn new(run: &Run, size: &str) -> Self {
        let path: PathBuf = paths::results().join(&run.name).with_extension("img");
        // A run that was killed has left its disk.
        let _ = fs::remove_file(&path);
        let disk = Self(path.display().to_string());
        hearth(&["volume", "init", &disk.0, "--size", size]);
        disk
    }

    fn create(&self, volume: &str, option: &str) {
        hearth(&["volume", "create", &self.0, volume, option]);
    }

    /// QEMU's arguments for it as the drive `disk`, with these devices.
    fn arguments(&self, devices: &str) -> Vec<String> {
        let drive = format!("if=none,id=disk,format=raw,cache=unsafe,file={}", self.0);
        let words = ["-drive", &drive].into_iter().chain(devices.split(' '));
        words.map(String::from).collect()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // It is only in the way.
        let _ = fs::remove_file(&self.0);
    }
}

/// A guest that checks its memory and registers ten times a second.
fn counter() -> Guest {
    Guest::bare_metal("count", 2)
        .memory(16)
        .with("ticks=0 mib=1 kib=32")
}

/// Migrates the guest within its board, and then protects it. After each step `works` sees that it does.
fn migrate_and_protect(board: &mut Board, works: impl Fn(&mut Board)) {
    for (key, done) in [(b'm', "has moved: "), (b'c', " has a standby")] {
        board.send(&[ESCAPE, key]);
        board.expect(done, LIMIT);
        works(board);
    }
}

fn ticks(board: &mut Board) {
    for _ in 0..3 {
        board.expect("COUNT ", LIMIT);
    }
}

fn lifecycle(run: &Run) {
    let mut board = run.boot(Machine::virt(2), counter(), &run.arguments(None));
    ticks(&mut board);
    migrate_and_protect(&mut board, ticks);
    board.send(&[ESCAPE, b'r']);
    board.expect("guest count starts", LIMIT);
    ticks(&mut board);
    board.power_off();
}

fn raspi4b(run: &Run) {
    let plugin = run.arguments(Some(("mailbox", MAILBOX)));
    // Each exit then turns the MMU off and on, as on a real board.
    let package = Package::of([counter()]).mitigated();
    let mut board = run.boot_package(Machine::raspi4b(), package, &plugin);
    ticks(&mut board);
    board.power_off();
}

/// Has a shell start a program. The terminal's echo does not contain the answer.
fn shell_answers(board: &mut Board) {
    board.send(b"expr 4700 + 11 | sed 's/^/sum=/'\n");
    board.expect("sum=4711", LIMIT);
}

fn debian(run: &Run) {
    let guest = Guest::debian_on("root.ext4", "web", "shell").quick();
    let mut board = run.boot(Machine::virt(1).counted(), guest, &run.arguments(None));
    board.expect(GREETING, LIMIT);
    shell_answers(&mut board);
    migrate_and_protect(&mut board, shell_answers);
    board.power_off();
}

fn firmware(run: &Run) {
    let disk = Disk::new(run, "256M");
    disk.create("root", &path_option("from", &uefi::small_disk()));
    disk.create("root-efivars", "--size=1M");
    let virtio = disk
        .arguments("-global virtio-mmio.force-legacy=false -device virtio-blk-device,drive=disk");
    let guest = Guest::uefi("web", 13).volume("root");
    let mut board = run.boot(
        Machine::virt(1).counted(),
        guest,
        &[virtio, run.arguments(None)].concat(),
    );
    board.expect(GREETING, LIMIT);
    shell_answers(&mut board);
    board.power_off();
}

fn cluster(run: &Run) {
    let package = Package::of([counter().protected("memory")]).patient(FAILOVER_TIMEOUT_MS);
    let plugin = run.arguments(None).into_iter();
    let plugin: Vec<_> = plugin.map(|it| format!("--qemu-arg={it}")).collect();
    let mut options = vec!["--smp=1", "--memory=512", "--gic=2"];
    options.extend(plugin.iter().map(String::as_str));
    let cluster = Cluster::up(&run.name, package, "count", &options);
    let counts_on = || {
        let owner = cluster.owner("count");
        let ticks = || cluster.numbers(owner, "COUNT ").len();
        let before = ticks();
        assert!(
            cluster.until(LIMIT, || ticks() >= before + 3),
            "the guest has stopped"
        );
    };
    cluster.standby("count");
    moves_on(&cluster, "count", cluster.owner("count"), |_| {});
    counts_on();
    cluster.fails_over("count");
    counts_on();
    cluster.has_booted("count", 1);
}

/// Gives the guest `io` these orders, one after the other.
fn order(board: &mut Board, orders: &str) {
    for order in orders.chars() {
        board.send(&[order as u8]);
        board.expect(&format!("IO done {order} "), LIMIT);
    }
}

/// There are enough frames to go round both rings several times.
fn genet(run: &Run) {
    let guest = Guest::bare_metal("io", 1).with("frames=1024 peer=0200000000fe");
    let mut board = run.boot_with_device(Device::Genet, guest.nic(), &[]);
    board.expect_all(&["IO ready", "the network card has a link"], LIMIT);
    order(&mut board, "tc");
    board.power_off();
}

fn sd_card(run: &Run) {
    // The smallest that QEMU takes for an SDHC card. It is full of holes.
    let disk = Disk::new(run, "4G");
    disk.create("data", "--size=16M");
    let card = disk.arguments("-device sdhci-pci,sd-spec-version=3 -device sd-card,drive=disk");
    let guest = Guest::bare_metal("io", 1).with("blocks=512").volume("data");
    let mut board = run.boot_with_device(Device::CardHost, guest, &card);
    board.expect_all(&["ADMA2", "IO ready"], LIMIT);
    order(&mut board, "vwr");
    board.power_off();
    hearth(&["volume", "check", &disk.0]);
}

fn usb_disk(run: &Run, reach: u64) {
    let disk = Disk::new(run, "256M");
    disk.create("data", "--size=16M");
    let devices = disk.arguments(
        "-device qemu-xhci,addr=1 -device usb-hub,port=1 -device usb-storage,drive=disk,serial=ours,port=1.1 \
         -append hearth.disk=usb:ours",
    );
    let guest = Guest::bare_metal("io", 1).with("blocks=512").volume("data");
    // QEMU's only hub is a full-speed one.
    let mut board = run
        .boot_with_device(Device::Usb { reach }, guest, &devices)
        .tolerate("its SSD runs at USB 2 speed");
    board.expect("IO ready", LIMIT);
    order(&mut board, "vwr");
    board.power_off();
    hearth(&["volume", "check", &disk.0]);
}
