//! A guest without a watchdog, a panic driver or a check is reported when it is dead, and only then.

use system::console::Console;
use system::replicas::GUEST;
use system::{Cluster, Guest, Package, uefi};

fn is_well(cluster: &Cluster) -> bool {
    cluster.run(&["status", "--check"]).status.success()
}

#[test]
fn a_panic_is_reported_through_a_drain_until_a_restart() {
    let guest = Guest::debian_without_root(GUEST, "shell")
        .quick()
        .with("hearth.root=none");
    let cluster = &Cluster::up(
        "dead_panic",
        Package::of([guest]),
        GUEST,
        &["--smp=2", "--memory=512"],
    );
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(cluster, "echo 0 >/proc/sys/kernel/panic");
    shell.types("echo '---[ end Kernel panic - not syncing: an old log ]---'; read key");
    cluster.wait_for_reason("its last console output is a kernel panic");
    assert!(is_well(cluster));

    shell.types("");
    shell.types("echo c >/proc/sysrq-trigger");
    cluster.wait_for_reason("its kernel has panicked");
    assert!(!is_well(cluster));

    let owner = cluster.owner(GUEST);
    cluster.good(&["drain", owner, "--wait"]);
    assert_ne!(cluster.owner(GUEST), owner);
    cluster.wait_for_reason("its kernel has panicked");

    Console::after_boot(cluster, GUEST, || {
        _ = cluster.good(&["guest", "restart", GUEST])
    });
    assert!(is_well(cluster));
}

#[test]
fn a_guest_that_stays_in_its_firmware_is_a_note() {
    let cluster = &Cluster::with_empty_disks(
        "dead_firmware",
        Package::of([Guest::uefi(GUEST, 13)]),
        "memory = 512",
    );
    cluster.wait_for_reason("it hangs in its firmware");
    assert!(is_well(cluster));
}

/// The shell plays an agent that answers one ping.
#[test]
fn a_silent_agent_is_a_note() {
    let image = format!("image = {:?}", uefi::small_disk());
    let guest = Guest::uefi(GUEST, 13).volume("data").key_of_device(&image);
    let cluster = &Cluster::with_empty_disks("dead_agent", Package::of([guest]), "memory = 512");
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(
        cluster,
        "exec 3<>$(ls /dev/vport*) && head -n 1 <&3 | grep -q guest-sync && echo >&3",
    );
    cluster.wait_for_reason("its agent has stopped answering");
    assert!(is_well(cluster));
}
