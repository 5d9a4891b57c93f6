//! Boards with USB disks.

use std::fs;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, Guest, Package, paths};

const RECOVERED: &str = "the disk had failed and is in use again";

/// Starts a cluster of one board, with these lines under `[lab]`. Its guest has the local volume `data`.
fn single_board(test: &str, guest: Guest, lab: &str) -> Cluster {
    let package = Package::of([guest.named(GUEST).volume("data")])
        .on(&["alpha"])
        .in_lab(&format!("smp = 1\ndisk_size = '256M'\n{lab}"));
    start(test, &package, "1")
}

/// Starts a lab with new disks, and creates the volume `data`.
fn start(test: &str, package: &Package, boards: &str) -> Cluster {
    // An earlier run may have left its disks.
    let _ = fs::remove_dir_all(paths::results().join(test));
    let cluster = Cluster::new(test, package);
    let text = package
        .configuration()
        .replace("[cluster]\n", "[cluster]\nstandalone = false\n");
    fs::write(cluster.folder().join("cluster.toml"), text).expect("the configuration");
    let image = format!("--image={}", paths::image().display());
    cluster.good(&["lab", "up", "cluster.toml", "--folder=lab", &image]);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", boards]);
    cluster.good(&["volume", "create", "data", "--size=32M"]);
    cluster
}

/// Unplugs a board's disk until the board has noticed, and waits until it has taken it back.
fn replug(cluster: &Cluster, board: &str) {
    for (command, line) in [
        ("unplug-disk", "the disk is not used any more"),
        ("plug-disk", RECOVERED),
    ] {
        let count = || cluster.log(board).matches(line).count();
        let before = count();
        cluster.good(&["lab", command, board]);
        assert!(cluster.until(WHOLE, || count() > before), "no {line:?}");
    }
}

#[test]
fn a_board_moves_to_its_ssd_and_takes_it_back_after_it_was_unplugged() {
    let cluster = &single_board(
        "ssd_move",
        Guest::bare_metal("boots", 1),
        "memory = 384\nssd_size = '1G'\n",
    );
    cluster.wait_for_line("alpha", "BOOTS [1,");
    cluster.good(&["guest", "stop", GUEST, "--wait"]);
    cluster.good(&["guest", "snapshot", GUEST, "first"]);
    cluster.good(&["board", "use-disk", "alpha", "alpha-ssd", "--yes"]);
    let disk = cluster.listed_disk("alpha");
    assert!(disk["bytes"].as_u64() > Some(900 << 20), "{disk}");
    assert_eq!(disk["volumes"][0]["snapshots"][0]["name"], "first");
    replug(cluster, "alpha");
    cluster.good(&["guest", "start", GUEST]);
    cluster.wait_for_line("alpha", "BOOTS [2,");
    let refusal = cluster.run(&["volume", "list", "alpha.img"]);
    assert!(
        String::from_utf8_lossy(&refusal.stderr).contains("have moved"),
        "{refusal:?}"
    );
}

#[test]
fn a_guest_with_a_sole_copy_is_restarted_if_its_disk_is_unplugged_under_load() {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let cluster = &single_board("ssd_sole", guest, "memory = 768\ndisk_bus = 'usb'\n");
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(cluster, "echo flushed | dd of=/dev/vdb conv=fsync");
    shell.run(cluster, "{ while dd if=/dev/urandom of=/dev/vdb bs=4k seek=1 count=999 oflag=direct 2>/dev/null; do :; done & }");
    shell = Console::after_boot(cluster, GUEST, || replug(cluster, "alpha"));
    shell.run(cluster, "head -c 7 /dev/vdb | grep -q flushed");
}

#[test]
fn a_guest_with_two_copies_outlives_the_unplugging_of_either_disk() {
    let package = Package::of([Writer::guest().volume_on_two("data").named(GUEST)]);
    let package = package
        .on(&BOARDS)
        .in_lab("smp = 1\nmemory = 640\ndisk_size = '256M'\ndisk_bus = 'usb'\n");
    let writer = Writer {
        cluster: start("ssd_replicas", &package, "3"),
    };
    writer.cluster.settles(GUEST);
    writer.settles();
    let owner = writer.cluster.owner(GUEST);
    let copies = writer.cluster.in_sync_boards(GUEST);
    writer.bears(|it| {
        replug(
            it,
            copies.iter().find(|it| *it != owner).expect("two copies"),
        )
    });
    writer.settles();
    writer.outlives(|it| replug(it, owner));
    writer.settles();
    writer.cluster.good(&["volume", "check", "data"]);
}
