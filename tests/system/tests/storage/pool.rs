//! Volumes in storage pools, as a Debian guest sees them: snapshots, clones, discards, growth and damage.

use std::fs;

use serde_json::Value;
use system::cluster::BOARDS;
use system::cluster_disks::Disks;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Guest, Package, json, paths, seed};

const MIB: u64 = 1 << 20;

/// Starts a shell whose `/dev/vdb` is the volume `data`, of 32 MiB.
fn start(test: &str, copies: u8) -> (Cluster, Console) {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let guest = guest.with_volumes_on("alpha").volume_on("data", copies);
    let cluster = Cluster::with_volume(test, guest, 768, 32, Disks::holding(96));
    let shell = Console::of_shell(&cluster, GUEST);
    if copies > 1 {
        cluster.is_in_sync();
    }
    (cluster, shell)
}

/// Writes 4 MiB in pieces of any size, each with its offset and `generation`, and reads them back.
fn write(generation: u8) -> String {
    format!(
        "fio --name=v --filename=/dev/vdb --size=4m --rw=randwrite --bsrange=512-96k --iodepth=8 --ioengine=libaio \
         --direct=1 --end_fsync=1 --verify=pattern --verify_pattern=0x{generation:02x}%o --verify_state_save=0 >/dev/null"
    )
}

/// Only reads what [`write`] wrote.
fn verify(generation: u8) -> String {
    write(generation) + " --verify_only"
}

fn boards_with_snapshot(cluster: &Cluster, name: &str) -> usize {
    let listed = cluster.good(&["guest", "snapshot", GUEST, "--list", "--json"]);
    let snapshots: Vec<Value> = json::field(listed, "/snapshots");
    let found = snapshots.iter().find(|it| it["name"] == name);
    found
        .and_then(|it| it["boards"].as_array())
        .map_or(0, Vec::len)
}

fn rolls_back(cluster: &Cluster, snapshot: &str) -> Console {
    Console::after_boot(cluster, GUEST, || {
        _ = cluster.good(&["guest", "rollback", GUEST, snapshot, "--yes"])
    })
}

#[test]
fn snapshots_outlive_a_board_and_a_rollback_can_be_undone() {
    let (cluster, mut shell) = start("pool_snapshots", 2);
    let cluster = &cluster;
    shell.run(cluster, &write(1));
    cluster.good(&["guest", "snapshot", GUEST, "first"]);
    shell.run(cluster, &write(2));

    let owner = cluster.owner(GUEST);
    shell = Console::after_boot(cluster, GUEST, || _ = cluster.loses_power(&[owner], seed()));
    shell.run(cluster, &verify(2));
    shell = rolls_back(cluster, "first");
    shell.run(cluster, &format!("{} && ! {} 2>&1", verify(1), verify(2)));

    // The board that was away gets the rollback, and the snapshot that it has kept.
    cluster.good(&["lab", "restart", owner]);
    cluster.is_in_sync();
    assert_eq!(boards_with_snapshot(cluster, "before-rollback-1"), 2);
    cluster.good(&["migrate", GUEST, "--to", owner, "--wait"]);
    shell.run(cluster, &verify(1));
    shell = rolls_back(cluster, "before-rollback-1");
    shell.run(cluster, &verify(2));
    cluster.is_in_sync();

    let difference = cluster.good(&[
        "volume",
        "diff",
        "data",
        "first",
        "before-rollback-1",
        "--json",
    ]);
    assert!(
        (3 * MIB..=4 * MIB).contains(&json::field(&difference, "/changed_bytes")),
        "{difference}"
    );
    cluster.good(&["guest", "snapshot", GUEST, "first", "--delete", "--yes"]);
    assert_eq!(boards_with_snapshot(cluster, "first"), 0);
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
    for board in &BOARDS[..2] {
        cluster.good(&["volume", "check", &cluster.disk(board).image()]);
    }
}

/// On boards that encrypt, the second core replicates while the first keeps the deadlines and changes the devices.
#[test]
fn an_encrypted_volume_is_replicated_by_the_second_core_through_a_move_and_a_power_cut() {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick();
    let guest = guest.with_volumes_on("alpha").volume_on("data", 2);
    let package = Package::of([guest.named(GUEST)]).on(&BOARDS).encrypted();
    let disks = Disks {
        cores: 2,
        ..Disks::holding(96)
    };
    let cluster = &Cluster::on_disks("pool_encrypted", &package, 768, disks);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster.good(&["volume", "create", "data", "--size", "32M"]);
    cluster.settles(GUEST);
    let mut shell = Console::of_shell(cluster, GUEST);
    cluster.is_in_sync();
    shell.run(cluster, &write(1));
    cluster.good(&["guest", "snapshot", GUEST, "first"]);
    cluster.good(&["volume", "grow", "data", "--size", "48M"]);

    shell.run(cluster, &format!("{{ {} & }}", write(2)));
    cluster.good(&["migrate", GUEST, "--to", "beta", "--wait"]);
    shell.run(cluster, "wait $!");

    shell = Console::after_boot(cluster, GUEST, || {
        _ = cluster.loses_power(&["beta"], seed())
    });
    shell.run(cluster, &verify(2));
    shell.run(cluster, &write(3));
    cluster.good(&["lab", "restart", "beta"]);
    cluster.is_in_sync();
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
}

