//! A guest's volume on two or three boards: whatever board is lost, and when all are, what the guest was told to be on
//! its disk is there.

use std::fs;
use std::time::Duration;

use system::campaign::{campaign, kills, some};
use system::cluster::BOARDS;
use system::cluster_disks::{Disks, mark};
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, Guest, saw, seed};

/// Of the volume, and of a board, MiB.
const VOLUME: u32 = 32;
const MEMORY: u32 = 640;

/// Disks with space for four volumes.
fn disks() -> Disks<'static> {
    Disks::holding(4 * VOLUME)
}

/// Its volume has these keys, too.
fn writer(name: &str, keys: &str) -> Writer {
    let guest = Writer::guest().volume_on_two("data").key_of_device(keys);
    let cluster = Cluster::with_volume(name, guest, MEMORY, VOLUME, disks());
    let writer = Writer { cluster };
    writer.settles();
    writer
}

/// The board that runs the guest, and the other one of the first two.
fn first_two(cluster: &Cluster) -> [&'static str; 2] {
    match cluster.owner(GUEST) {
        "alpha" => ["alpha", "beta"],
        _ => ["beta", "alpha"],
    }
}

fn ends(writer: &Writer) {
    writer.settles();
    fs::remove_file(writer.cluster.ends_with_equal_copies()).expect("it was made");
}

#[test]
fn a_volume_on_two_boards_outlives_each_of_them_and_a_power_cut() {
    let name = "replicas";
    let cluster = Cluster::with_replicas(name, Writer::guest(), MEMORY, VOLUME);
    let writer = Writer { cluster };
    let (kills, seed) = (kills(0), seed());
    for _ in 0..2 {
        writer.settles();
        let [_, other] = first_two(&writer.cluster);
        writer.bears(|it| drop(it.good(&["migrate", GUEST, "--wait"])));
        assert_eq!(writer.cluster.owner(GUEST), other);
    }
    let mut lost = 0;
    for seed in (seed..).take(kills) {
        writer.settles();
        let owner = writer.cluster.owner(GUEST);
        writer.outlives(|it| lost += it.loses_power(&[owner], seed));
        writer.cluster.good(&["lab", "restart", owner]);
    }
    writer.settles();
    let files = writer.outlives(|cluster| {
        lost += cluster.loses_power(&BOARDS, seed);
        for board in BOARDS {
            cluster.good(&["lab", "restart", board]);
        }
    });
    ends(&writer);
    saw!(
        name,
        "{kills} owners lost their power, and then all boards, with {lost} sectors that were not flushed: {files} files on the disk, and both copies are the same"
    );
}

/// The two that stay may have got different parts of the owner's last writes. Neither is compared as a whole for that.
#[test]
fn a_volume_on_three_boards_keeps_two_copies_when_its_owner_is_lost() {
    let name = "replicas_three";
    let guest = Writer::guest().volume_on("data", 3);
    let guest = guest.key_of_device("min_copies = 2");
    let cluster = Cluster::with_volume(name, guest, MEMORY, VOLUME, disks());
    let (writer, kills) = (Writer { cluster }, kills(1));
    let cluster = &writer.cluster;
    let compared = || cluster.printed_by_guest(" KiB that were sent, and ");
    for seed in (seed()..).take(kills) {
        writer.settles();
        let (owner, before) = (cluster.owner(GUEST), compared());
        let whole = |all: &[u64]| {
            all.iter()
                .filter(|kib| **kib >= u64::from(VOLUME) << 10)
                .count()
        };
        writer.outlives(|cluster| {
            let behind = BOARDS
                .into_iter()
                .filter(|it| *it != owner)
                .nth(seed as usize % 2);
            let behind = behind.expect("there are two");
            cluster.good(&["lab", "faults", behind, "--to", "--delay", "30ms"]);
            writer.writes();
            cluster.loses_power(&[owner], seed);
            cluster.good(&["lab", "heal"]);
        });
        cluster.wait_for_reason("2 of 3 copies");
        writer.writes();
        cluster.good(&["lab", "restart", owner]);
        cluster.is_in_sync();
        assert_eq!(whole(&compared()), whole(&before), "{:?}", compared());
    }
    let configuration = cluster.folder().join("cluster.toml");
    let three = fs::read_to_string(&configuration).expect("it was written");
    let one = three
        .replace("min_copies = 2", "")
        .replace("copies = 3", "copies = 1");
    fs::write(&configuration, one).expect("it is written");
    let refused = cluster.run(&["apply", "--yes"]);
    let why = String::from_utf8_lossy(&refused.stderr);
    assert!(
        why.contains("run `hearth volume copies data 1` first"),
        "the copy that stays could fall behind: {refused:?}"
    );
    fs::write(&configuration, three).expect("it is written");
    let checked = cluster.good(&["volume", "check", "data"]);
    assert!(
        checked.contains("all three copies of data are the same"),
        "{checked}"
    );
    writer.bears(|cluster| {
        cluster.good(&["volume", "copies", "data", "2", "--yes"]);
        assert_eq!(cluster.good(&["volume", "list"]).matches("data").count(), 2);
        let found = cluster.good(&["apply", "--dry-run"]);
        assert!(found.contains("copies 2 -> 3"), "{found}");
        cluster.good(&["apply", "--yes"]);
        cluster.wait_for_reason("in sync on alpha, beta and gamma");
    });
    ends(&writer);
    saw!(
        name,
        "{kills} owners were lost; KiB compared: {:?}",
        compared()
    );
}

