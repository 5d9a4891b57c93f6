//! From reset to Linux's init through EDK2, shim and GRUB: on Hearth from a pool, and on QEMU without a hypervisor.
//!
//! Firmware polls its disk, so the host's latency would count as instructions. Both runs leave it out in the same way:
//! see [`Counter::make_disk_instant`].

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use system::programs::hearth;
use system::uefi::{self, path_option};
use system::{Guest, Machine, Package, paths};

use crate::bare;
use crate::counter::Counter;
use crate::measure::{Measured, number};

const NAME: &str = "bench-firmware";
/// The Debian release whose EDK2 is counted.
const RELEASE: u8 = 13;
/// The size that QEMU requires of a flash bank.
const FLASH_BYTES: u64 = 64 << 20;
/// What init prints before the microseconds since reset.
const INIT: &str = "exerciser: counter ";

/// Counts both boots.
pub fn ratio() -> Measured {
    let folder = paths::results().join(NAME);
    // An earlier run may have left its disks.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir(&folder).expect("a folder");
    let [on_hearth, without] =
        [on_hearth(&folder), without_hypervisor(&folder)].map(|qemu| boot_us(qemu, &folder));
    Measured {
        values: vec![("firmware_boot_ratio", on_hearth / without)],
        extra: vec![
            ("firmware_boot_us", on_hearth.to_string()),
            ("bare_firmware_boot_us", without.to_string()),
        ],
    }
}

fn on_hearth(folder: &Path) -> Command {
    let disk = folder.join("board.img").display().to_string();
    hearth(&["volume", "init", &disk, "--size=256M", "--format=pool"]);
    hearth(&[
        "volume",
        "create",
        &disk,
        "root",
        &path_option("from", &uefi::small_disk()),
    ]);
    hearth(&["volume", "create", &disk, "root-efivars", "--size=1M"]);
    let guest = Guest::uefi("web", RELEASE)
        .memory(bare::MEMORY_MIB)
        .volume("root");
    let package = Package::of([guest]).pack(NAME);
    let mut qemu = Command::new("qemu-system-aarch64");
    qemu.args(Machine::virt(1).counted().arguments(Some(&package)))
        .args(["-global", "virtio-mmio.force-legacy=false"])
        .args([
            "-drive",
            "if=none,id=disk,format=raw,cache=unsafe,file=board.img",
        ])
        .args(["-device", "virtio-blk-device,drive=disk"]);
    qemu
}

/// A machine with the devices of Hearth's guest, and likewise without a wait at the menu.
fn without_hypervisor(folder: &Path) -> Command {
    fs::copy(uefi::small_disk(), folder.join("root.img")).expect("a copy of the disk");
    fs::copy(paths::firmware(RELEASE), folder.join("code.fd")).expect("a copy of the firmware");
    let mut qemu = bare::qemu();
    for bank in ["code.fd", "variables.fd"] {
        let file = File::options()
            .create(true)
            .append(true)
            .open(folder.join(bank));
        file.and_then(|it| it.set_len(FLASH_BYTES))
            .expect("a flash bank");
        qemu.args([
            "-drive",
            &format!("if=pflash,format=raw,cache=unsafe,file={bank}"),
        ]);
    }
    qemu.args(["-boot", "menu=on,splash-time=0"])
        .args([
            "-fw_cfg",
            "opt/org.tianocore/UninstallMemAttrProtocol,string=y",
        ])
        .args([
            "-drive",
            "if=none,id=disk,format=raw,cache=unsafe,file=root.img",
        ])
        .args([
            "-device",
            "virtio-blk-pci-non-transitional,drive=disk,bootindex=0",
        ])
        .args(["-device", "virtio-rng-pci-non-transitional"])
        .args(["-device", "virtio-serial-pci-non-transitional,max_ports=2"])
        .args(["-device", "virtserialport,name=org.qemu.guest_agent.0"]);
    qemu
}

fn boot_us(mut qemu: Command, folder: &Path) -> f64 {
    let counter = Counter::new(NAME);
    qemu.current_dir(folder)
        .arg("-S")
        .args(counter.socket_arguments());
    number(
        &bare::run_until(qemu, INIT, || {
            counter.make_disk_instant();
            counter.start();
        }),
        INIT,
    )
}
