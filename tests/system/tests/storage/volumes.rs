//! Volumes of a cluster that runs: made of images, copied while their guest writes, written to files and back.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use system::cluster::BOARDS;
use system::cluster_disks::{Disks, mark};
use system::writer::Writer;
use system::{Cluster, Guest, Package, paths, saw};

/// All is as it should be again within this.
const WHOLE: Duration = Duration::from_secs(120);
/// The guest has said so often that all is on its disk, before it is copied.
const FLUSHES: usize = 6;
const FLUSHED: &str = "hearth-guest: flushed ";
const GOES_ON: &str = "hearth-guest: goes on from ";
const CHECKED: &str = "hearth-guest: check ended with ";
const COUNT: &str = ", count ";
/// The guest says that all is on its disk behind so many files.
const FILES: u64 = 8;
/// Of the volume for data, bytes.
const DATA: u64 = 32 << 20;

/// The start of a file on the root volume that the guest never writes.
const UNUSED_FILE: &str = "127.0.0.1 localhost";

/// The guest whose root and data are volumes of two boards, made of images.
fn database(volume: &str) -> Guest {
    let root = Writer::guest().kept_in("root", 2);
    let data = root.volume_on_two(volume);
    data.key_of_device("image = \"data.img\"")
}

/// Whether a board has a copy of the guest's volumes that is in step.
fn is_in_sync(cluster: &Cluster, board: &str) -> bool {
    cluster.in_sync_boards("db").iter().any(|it| it == board)
}