/// Nobody gives an order. The guest may not go on with one copy, and waits for the new one.
#[test]
fn a_lost_copy_is_made_anew_by_itself() {
    let writer = writer("replicas_lost", "min_copies = 2\nreplace_after = 8");
    let [owner, other] = first_two(&writer.cluster);
    writer.bears(|cluster| {
        cluster.good(&["lab", "kill", other]);
        cluster.wait_for_reason("until enough copies are in sync (min_copies = 2)");
        // What it was told before may still be on its way to its console.
        cluster.sleep(Duration::from_secs(1));
        let flushes = writer.flushes();
        cluster.sleep(Duration::from_secs(3));
        assert_eq!(writer.flushes(), flushes, "it goes on with one copy");
        cluster.wait_for_reason(&format!("in sync on {owner} and gamma"));
    });
    // The next disk of that board is too full, so the first board has its turn again.
    writer.bears(|cluster| {
        cluster.good(&["lab", "restart", other]);
        cluster.settles(GUEST);
        cluster.good(&["lab", "kill", "gamma"]);
        cluster.gets_disk("gamma", Disks::holding(0));
        let disk = cluster.disk("gamma");
        cluster.good(&["volume", "create", &disk.image(), "filler", "--size=16M"]);
        disk.is_ready();
        cluster.good(&["lab", "restart", "gamma"]);
        cluster.wait_for_reason("in sync on alpha and beta");
    });
    // That one's has room, and no volume.
    writer.bears(|cluster| {
        cluster.good(&["lab", "kill", other]);
        cluster.gets_disk(other, disks());
        cluster.good(&["lab", "restart", other]);
        cluster.wait_for_line(other, "disk: volume data is made");
    });
    writer.settles();
    writer.outlives(|cluster| {
        cluster.loses_power(&[owner], seed());
        cluster.good(&["lab", "restart", owner]);
    });
    ends(&writer);
}

/// The other copy's board is not heard, or is slow, or is lost again while it gets a whole copy. Then the guest's own
/// board is lost.
#[test]
fn a_copy_in_trouble_costs_no_write() {
    let writer = writer("replicas_trouble", "patience = 2");
    let troubles: [fn(&Cluster, &str); 3] = [
        |cluster, other| {
            cluster.good(&["lab", "faults", other, "--from", "--cut"]);
            cluster.wait_for_reason("1 of 2 copies");
            cluster.good(&["lab", "heal", other]);
        },
        |cluster, other| {
            cluster.good(&[
                "lab", "faults", other, "--to", "--rate", "2mbit", "--delay", "20ms",
            ]);
            cluster.sleep(Duration::from_secs(10));
            cluster.good(&["lab", "heal", other]);
        },
        |cluster, other| {
            cluster.good(&["lab", "kill", other]);
            cluster.gets_disk(other, disks());
            cluster.good(&["lab", "faults", other, "--to", "--rate", "10mbit"]);
            cluster.good(&["lab", "restart", other]);
            cluster.wait_for_reason(" % done");
            cluster.loses_power(&[other], seed());
            cluster.good(&["lab", "heal", other]);
            cluster.good(&["lab", "restart", other]);
        },
    ];
    for trouble in some(&troubles, 1) {
        let [owner, other] = first_two(&writer.cluster);
        writer.bears(|cluster| trouble(cluster, other));
        writer.settles();
        writer.outlives(|it| _ = it.loses_power(&[owner], seed()));
        writer.cluster.good(&["lab", "restart", owner]);
        writer.settles();
    }
    ends(&writer);
}

