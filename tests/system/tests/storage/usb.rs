//! The PCI and USB drivers against QEMU's own devices.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use serde_json::json;
use system::monitor::Monitor;
use system::programs::hearth;
use system::{Board, Guest, Machine, Package, paths};

const LIMIT: Duration = Duration::from_secs(240);
const USE_USB: &str = "-append hearth.disk=usb:ours";

/// A test's disk, until it is dropped.
struct Disk {
    test: &'static str,
    path: String,
}

impl Disk {
    fn with_pool(test: &'static str) -> Self {
        let path = paths::results().join(test).with_extension("img");
        // A run that was killed has left its disk.
        let _ = fs::remove_file(&path);
        let path = path.display().to_string();
        hearth(&["volume", "init", &path, "--size=256M"]);
        hearth(&["volume", "create", &path, "data", "--size=8M"]);
        Self { test, path }
    }

    /// Boots a board with this disk as the drive `disk`, and a guest that has the volume `data`.
    fn boot(&self, options: &str, more: &[String]) -> Board {
        let guest = Guest::bare_metal("io", 1).with("blocks=256").volume("data");
        let package = Package::of([guest]).pack(self.test);
        let drive = format!(
            "if=none,id=disk,format=raw,cache=unsafe,file={}",
            self.path.replace(',', ",,")
        );
        let words = ["-drive", &drive]
            .into_iter()
            .chain(options.split_whitespace());
        let arguments = Vec::from_iter(words.map(String::from).chain(more.iter().cloned()));
        Board::boot_with(self.test, Machine::virt(1), Some(&package), &arguments)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // It is only in the way.
        let _ = fs::remove_file(&self.path);
    }
}

/// Has the guest write its volume and read it back.
fn verify(mut board: Board) {
    board.expect("IO ready", LIMIT);
    board.send(b"v");
    board.expect("IO done v ", LIMIT);
    assert!(!board.text().contains("the USB disk:"), "{}", board.text());
    board.power_off();
}

#[test]
fn a_late_disk_is_found_behind_a_root_port_and_two_hubs() {
    let disk = Disk::with_pool("usb_hubs");
    let monitor = Monitor::new(disk.test);
    let devices = "-device pcie-root-port,id=root,chassis=1,addr=3 -device qemu-xhci,bus=root \
        -blockdev null-co,node-name=other,read-zeroes=on -device usb-storage,drive=other,serial=other,port=1 \
        -device usb-hub,port=2 -device usb-kbd,port=2.1 -device usb-hub,port=2.3,port-power=on";
    // QEMU's hubs run at full speed.
    let slow = "its SSD runs at USB 2 speed (12 Mbit/s)";
    let board = disk.boot(&format!("{USE_USB} {devices}"), &monitor.arguments());
    let mut board = board.tolerate(slow);
    board.expect("for this board's USB disk", LIMIT);
    board.sleep(Duration::from_secs(3));
    let device =
        json!({"driver": "usb-storage", "drive": "disk", "serial": "ours", "port": "2.3.4"});
    monitor.execute("device_add", &device);
    board.expect("QEMU HARDDISK at usb6.3.4", LIMIT);
    board.expect(slow, LIMIT);
    verify(board);
    hearth(&["volume", "check", &disk.path]);
}

#[test]
fn a_sector_beyond_two_tebibytes_is_written_in_its_place() {
    const BYTES: u64 = 2050 << 30;
    let disk = Disk::with_pool("usb_large");
    let file = File::options()
        .read(true)
        .write(true)
        .open(&disk.path)
        .unwrap();
    // A board moves the pool's third label to the end of a disk that has become larger.
    file.set_len(BYTES).unwrap();
    let is_written = || {
        let mut sector = [0; 512];
        file.read_exact_at(&mut sector, BYTES - 512).unwrap();
        sector.windows(8).any(|it| it == b"HEARTHLB")
    };
    assert!(!is_written());
    let devices =
        "-machine highmem=off -device qemu-xhci -device usb-storage,drive=disk,serial=ours";
    verify(disk.boot(&format!("{USE_USB} {devices}"), &[]));
    assert!(is_written());
}

#[test]
fn a_board_whose_disk_or_controller_is_unusable_boots_and_says_why() {
    let disk = Disk::with_pool("usb_unusable");
    let large_sectors = "-device qemu-xhci \
        -device usb-storage,drive=disk,serial=ours,logical_block_size=4096,physical_block_size=4096";
    for (devices, why) in [
        (large_sectors, "4096-byte sectors"),
        ("", "no USB controller"),
    ] {
        let board = disk.boot(&format!("{USE_USB} {devices}"), &[]);
        let mut board = board.tolerate(why).tolerate("no working disk");
        board.expect_all(&[why, "1 cores"], LIMIT);
        board.power_off();
    }
}

#[test]
fn pci_and_usb_are_touched_only_by_a_board_that_has_its_disk_there() {
    let disk = Disk::with_pool("usb_untouched");
    let log = paths::results().join(disk.test).with_extension("trace");
    let trace = |devices: &str| {
        let options =
            format!("-trace pci_cfg_* -trace usb_xhci_*_read -device qemu-xhci {devices}");
        verify(disk.boot(&options, &["-D".into(), log.display().to_string()]));
        fs::read_to_string(&log).expect("QEMU's trace")
    };
    let control = trace(&format!(
        "{USE_USB} -device usb-storage,drive=disk,serial=ours"
    ));
    assert!(control.contains("pci_cfg_read") && control.contains("usb_xhci_cap_read"));
    let virtio = "-global virtio-mmio.force-legacy=false -device virtio-blk-device,drive=disk";
    assert_eq!(trace(virtio), "");
}
