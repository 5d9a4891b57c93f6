//! `hearth upgrade`: boards get another image, one after another, under a guest that a client speaks with.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use hearth_client::upgrade::Upgraded;
use system::cluster::{BOARDS, Cluster};
use system::loader::Loader;
use system::moves::comes_to;
use system::{Guest, Package, json, paths, saw};

/// Where an image has its name, by which boards tell it.
const NAME: usize = 64;
/// `wfi`, and back to it: a board that never says a word.
const HANGS: [u8; 8] = 0x17ff_ffff_d503_207f_u64.to_le_bytes();
/// Values that a client keeps in a Redis, and the length of each.
const VALUES: usize = 20;
const VALUE_BYTES: usize = 1000;
/// What the client does between two rounds of them.
const THINKS: Duration = Duration::from_millis(50);

/// The image under another name, and with other first instructions if they are given.
fn image(cluster: &Cluster, name: u8, begins: &[u8]) -> PathBuf {
    let mut image = fs::read(paths::image()).expect("the image is built before the tests");
    image[NAME] = image[NAME].wrapping_add(name);
    image[..begins.len()].copy_from_slice(begins);
    let file = cluster.folder().join(format!("{name}.img"));
    fs::write(&file, image).expect("an image");
    file
}

#[test]
fn guests_run_on_while_boards_get_another_image() {
    let test = "upgrade";
    let web = Guest::debian_on("root.ext4", "web", "redis-durable").with("hearth.ip=10.7.0.11/24");
    let package = Package::of([web.nic()]);
    let cluster = Cluster::up(test, package, "web", &["--smp=1", "--memory=768"]);
    cluster.wait_for_line(cluster.owner("web"), "hearth-guest: redis answers");
    let mut client = cluster.client("10.7.0.11:6379");
    client.keeps(VALUES, VALUE_BYTES, 0);

    let new = image(&cluster, 1, &[]).display().to_string();
    let words = ["upgrade", "--image", &new];
    let shown = cluster.good(&[&words[..], &["--dry-run"]].concat());
    for board in BOARDS {
        let line = format!("{board}: has another image");
        assert!(shown.contains(&line), "{shown}");
    }
    let mut upgrade = cluster.command(&[&words[..], &["--yes", "--json"]].concat());
    let upgrade = upgrade.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut upgrade = upgrade.spawn().expect("hearth started");
    let mut rounds = 0;
    while upgrade.try_wait().expect("an upgrade").is_none() {
        rounds += 1;
        client.keeps(VALUES, VALUE_BYTES, rounds);
        thread::sleep(THINKS);
    }
    let said = comes_to(upgrade, 0);
    assert!(json::parse::<Upgraded>(&said).complete, "{said}");
    client.has(VALUES, VALUE_BYTES, rounds);
    let stall = client.take_longest();
    let again = cluster.good(&words);
    assert!(again.contains("all boards have this image"), "{again}");

    // The board that is tried first ends in the image that it had, and no other is touched.
    let hangs = image(&cluster, 2, &HANGS).display().to_string();
    let upgrade = cluster.run(&[
        "upgrade",
        "--image",
        &hangs,
        "--yes",
        "--trial-timeout",
        "5",
    ]);
    let said = String::from_utf8_lossy(&upgrade.stdout);
    let course = String::from_utf8_lossy(&upgrade.stderr);
    assert_eq!(upgrade.status.code(), Some(1), "{said}{course}");
    for told in [
        "it runs its old image again",
        "The upgrade stops here; no board has the new image",
    ] {
        assert!(said.contains(told), "{said}{course}");
    }
    let again = cluster.good(&words);
    assert!(again.contains("all boards have this image"), "{again}");
    cluster.good(&["status", "--check"]);
    client.has(VALUES, VALUE_BYTES, rounds);
    saw!(
        test,
        "a client waited {stall:.1?} at the longest while three boards got another image"
    );
}

/// The lab's boards, of which the first has a card that its loader boots from.
fn with_a_card(cluster: &Cluster, loader: &Loader<'_>) -> PathBuf {
    let mut text = "[lab]\ncluster = 'cluster.toml'\nsmp = 1\nmemory = 384\n".to_string();
    for board in BOARDS {
        text += &format!("\n[[board]]\nname = '{board}'\n");
        if board == loader.board {
            text += &format!(
                "disk = '{board}.img'\nqemu = {:?}\n",
                loader.qemu_arguments()
            );
        }
    }
    let file = cluster.folder().join("lab.toml");
    fs::write(&file, text).expect("a description");
    file
}