/// Its memory and its volume are of one moment, so its file system stays sound.
fn goes_back_to_its_file(writer: &Writer) {
    let cluster = &writer.cluster;
    writer.bears(|it| drop(it.good(&["guest", "save", GUEST, "--force"])));
    let restore = ["guest", "restore", GUEST, "--from", "db.hearth", "--force"];
    assert_eq!(
        cluster.run(&restore).status.code(),
        Some(3),
        "nobody was asked"
    );
    writer.bears(|it| drop(it.good(&[&restore[..], &["--yes"]].concat())));
    let listed = cluster.good(&["volume", "list"]);
    let has = |name| listed.contains(name);
    assert!(!has("saving") && !has("restoring"), "{listed}");
    let snapshots = cluster.good(&["guest", "snapshot", GUEST, "--list"]);
    assert!(snapshots.contains("before-restore-1"), "{snapshots}");
    fs::remove_file(cluster.folder().join("db.hearth")).expect("it was made");
}

#[test]
fn a_guest_is_saved_from_its_pools_and_restored_to_them() {
    let writer = writer("replicas_saved_pool", "");
    goes_back_to_its_file(&writer);
    writer.settles();
    let [owner, _] = first_two(&writer.cluster);
    writer.outlives(|it| _ = it.loses_power(&[owner], seed()));
    writer.cluster.good(&["lab", "restart", owner]);
    ends(&writer);
}

#[test]
fn a_copy_that_was_away_grows_by_itself() {
    let writer = writer("replicas_grown", "");
    let cluster = &writer.cluster;
    let [owner, other] = first_two(cluster);
    writer.bears(|it| _ = it.loses_power(&[other], seed()));
    let grow = ["volume", "grow", "data", "--size", "40M"];
    writer.outlives(|cluster| {
        cluster.good(&["guest", "stop", GUEST, "--wait"]);
        let said = cluster.good(&grow);
        assert!(
            said.contains(&format!("40 MiB on {owner}, and later on {other}")),
            "{said}"
        );
        cluster.good(&["guest", "start", GUEST]);
    });
    cluster.good(&["lab", "restart", other]);
    writer.settles();
    let copy = writer.cluster.ends_with_equal_copies();
    assert_eq!(fs::metadata(&copy).expect("it was made").len(), 40 << 20);
    fs::remove_file(copy).expect("it was made");
}

#[test]
fn a_local_volume_moves_with_its_guest_is_saved_and_gets_a_second_copy() {
    let guest = Writer::guest().with_volumes_on("alpha").volume("data");
    let cluster = Cluster::with_volume("replicas_local", guest, MEMORY, VOLUME, disks());
    let writer = Writer { cluster };
    let cluster = &writer.cluster;
    writer.writes();
    for to in ["beta", "alpha", "gamma"].into_iter().take(campaign(1, 3)) {
        writer.bears(|it| drop(it.good(&["migrate", GUEST, "--to", to])));
        cluster.wait_for_reason(&format!("a local volume of db is on {to}"));
        let listed = cluster.good(&["volume", "list"]);
        assert_eq!(listed.matches("data").count(), 1, "{listed}");
        let said = cluster.good(&["apply", "--dry-run"]);
        assert!(said.contains("matches its configuration"), "{said}");
    }
    goes_back_to_its_file(&writer);
    let owner = cluster.owner(GUEST);
    writer.bears(|it| drop(it.good(&["volume", "copies", "data", "2"])));
    writer.outlives(|it| _ = it.loses_power(&[owner], seed()));
    cluster.good(&["lab", "restart", owner]);
    ends(&writer);
}

#[test]
fn what_a_disk_cannot_read_or_has_lost_comes_from_the_other_copy() {
    const UNREADABLE: u64 = 500;
    const DAMAGED: u64 = 100;
    let cluster = Cluster::with_marked_volume("replicas_unread", 2, Some(UNREADABLE));
    if cluster.owner(GUEST) != "beta" {
        cluster.good(&["migrate", GUEST, "--to", "beta", "--wait"]);
    }
    reads_mark(&cluster, UNREADABLE);
    cluster.wait_for_line("beta", "is damaged, and was repaired from another copy");
    cluster.damages_blocks_with("beta", &mark(DAMAGED));
    reads_mark(&cluster, DAMAGED);
    cluster.wait_for_line(
        "beta",
        "409600 of volume data is damaged, and was repaired from another copy",
    );
    let log = cluster.log("beta");
    assert!(!log.contains("I/O error"), "{log}");
    cluster.good(&["volume", "check", "data"]);
}

