//! Guests whose disk has no boot loader where firmware looks for one.

use std::fs;
use std::process::Command;
use std::time::Duration;

use system::console::Console;
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, uefi};

/// The installer unpacks 130 MB before it asks anything.
const FIRST_QUESTION: Duration = Duration::from_secs(600);

fn with_empty_disk() -> Guest {
    Guest::uefi(GUEST, 13)
        .nic()
        .volume("data")
        .key_of_device("size = \"1G\"")
}

#[test]
fn debians_installer_asks_its_first_question() {
    let guest = with_empty_disk().memory(1024).iso(&uefi::installer());
    let cluster = &Cluster::with_empty_disks("firmware_iso", Package::of([guest]), "memory = 1280");
    Console::of(cluster, GUEST)
        .waiting_up_to(FIRST_QUESTION)
        .shows(cluster, "Select a language");
}

#[test]
fn a_guest_in_the_uefi_shell_is_named_and_can_be_forced_off() {
    let cluster = &Cluster::with_empty_disks(
        "firmware_shell",
        Package::of([with_empty_disk()]),
        "memory = 512",
    );
    cluster.wait_for_reason("UEFI shell");
    cluster.good(&["guest", "shutdown", GUEST, "--force-after", "2s"]);
    cluster.wait_for_reason("is stopped");
}

/// Its boot entry was in the variables that the other hypervisor kept.
#[test]
fn a_disk_from_another_hypervisor_boots_as_a_compressed_vmdk() {
    let cluster =
        &Cluster::with_empty_disks("firmware_foreign", Package::default(), "memory = 512");
    fs::copy(uefi::small_disk(), cluster.folder().join("disk")).expect("a copy");
    let script = "mmove -i disk@@1M ::EFI/BOOT/grubaa64.efi ::EFI/debian/; mdeltree -i disk@@1M ::EFI/BOOT; \
                  qemu-img convert -O vmdk disk disk.vmdk; zstd -q -1 disk.vmdk";
    let status = Command::new("sh")
        .args(["-ec", script])
        .current_dir(cluster.folder())
        .status();
    assert!(status.expect("a shell").success());
    cluster.good(&[
        "guest",
        "create",
        GUEST,
        "--image=disk.vmdk.zst",
        "--memory=256M",
        "--save",
    ]);
    Console::of_shell(cluster, GUEST);
    // Its firmware is in no board's package.
    Console::after_boot(cluster, GUEST, || cluster.power_cycle());

    // The file has changed since the cluster was founded, and a new cluster would start the guest.
    cluster.good(&["guest", "shutdown", GUEST]);
    cluster.good(&["down"]);
    cluster.bring_up();
    cluster.wait_for_reason("is stopped");
}
