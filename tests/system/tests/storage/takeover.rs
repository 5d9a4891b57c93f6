//! A booting board converts the extents that release `d9584c5` has written.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use system::disk::Disk;
use system::programs::hearth;
use system::{Board, Guest, Machine, Package, paths, saw};

const NAME: &str = "takeover";
const LIMIT: Duration = Duration::from_secs(240);
/// The stored disk has 32 MiB, and a pool needs more.
const DISK_BYTES: u64 = 128 << 20;

fn stored_disk() -> Disk {
    let disk = Disk::of(&paths::results(), NAME);
    let image = File::create(disk.image()).expect("a file");
    let stored = paths::project().join("tests/releases/d9584c5/alpha.img.xz");
    let mut xz = Command::new("xz");
    xz.arg("-dc")
        .arg(stored)
        .stdout(image.try_clone().expect("a descriptor"));
    assert!(xz.status().expect("xz started").success());
    image.set_len(DISK_BYTES).expect("a larger file");
    disk.is_ready();
    disk
}

/// Boots a board until its guest has its volume.
fn boot(disk: &Disk) -> Board {
    let guest = Guest::bare_metal("io", 1).with("blocks=16").volume("data");
    let package = Package::of([guest]).pack(NAME);
    let modern = ["-global", "virtio-mmio.force-legacy=false"].map(String::from);
    let arguments = [&modern[..], &disk.arguments(NAME, None)].concat();
    let mut board = Board::boot_with(NAME, Machine::virt(1), Some(&package), &arguments);
    board.expect("IO ready", LIMIT);
    board
}

fn export(disk: &Disk) -> Vec<u8> {
    let file = format!("{}.data", disk.image());
    hearth(&["volume", "export", &disk.image(), "data", &file, "--force"]);
    fs::read(file).expect("it was written")
}

/// Only a disk with a pool can be checked.
fn has_sound_pool(disk: &Disk) -> bool {
    let mut check = Command::new(paths::tool());
    let output = check.args(["volume", "check", &disk.image()]).output();
    output.expect("hearth started").status.success()
}

#[test]
fn extents_become_a_pool_though_the_power_fails_half_way() {
    let disk = stored_disk();
    let before = export(&disk);
    // This kills the board.
    drop(boot(&disk));
    let requests = disk.requests_before(b"HEARTHLB");
    disk.rewinds_to(requests / 2);
    assert!(!has_sound_pool(&disk) && export(&disk) == before);

    boot(&disk).power_off();
    assert!(has_sound_pool(&disk) && export(&disk) == before);
    saw!(NAME, "the power failed after half of {requests} requests");
}