fn trims_and_grows(test: &str, copies: u8) {
    let (cluster, mut shell) = start(test, copies);
    let cluster = &cluster;
    let all_copies_use = |mib: std::ops::Range<u64>| {
        let used = |board| {
            cluster.listed_disk(board)["volumes"][0]["used_bytes"]
                .as_u64()
                .expect("a number")
        };
        let is_so = || {
            BOARDS[..copies.into()]
                .iter()
                .all(|board| mib.contains(&(used(board) / MIB)))
        };
        assert!(
            cluster.until(WHOLE, is_so),
            "{mib:?}: {}",
            cluster.good(&["volume", "list"])
        );
    };
    shell.run(cluster, "/usr/sbin/mke2fs -q -t ext4 -b 4096 /dev/vdb && mount /dev/vdb /data && echo kept >/data/small");
    shell.run(
        cluster,
        "dd if=/dev/urandom of=/data/large bs=1M count=12 && sync",
    );
    all_copies_use(12..20);
    shell.run(cluster, "rm /data/large && sync && fstrim /data");
    all_copies_use(0..8);

    cluster.good(&["volume", "grow", "data", "--size", "64M"]);
    shell.run(
        cluster,
        "until grep -qx 131072 /sys/block/vdb/size; do sleep 0.1; done; resize2fs /dev/vdb",
    );
    shell.run(cluster, "fallocate -l 40M /data/larger && umount /data");
    cluster.good(&["migrate", GUEST, "--to", "beta", "--wait"]);
    shell.run(
        cluster,
        "/usr/sbin/e2fsck -fn /dev/vdb && mount /dev/vdb /data && grep kept /data/small",
    );
    cluster.has_booted(GUEST, 1);
}

#[test]
fn a_local_volume_is_trimmed_and_grows_under_its_file_system() {
    trims_and_grows("pool_local", 1);
}

#[test]
fn a_replicated_volume_is_trimmed_and_grows_under_its_file_system() {
    trims_and_grows("pool_replicated", 2);
}

#[test]
fn a_guest_boots_from_a_template_and_its_clone_goes_its_own_way() {
    let idle = || Guest::bare_metal("answer", 1).nic();
    let package = Package::of([idle()]).on(&BOARDS);
    let cluster = &Cluster::on_disks("pool_clones", &package, 1024, Disks::holding(256));
    cluster.settles("answer");
    cluster.good(&[
        "image",
        "add",
        "debian",
        &paths::material("root.ext4").display().to_string(),
    ]);
    let guest = Guest::debian_without_root(GUEST, "shell")
        .quick()
        .volume_on_two("root");
    let guest = guest.key_of_device("template = \"debian\"").nic();
    let configuration = Package::of([idle(), guest]).on(&BOARDS).configuration();
    fs::write(cluster.folder().join("cluster.toml"), configuration).expect("it is written");
    let mut original =
        Console::after_boot(cluster, GUEST, || _ = cluster.good(&["apply", "--yes"]));
    original.run(cluster, "echo original >/data/name && sync");
    cluster.is_in_sync();

    let mut clone = Console::after_boot(cluster, "test", || {
        _ = cluster.good(&["guest", "clone", GUEST, "test"])
    });
    clone.run(
        cluster,
        "grep original /data/name && echo clone >/data/name && sync",
    );
    cluster.good(&["image", "delete", "debian", "--yes"]);
    let read = "echo 3 >/proc/sys/vm/drop_caches; redis-cli -v >/dev/null && cat /data/name";
    assert!(original.run(cluster, read).ends_with("original"));
    assert!(clone.run(cluster, read).ends_with("clone"));
    let mac = "cat /sys/class/net/eth0/address";
    assert_ne!(original.run(cluster, mac), clone.run(cluster, mac));
    assert!(cluster.until(WHOLE, || cluster.in_sync_boards("test").len() == 2));
}

