//! Firmware, variables and the power button, with a disk that boots in seconds.

use std::time::Duration;

use system::cluster::BOARDS;
use system::cluster_disks::Disks;
use system::console::Console;
use system::replicas::GUEST;
use system::uefi::{self, path_option};
use system::{Cluster, Guest, Package, paths, seed};

const VARIABLES: &str = "/sys/firmware/efi/efivars";
/// Linux lets variables of this vendor, its own for crash dumps, be overwritten without `chattr`.
const VARIABLE: &str = "Hearth-cfc8fc79-be2e-4ddc-97f0-9f98bfe298a0";
const PRESSED: &str = "hearth-guest: the power button was pressed";
const READ_UUID: &str = "cat /sys/class/dmi/id/product_uuid";
/// A cluster would have restarted a guest within this.
const RESTART: Duration = Duration::from_secs(3);

fn with_variables(command: &str) -> String {
    format!("mount -t efivarfs none {VARIABLES} 2>/dev/null; cd {VARIABLES} && {command}")
}

/// Sets the variable. Its first four bytes make it non-volatile and visible at run time.
fn set_variable(value: &str) -> String {
    format!(r#"printf '\7\0\0\0%s' {value} >{VARIABLE}"#)
}

fn variable(cluster: &Cluster, shell: &mut Console) -> String {
    shell.run(
        cluster,
        &with_variables(&format!("cat {VARIABLE} | tail -c +5")),
    )
}

fn presses(cluster: &Cluster) -> usize {
    BOARDS
        .map(|board| cluster.log(board))
        .concat()
        .matches(PRESSED)
        .count()
}

#[track_caller]
fn stays_off(cluster: &Cluster, boots: usize) {
    cluster.wait_for_reason("is stopped");
    cluster.sleep(RESTART);
    cluster.has_booted(GUEST, boots);
}

fn on_small_disk(release: u8) -> Guest {
    with_small_disk(Guest::uefi(GUEST, release))
}

fn with_small_disk(guest: Guest) -> Guest {
    let image = format!("image = {:?}", uefi::small_disk());
    guest.volume_on_two("data").key_of_device(&image).nic()
}

#[test]
fn a_disk_image_boots_and_keeps_its_variables_through_a_migration_and_a_failover() {
    let package = Package::default().on(&BOARDS);
    let cluster = &Cluster::on_disks("firmware", &package, 512, Disks::holding(128));
    let image = path_option("image", &uefi::small_disk());
    cluster.good(&[
        "guest",
        "create",
        GUEST,
        &image,
        "--memory=256M",
        "--size=64M",
        // Its board will not return, so the default would only make the test wait.
        "--failover-delay=0",
    ]);
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(
        cluster,
        "test -d /sys/firmware/acpi && readlink /sys/block/vda | grep pci",
    );
    let uuid = shell.run(cluster, READ_UUID);
    shell.run(cluster, &with_variables(&set_variable("kept")));

    cluster.is_in_sync();
    cluster.good(&["migrate", GUEST, "--wait"]);
    assert_eq!(variable(cluster, &mut shell), "kept");
    shell.run(
        cluster,
        "mount -t vfat /dev/vda1 /data && echo moved >/data/note && umount /data",
    );
    cluster.is_in_sync();

    let owner = cluster.owner(GUEST);
    shell = Console::after_boot(cluster, GUEST, || _ = cluster.loses_power(&[owner], seed()));
    assert_eq!(variable(cluster, &mut shell), "kept");
    assert_eq!(shell.run(cluster, READ_UUID), uuid);
    shell.run(
        cluster,
        "mount -t vfat /dev/vda1 /data && grep moved /data/note",
    );

    cluster.good(&["guest", "shutdown", GUEST]);
    stays_off(cluster, 2);
    assert_eq!(presses(cluster), 1);
}

/// The guest writes variables without a pause, so that migrations and checkpoints fall into flash commands.
#[test]
fn no_variable_is_lost_to_migrations_checkpoints_or_a_power_cut() {
    let package = Package::of([on_small_disk(12)]);
    let cluster = &Cluster::with_empty_disks("firmware_busy", package, "memory = 512\ngic = 2");
    let mut shell = Console::of_shell(cluster, GUEST);
    let write = format!("n=$((n + 1)); {}", set_variable("$n"));
    let until_told =
        format!("n=0; until [ -e /enough ]; do {write} || echo FA''IL; echo $n >/written; done");
    shell.run(cluster, &with_variables(&format!("{{ ({until_told}) & }}")));
    cluster.is_in_sync();
    cluster.good(&["migrate", GUEST, "--wait"]);
    cluster.good(&["protect", GUEST, "--on"]);
    cluster.fails_over(GUEST);
    let written = shell.run(cluster, "touch /enough; wait; cat /written");
    cluster.has_booted(GUEST, 1);

    shell = Console::after_boot(cluster, GUEST, || cluster.power_cycle());
    assert_eq!(variable(cluster, &mut shell), written);
}

/// With the other tests, each firmware runs on each interrupt controller, and each bus with ACPI and without.
#[test]
fn firmware_works_without_acpi_and_without_pci() {
    for (release, gic, acpi, bus) in [
        (12, 3, false, "pci"),
        (13, 2, true, "mmio"),
        (13, 2, false, "mmio"),
    ] {
        let guest = on_small_disk(release)
            .vcpus(2)
            .key(&format!("acpi = {acpi}\nvirtio = {bus:?}"));
        let lab = format!("memory = 512\ngic = {gic}");
        let cluster = &Cluster::with_empty_disks(
            &format!("firmware_{bus}_{acpi}"),
            Package::of([guest]),
            &lab,
        );
        let mut shell = Console::of_shell(cluster, GUEST);
        assert_eq!(
            shell.run(cluster, "ls /sys/firmware").contains("acpi"),
            acpi
        );
        assert_eq!(
            shell
                .run(cluster, "readlink /sys/block/vda")
                .contains("pci"),
            bus == "pci"
        );
        assert_eq!(shell.run(cluster, "grep -c ^processor /proc/cpuinfo"), "2");
        shell.run(cluster, "test -e /dev/watchdog");
        cluster.good(&["guest", "shutdown", GUEST]);
        stays_off(cluster, 1);
        assert_eq!(presses(cluster), 1);
    }
}

/// The tool picks up the firmware of its host, which may be much newer than Debian stable's.
#[test]
fn the_newest_firmware_boots_on_both_buses() {
    for (gic, acpi, bus) in [(3, true, "pci"), (2, false, "mmio")] {
        let guest = Guest::with_firmware(GUEST, &uefi::newest_firmware());
        let guest = with_small_disk(guest).key(&format!("acpi = {acpi}\nvirtio = {bus:?}"));
        let lab = format!("memory = 512\ngic = {gic}");
        let cluster = &Cluster::with_empty_disks(
            &format!("firmware_newest_{bus}"),
            Package::of([guest]),
            &lab,
        );
        let mut shell = Console::of_shell(cluster, GUEST);
        assert_eq!(
            shell.run(cluster, "ls /sys/firmware").contains("acpi"),
            acpi
        );
        shell.run(cluster, READ_UUID);
        shell.run(cluster, &with_variables(&set_variable("new")));
        assert_eq!(variable(cluster, &mut shell), "new");
        cluster.good(&["guest", "shutdown", GUEST]);
        assert_eq!(presses(cluster), 1);
    }
}

#[test]
fn a_saved_guest_and_a_clone_have_the_variables() {
    let cluster = &Cluster::with_empty_disks(
        "firmware_saved",
        Package::of([on_small_disk(13)]),
        "memory = 768",
    );
    let mut shell = Console::of_shell(cluster, GUEST);
    let uuid = shell.run(cluster, READ_UUID);
    shell.run(cluster, &with_variables(&set_variable("saved")));
    cluster.is_in_sync();
    cluster.good(&["guest", "save", GUEST, "--to", "db.hearth"]);
    shell.types("poweroff -f");
    stays_off(cluster, 1);

    cluster.good(&["guest", "restore", GUEST, "--from", "db.hearth", "--yes"]);
    shell = Console::of(cluster, GUEST);
    assert_eq!(variable(cluster, &mut shell), "saved");
    cluster.is_in_sync();
    cluster.good(&["guest", "clone", GUEST, "twin"]);
    let mut twin = Console::of_shell(cluster, "twin");
    assert_eq!(variable(cluster, &mut twin), "saved");
    assert_ne!(twin.run(cluster, READ_UUID), uuid);
}

#[test]
fn a_guest_with_a_kernel_has_an_alarm_and_a_power_key() {
    let guest = Guest::debian_without_root(GUEST, "shell")
        .quick()
        .with("hearth.root=none");
    let guest = guest.initrd(paths::material("uefi/initramfs.cpio.gz"));
    let cluster = &Cluster::up(
        "power_key",
        Package::of([guest]),
        GUEST,
        &["--smp=1", "--memory=512"],
    );
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(
        cluster,
        "echo +3 >/sys/class/rtc/rtc0/wakealarm && echo mem >/sys/power/state",
    );
    Console::after_boot(cluster, GUEST, || {
        _ = cluster.good(&["guest", "reboot", GUEST])
    });
    cluster.good(&["guest", "shutdown", GUEST]);
    stays_off(cluster, 2);
    assert_eq!(presses(cluster), 2);
}