/// Has the guest read a block of its marked volume.
fn reads_mark(cluster: &Cluster, block: u64) {
    let owner = cluster.owner(GUEST);
    let read =
        format!(r"\x1dndd if=/dev/vdb bs=4096 skip={block} count=1 iflag=direct | head -n 1\n");
    cluster.good(&["lab", "type", owner, &read]);
    cluster.wait_for_line(owner, mark(block).trim());
}

#[test]
fn a_block_that_two_disks_have_lost_comes_from_the_third() {
    const BLOCK: u64 = 100;
    let cluster = Cluster::with_marked_volume("replicas_third", 3, None);
    let owner = cluster.owner(GUEST);
    let others: Vec<_> = BOARDS.into_iter().filter(|it| *it != owner).collect();
    let check =
        || String::from_utf8(cluster.run(&["volume", "check", "data"]).stdout).expect("text");
    for board in [owner, others[0]] {
        cluster.damages_blocks_with(board, &mark(BLOCK));
    }
    reads_mark(&cluster, BLOCK);
    let found = check();
    assert!(
        found.contains(&format!("the disk of {} had lost 4 KiB", others[0])),
        "{found}"
    );
    assert!(check().contains("all three copies of data are the same"));
}

/// The checksums of a board that has restarted decide, with or without another copy.
#[test]
fn the_good_copy_wins_after_a_power_cut_and_over_an_old_card() {
    const BLOCK: u64 = 100;
    /// Two turns without a write, after which all checksums are durable and the cluster has confirmed the copies.
    const REST: Duration = Duration::from_secs(8);
    let guest = Guest::debian_on("root.ext4", GUEST, "shell")
        .quick()
        .volume_on_two("data");
    let cluster = Cluster::with_volume("replicas_good_copy", guest, MEMORY, 4, Disks::holding(16));
    let starts = || BOARDS.map(|it| cluster.log(it).matches("hearth-guest: vdb has").count());
    let restarts = |trouble: &dyn Fn()| {
        let before = starts();
        trouble();
        let is_back = cluster.until(WHOLE, || starts() != before);
        assert!(is_back, "{}", cluster.good(&["why", GUEST]));
    };
    let types = |line: &str, answer: &str| {
        let owner = cluster.owner(GUEST);
        cluster.good(&["lab", "type", owner, &format!(r"\x1dn{line}\n")]);
        cluster.wait_for_line(owner, answer);
    };
    let writes = |word: &str| {
        let write = format!("dd of=/dev/vdb bs=4096 seek={BLOCK} conv=sync,fsync");
        types(
            &format!("echo {word} | {write}; echo wrote-$(echo {word})"),
            &format!("wrote-{word}"),
        );
        cluster.sleep(REST);
    };
    let reads = |tag: &str, wanted: &str| {
        let read = format!("dd if=/dev/vdb bs=4096 skip={BLOCK} count=1 iflag=direct 2>/dev/null");
        types(
            &format!("echo {tag}=$({read} | head -c 3)."),
            &format!("{tag}={wanted}."),
        );
    };
    let all = |command| {
        BOARDS
            .iter()
            .for_each(|it| drop(cluster.good(&["lab", command, it])))
    };
    cluster.is_in_sync();
    cluster.wait_for_line(cluster.owner(GUEST), "hearth-guest: vdb has");
    writes("old");

    let [owner, _] = first_two(&cluster);
    let (card, standby) = (
        cluster.folder().join(format!("{owner}.img")),
        cluster.folder().join("card.bak"),
    );
    restarts(&|| {
        all("kill");
        fs::copy(&card, &standby).expect("it is copied");
        cluster.damages_blocks_with(owner, "old\n");
        all("restart");
    });
    cluster.is_in_sync();
    reads("repaired", "old");
    assert!(cluster.good(&["events"]).contains("repaired"));
    writes("new");

    restarts(&|| {
        all("kill");
        fs::copy(&standby, &card).expect("it is put back");
        all("restart");
    });
    cluster.is_in_sync();
    reads("kept", "new");
    let checked = cluster.good(&["volume", "check", "data"]);
    assert!(
        checked.contains("both copies of data are the same"),
        "{checked}"
    );

    let [owner, other] = first_two(&cluster);
    cluster.good(&["lab", "kill", other]);
    cluster.wait_for_reason("1 of 2 copies");
    cluster.damages_blocks_with(owner, "new\n");
    reads("alone", "");
    cluster.good(&["lab", "restart", other]);
    cluster.is_in_sync();
    cluster.run(&["volume", "check", "data"]);
    reads("checked", "new");
}

#[test]
fn a_volume_on_two_usb_disks_outlives_each_board_and_a_power_cut() {
    system::disk::on_usb(a_volume_on_two_boards_outlives_each_of_them_and_a_power_cut);
}