/// Whether the cluster's key is in the frames that were captured.
fn told_to_all(cluster: &Cluster) -> bool {
    let read = |name| fs::read(cluster.folder().join(name)).expect("a file of the cluster");
    let digits = String::from_utf8(read("cluster.key")).expect("digits");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("a byte");
    let key: Vec<u8> = (0..32).map(|n| byte(2 * n)).collect();
    let frames = read("frames");
    assert!(frames.len() > 1 << 20, "the image went another way");
    frames.windows(key.len()).any(|part| part == key)
}

/// The card is one of `hearth flash`, and its loader is played by the test. The board writes the next image to the
/// other partition, and boots from that only after it was in the cluster with it.
#[test]
fn a_board_keeps_an_image_on_its_card_that_brought_it_into_the_cluster() {
    let test = "upgrade_card";
    let guest = Guest::bare_metal("answer", 1).with("ip=10.7.0.11").nic();
    let cluster = Cluster::new(test, &Package::of([guest]).on(&BOARDS));
    let [board, ..] = BOARDS;
    let loader = Loader {
        cluster: &cluster,
        board,
    };
    let [image, firmware] = [paths::image(), paths::material("start4.elf")];
    let firmware = firmware.parent().expect("a folder").display().to_string();
    let first = image.display().to_string();
    let card = format!("{board}.img");
    let flash = [
        "flash",
        "cluster.toml",
        "--board",
        board,
        "--force",
        "-o",
        &card,
    ];
    cluster.good(&[&flash[..], &["--image", &first, "--firmware", &firmware]].concat());
    assert_eq!(loader.sd_card().boots(true), 2);
    loader.set_boot_partition(2);
    let lab = with_a_card(&cluster, &loader).display().to_string();
    cluster.good(&["lab", "up", &lab, "--folder=lab", "--image", &first]);
    cluster.settles("answer");

    let upgrade = |image: &str, timeout| {
        let words = ["upgrade", "--board", board, "--yes", "--image", image];
        let more = ["--firmware", &firmware, "--trial-timeout", timeout];
        let mut upgrade = cluster.command(&[&words[..], &more[..]].concat());
        let upgrade = upgrade.stdout(Stdio::piped()).stderr(Stdio::piped());
        upgrade.spawn().expect("hearth started")
    };
    let restarts = || {
        let ended = || cluster.good(&["lab", "list"]).contains("turned itself off");
        assert!(cluster.until(Duration::from_secs(300), ended), "no restart");
    };
    let new = self::image(&cluster, 1, &[]).display().to_string();
    cluster.good(&["lab", "capture", "frames"]);
    let upgraded = upgrade(&new, "120");
    restarts();
    cluster.good(&["lab", "capture", "--end"]);
    assert!(
        !told_to_all(&cluster),
        "the cluster's key is on the network"
    );
    assert_eq!(loader.sd_card().boots(false), 2, "it was not kept yet");
    assert_eq!(loader.boot(true), 3);
    comes_to(upgraded, 0);
    let text = loader.sd_card().file(1, "autoboot.txt");
    assert_eq!(
        String::from_utf8_lossy(&text).trim_end(),
        "boot_partition=3"
    );

    // One that hangs is tried once.
    let hangs = self::image(&cluster, 2, &HANGS).display().to_string();
    let upgraded = upgrade(&hangs, "5");
    restarts();
    assert_eq!(loader.boot(true), 2);
    cluster.sleep(Duration::from_secs(8));
    // The board's watchdog restarts it.
    assert_eq!(loader.boot(false), 3);
    let said = comes_to(upgraded, 1);
    assert!(said.contains("it runs its old image again"), "{said}");
    let again = cluster.good(&["upgrade", "--board", board, "--image", &new]);
    assert!(again.contains("has this image"), "{again}");
    // What was tried is forgotten.
    let text = || loader.sd_card().file(1, "autoboot.txt");
    let usual = || String::from_utf8_lossy(&text()).trim_end() == "boot_partition=3";
    assert!(cluster.until(Duration::from_secs(20), usual));
    let _ = fs::remove_file(cluster.folder().join(card)); // It is only in the way.
}