#[test]
fn a_guest_leaves_its_full_pool_and_deleting_a_snapshot_brings_that_copy_back() {
    const FILL: &str = "dd if=/dev/urandom of=/dev/vdb bs=1M seek=4 count=16 conv=fsync";
    let (cluster, mut shell) = start("pool_full_owner", 2);
    let cluster = &cluster;
    shell.run(cluster, &write(1));
    // The first snapshot holds space of its own, and the second makes overwriting need more.
    for name in ["large", "shared"] {
        shell.run(cluster, FILL);
        cluster.good(&["guest", "snapshot", GUEST, name]);
    }
    let owner = cluster.owner(GUEST);
    cluster.nearly_fills_pool(owner);
    // Otherwise this board would take the copy over.
    cluster.nearly_fills_pool("gamma");
    let mut shell = Console::after_boot(cluster, GUEST, move || {
        shell.types(FILL);
        cluster.wait_for_line(owner, "fails over to another copy");
    });
    assert_ne!(cluster.owner(GUEST), owner);
    let events = cluster.good(&["events", "--json"]);
    assert!(events.contains("pool_full"), "{events}");
    shell.run(cluster, &format!("{} && {FILL}", verify(1)));
    // The full board cannot follow this until it has deleted the snapshot.
    cluster.good(&["volume", "grow", "data", "--size", "36M"]);
    cluster.wait_for_reason("no free space");

    for name in ["shared", "large"] {
        cluster.good(&["guest", "snapshot", GUEST, name, "--delete", "--yes"]);
    }
    cluster.is_in_sync();
    assert_eq!(boards_with_snapshot(cluster, "large"), 0);
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
}

fn write_block(block: u32, text: &str) -> String {
    format!("echo {text} | dd of=/dev/vdb bs=4096 seek={block} conv=sync,fsync")
}

fn read_block(block: u32) -> String {
    format!("dd if=/dev/vdb of=/tmp/block bs=4096 skip={block} count=1 iflag=direct")
}

#[test]
fn a_damaged_block_of_a_local_volume_is_an_error_until_it_is_overwritten() {
    let (cluster, mut shell) = start("pool_local_damage", 1);
    let cluster = &cluster;
    shell.run(cluster, &write_block(100, "precious"));
    cluster.good(&["volume", "check", "data"]);
    cluster.damages_blocks_with("alpha", "precious");
    assert_eq!(
        cluster.run(&["volume", "check", "data"]).status.code(),
        Some(1)
    );
    shell.run(
        cluster,
        &format!("! {} && {}", read_block(100), read_block(101)),
    );
    cluster.wait_for_reason("4 KiB at byte 409600 of volume data");
    shell.run(
        cluster,
        &format!("{} && {}", write_block(100, "again"), read_block(100)),
    );
    cluster.good(&["volume", "check", "data"]);
    cluster.good(&["status", "--check"]);
}

#[test]
fn the_good_copy_wins_over_damage_and_over_an_old_card() {
    let (cluster, mut shell) = start("pool_damage", 2);
    let cluster = &cluster;
    let has = |block, text| format!("{} && grep -q {text} /tmp/block", read_block(block));
    shell.run(cluster, &write_block(100, "only-in-the-snapshot"));
    cluster.good(&["guest", "snapshot", GUEST, "kept"]);
    shell.run(cluster, &write_block(100, "precious"));
    cluster.damages_blocks_with("alpha", "precious");
    shell.run(cluster, &has(100, "precious"));
    for board in &BOARDS[..2] {
        cluster.damages_blocks_with(board, "only-in-the-snapshot");
        assert_eq!(
            cluster.run(&["volume", "check", "data"]).status.code(),
            Some(1)
        );
        let is_repaired = cluster.until(WHOLE, || {
            cluster.run(&["status", "--check"]).status.success()
        });
        assert!(is_repaired, "{}", cluster.good(&["status"]));
        cluster.good(&["volume", "check", "data"]);
    }

    let (card, old_card) = (
        cluster.disk("alpha").image(),
        cluster.folder().join("old.img"),
    );
    fs::copy(&card, &old_card).expect("it is copied");
    shell.run(cluster, &write_block(100, "newer"));
    shell = Console::after_boot(cluster, GUEST, || {
        BOARDS
            .iter()
            .for_each(|it| _ = cluster.good(&["lab", "kill", it]));
        fs::rename(old_card, card).expect("it is put back");
        BOARDS
            .iter()
            .rev()
            .for_each(|it| _ = cluster.good(&["lab", "restart", it]));
    });
    shell.run(cluster, &has(100, "newer"));
    cluster.is_in_sync();
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
}

#[test]
fn snapshots_on_usb_disks_outlive_a_board() {
    system::disk::on_usb(snapshots_outlive_a_board_and_a_rollback_can_be_undone);
}
