//! Boards with USB disks.

use std::fs;

use system::cluster::BOARDS;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, Guest, Package, paths};

const PAUSED: &str = "the disk does not answer";
const RESUMED: &str = "and nothing was lost";
const USB_LAB: &str = "smp = 1\nmemory = 768\ndisk_size = '256M'\ndisk_bus = 'usb'\n";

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

/// Unplugs a board's disk until the board has noticed and `is_time` to return it, and waits until it has resumed.
fn replug_when(cluster: &Cluster, board: &str, is_time: impl Fn() -> bool) {
    let count = |line| cluster.log(board).matches(line).count();
    let before = [PAUSED, RESUMED].map(count);
    cluster.good(&["lab", "unplug-disk", board]);
    assert!(cluster.until(WHOLE, || count(PAUSED) > before[0] && is_time()));
    cluster.good(&["lab", "plug-disk", board]);
    assert!(cluster.until(WHOLE, || count(RESUMED) > before[1]));
}

fn replug(cluster: &Cluster, board: &str) {
    replug_when(cluster, board, || true);
}

#[test]
fn a_board_moves_to_its_ssd_and_takes_it_back_after_it_was_unplugged() {
    let package = Package::of([Guest::bare_metal("boots", 1).volume("data").named(GUEST)])
        .on(&["alpha"])
        .in_lab("smp = 1\nmemory = 384\ndisk_size = '256M'\nssd_size = '1G'\n");
    let cluster = &start("ssd_move", &package, "1");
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
fn a_guest_with_a_sole_copy_waits_if_its_disk_is_unplugged_under_load() {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let package = Package::of([guest.with_volumes_on("alpha").volume("data")]);
    let cluster = &start("ssd_sole", &package.on(&BOARDS).in_lab(USB_LAB), "3");
    cluster.settles(GUEST);
    let mut shell = Console::of_shell(cluster, GUEST);
    shell.run(cluster, "echo flushed | dd of=/dev/vdb conv=fsync");
    let write = "dd if=/dev/urandom of=/dev/vdb bs=4k seek=1 count=999 oflag=direct 2>/dev/null";
    shell.run(cluster, &format!("{{ while {write}; do :; done & }}"));
    replug(cluster, "alpha");
    // The loop would have ended at an error, and a reboot would have forgotten it.
    shell.run(cluster, "kill $!");
    shell.run(cluster, "head -c 7 /dev/vdb | grep -q flushed");
}

#[test]
fn a_guest_with_two_copies_outlives_the_unplugging_of_either_disk() {
    let package = Package::of([Writer::guest().volume_on_two("data").named(GUEST)]);
    let package = package.on(&BOARDS).in_lab(USB_LAB);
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
    let has_left = || {
        writer
            .cluster
            .good(&["events"])
            .contains("its board's disk failed")
    };
    writer.bears(|it| replug_when(it, owner, has_left));
    writer.settles();
    writer.cluster.good(&["volume", "check", "data"]);
}