#[test]
fn volumes_are_made_of_images_and_copied_while_their_guest_writes() {
    let name = "volumes";
    let cluster = Cluster::new(name, &Package::of([database("data")]).on(&BOARDS));
    let file = |file: &str| cluster.folder().join(file);
    for board in BOARDS {
        cluster.gets_disk(board, Disks::holding(240));
    }
    let data = File::create(file("data.img")).and_then(|data| data.set_len(DATA));
    data.expect("a file of zeros");
    let image = paths::image().display().to_string();
    let options = ["--smp", "1", "--memory", "640", "--folder", "lab"];
    let disks = ["--disk-size", "256M", "--image", &image];
    cluster.good(&[&["up", "cluster.toml"], &options[..], &disks].concat());

    let owner = cluster.owner("db");
    assert!(cluster.until(WHOLE, || cluster.numbers(owner, FLUSHED).len() >= FLUSHES));
    cluster.has_booted("db", 1);
    let flushed = || cluster.numbers(owner, FLUSHED);
    let before = flushed().into_iter().max().unwrap_or(0);
    let made = cluster.good(&["volume", "snapshot", "data", "then"]);
    assert!(made.contains(owner), "{made}");
    // It has written all the time, and goes on.
    let newest = || flushed().into_iter().max().unwrap_or(0);
    let copied = newest();
    assert!(cluster.until(WHOLE, || newest() > copied));
    let after = newest();

    // Another guest looks at the copy. Its root is a volume, too, which is made for it.
    let judge = Guest::debian_on("root.ext4", "judge", "check")
        .quick()
        .with_volumes_on(owner);
    let judge = judge.kept_in("judge", 1).volume("then");
    let describe = |guests: Vec<Guest>| {
        let text = Package::of(guests).on(&BOARDS).configuration();
        fs::write(file("cluster.toml"), text).expect("the description");
        cluster.good(&["apply", "--yes", "--restart"]);
    };
    describe(vec![database("data"), judge]);
    let found = |what| cluster.numbers(owner, what).into_iter().next();
    assert!(cluster.until(WHOLE, || found(COUNT).is_some()));
    let (status, count) = (found(CHECKED), found(COUNT));
    assert!(matches!(status, Some(0 | 1)), "e2fsck said {status:?}");
    let count = count.expect("it was said");
    assert!(
        (before..after + FILES).contains(&count),
        "{count} files of {before} to {after}"
    );

    // What is written to a file and made a volume again is the same.
    let refused = cluster.run(&["volume", "export", "data", "live.img"]);
    assert_eq!(refused.status.code(), Some(3), "its guest runs");
    cluster.good(&["guest", "stop", "judge", "--wait"]);
    let export = |volume, file| cluster.good(&["volume", "export", volume, file, "--force"]);
    export("then", "then.img");
    cluster.good(&[
        "volume", "create", "again", "--from", "then.img", "--board", "gamma",
    ]);
    export("again", "again.img");
    let mut same = Command::new("cmp");
    same.current_dir(cluster.folder());
    let same = same.args(["then.img", "again.img"]).output();
    let same = same.expect("cmp started");
    assert!(same.status.success(), "{same:?}");
    let twice = |name| ["volume", "create", name, "--size", "1M", "--copies", "2"];
    let made = cluster.good(&twice("ahead"));
    // The pools with the most free space come first.
    assert!(made.contains("on gamma and"), "{made}");
    let refused = cluster.run(&twice("again"));
    assert_eq!(refused.status.code(), Some(3), "gamma has one: {refused:?}");

    let is_whole = cluster.until(WHOLE, || cluster.in_sync_boards("db").len() == 2);
    assert!(is_whole, "{}", cluster.good(&["why", "db"]));

    // The other board's disk forgets a block, which shows while the guest writes.
    let check = || cluster.run(&["volume", "check", "root"]).status.code();
    assert_eq!(check(), Some(0), "both copies are the same");
    let other = BOARDS
        .iter()
        .find(|it| is_in_sync(&cluster, it) && **it != owner);
    cluster.damages_blocks_with(other.expect("there are two copies"), UNUSED_FILE);
    assert_eq!(check(), Some(1), "a block differs");
    assert_eq!(
        check(),
        Some(0),
        "its checksum has shown which copy is right"
    );

    // The guest goes back to the copy, which the other board lacks.
    cluster.good(&["guest", "delete", "judge"]);
    let goes_on = || {
        let all = BOARDS
            .iter()
            .flat_map(|board| cluster.numbers(board, GOES_ON));
        all.collect::<Vec<_>>()
    };
    let starts = goes_on().len();
    describe(vec![database("then")]);
    assert!(cluster.until(WHOLE, || goes_on().len() > starts));
    assert!(goes_on().contains(&count), "{:?}: {count}", goes_on());
    let is_whole = cluster.until(WHOLE, || cluster.in_sync_boards("db").len() == 2);
    assert!(is_whole, "{}", cluster.good(&["why", "db"]));
    let (owner, starts) = (cluster.owner("db"), goes_on().len());
    cluster.good(&["lab", "kill", owner]);
    assert!(cluster.until(WHOLE, || goes_on().len() > starts));

    // That board is gone for good: a third one gets a copy, and then the guest.
    cluster.good(&["migrate", "db", "--to", "gamma", "--wait"]);
    assert_eq!(cluster.owner("db"), "gamma");
    let newest = || cluster.numbers("gamma", FLUSHED).into_iter().max();
    let copied = newest();
    assert!(cluster.until(WHOLE, || newest() > copied));
    for made in ["then.img", "again.img", "data.img"] {
        fs::remove_file(file(made)).expect("it was made");
    }
    saw!(
        name,
        "a copy with {count} files, of a disk that had {before} before and {after} afterwards"
    );
}

#[test]
fn no_export_copies_a_damaged_block_without_a_word() {
    const BLOCK: u64 = 140;
    let cluster = Cluster::with_marked_volume("volumes_damage", 2, None);
    let fails = |words: &str, code, with: &str| {
        let output = cluster.run(&words.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.code() == Some(code) && said.contains(with),
            "{words}: {said}"
        );
    };
    cluster.good(&["volume", "snapshot", "data", "monday"]);
    cluster.good(&["guest", "stop", "db", "--wait"]);

    // One copy is damaged while the guest is stopped: the other one is read.
    cluster.damages_blocks_with(BOARDS[0], &mark(BLOCK));
    cluster.good(&["volume", "export", "data", "out.img", "--force"]);
    let exported = fs::read(cluster.folder().join("out.img")).expect("it was written");
    assert!(exported[BLOCK as usize * 4096..].starts_with(mark(BLOCK).as_bytes()));

    // Both are, also after the volume has grown, and so is the snapshot that shares the block.
    for board in &BOARDS[..2] {
        cluster.damages_blocks_with(board, &mark(120));
    }
    let place = "4 KiB at byte 491520 of volume";
    fails("volume export data out.img --force", 3, place);
    cluster.good(&["volume", "grow", "data", "--size", "5M"]);
    fails("volume export data out.img --force", 3, place);
    fails("volume export data out.img --force --salvage", 1, place);
    fails("volume export monday out.img --force", 3, place);
}
