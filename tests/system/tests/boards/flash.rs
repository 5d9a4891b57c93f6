//! Cards for the Raspberry Pi 4: what `hearth flash` puts on them, and that a board boots it.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use system::card::SdCard;
use system::loader::{with_reset_status, with_seed};
use system::monitor::Monitor;
use system::programs::{hearth, is_clean};
use system::writer::Writer;
use system::{Board, Guest, Machine, Package, paths, saw};

/// A quiet machine needs some seconds for Debian on its disk, and as many for a hundred files.
const LIMIT: Duration = Duration::from_secs(240);
/// The board dies when its guest has said so often that all is on its disk.
const FLUSHES: u32 = 12;
const REPORTED: &str = "hearth.log on the SD card now has the crash report";

/// The image of a card, until it is dropped.
struct Image(PathBuf);

impl Drop for Image {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0); // It is only in the way.
    }
}

/// The card that `hearth flash` makes of a description, for its only board or the one that is named.
fn flash(test: &str, text: &str, board: &[&str]) -> Image {
    let stem = paths::results().join(test);
    let configuration = stem.with_extension("toml");
    fs::write(&configuration, text).expect("the description written");
    let image = Image(stem.with_extension("img"));
    let firmware = paths::material("start4.elf");
    let output = Command::new(paths::tool())
        .arg("flash")
        .arg(configuration)
        .args(board)
        .args(["--force", "-o"])
        .arg(&image.0)
        .arg("--image")
        .arg(paths::image())
        .arg("--firmware")
        .arg(firmware.parent().expect("a folder"))
        .output()
        .expect("hearth flash started");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{said}");
    assert!(said.contains("Raspberry Pi only"), "no licence: {said}");
    image
}

/// QEMU has no firmware: it is given what the firmware would load, from the card, with a random seed for this boot.
fn boot_card(test: &str, image: &Image, machine: Machine, seed: u32) -> Board {
    boot_card_with(test, image, machine, |tree| with_seed(tree, seed), &[])
}

/// The same with any change to the device tree, and with more arguments for QEMU.
fn boot_card_with(
    test: &str,
    image: &Image,
    machine: Machine,
    change_tree: impl FnOnce(&[u8]) -> Vec<u8>,
    arguments: &[String],
) -> Board {
    let card = SdCard::open(&image.0);
    let boots = card.boots(false);
    let config = card.config(boots);
    let load = |option: &str, bytes: &[u8], file: &str| {
        let copy = paths::results().join(format!("{test}-{file}"));
        fs::write(&copy, bytes).expect("a file of the card");
        [option.to_owned(), shown(&copy)]
    };
    let file = |name: &str| card.file(boots, name);
    let tree = change_tree(&file(&config.device_tree));
    let mut more = load("-kernel", &file(&config.kernel), &config.kernel).to_vec();
    more.extend(load("-dtb", &tree, &config.device_tree));
    more.extend(load("-initrd", &file(&config.initramfs), &config.initramfs));
    let drive = format!("if=sd,format=raw,file={}", shown(&image.0));
    more.extend(["-drive".into(), drive]);
    more.extend_from_slice(arguments);
    Board::boot_with(test, machine, None, &more)
}

#[test]
fn a_card_has_what_a_pi_loads() {
    let name = "flash_files";
    let package = Package::of([Guest::bare_metal("psci", 4)]);
    let image = flash(name, &package.configuration(), &[]);
    // A package has its description's date, so that is not written a second time.
    let [configuration, packed] = ["toml", "cpio"].map(|kind| image.0.with_extension(kind));
    hearth(&["pack", &shown(&configuration), "-o", &shown(&packed)]);
    let card = SdCard::open(&image.0);
    let boots = card.boots(false);
    for name in [
        "start4.elf",
        "fixup4.dat",
        "bcm2711-rpi-4-b.dtb",
        "LICENCE.broadcom",
    ] {
        let is_same = card.file(boots, name) == fs::read(paths::material(name)).unwrap();
        assert!(is_same, "{name} is another");
    }
    let config = card.config(boots);
    assert!(config.is_64_bit);
    assert_eq!(config.watchdog, Some(10));
    let firmware = card.file(boots, "start4.elf");
    for key in &config.keys {
        let is_known = firmware.windows(key.len()).any(|it| it == key.as_bytes());
        assert!(is_known, "this firmware does not know {key}");
    }
    assert!(
        card.file(boots, &config.initramfs) == fs::read(packed).unwrap(),
        "another package"
    );
    assert!(card.names(boots).contains(&config.device_tree));

    // The package comes behind the file, and so the file has all the memory that the image takes.
    let (kernel, image) = (
        card.file(boots, &config.kernel),
        fs::read(paths::image()).unwrap(),
    );
    let memory = u64::from_le_bytes(image[16..24].try_into().unwrap());
    assert!(kernel.starts_with(&image) && kernel.len() as u64 >= memory);
    assert!(kernel[image.len()..].iter().all(|byte| *byte == 0));

    // Every loader understands this, and has nothing else to boot.
    let autoboot = String::from_utf8(card.file(1, "autoboot.txt")).unwrap();
    assert_eq!(autoboot.trim_end(), "boot_partition=2");
    assert_eq!(
        card.names(3),
        [""; 0],
        "files in the partition for upgrades"
    );
}

/// A board of a cluster boots from its card alone, as often as it likes, and is killed in the middle of its work. The
/// other board is off: of two without a witness one votes, and QEMU's Pi has no network.
#[test]
fn a_pi_boots_from_its_card_and_finds_there_what_it_left() {
    let name = "flash_boot";
    let writer = Writer::guest().volume("data");
    let package = Package::of([writer]).on(&["alpha", "beta"]);
    // A board knows its memory by its address, which is random without a network card.
    let alpha = "name = \"alpha\"\n";
    let text = package.configuration();
    let text = text.replace(alpha, &format!("{alpha}mac = \"02:00:5e:10:20:30\"\n"));
    let image = flash(name, &text, &["--board", "alpha"]);
    let path = shown(&image.0);
    hearth(&["volume", "create", &path, "data", "--size", "64M"]);

    let boot = |seed| boot_card(name, &image, Machine::raspi4b(), seed);
    let mut killed = boot(1);
    killed.expect("board alpha of cluster tests", LIMIT);
    killed.expect("cluster: this board leads", LIMIT);
    let mut last = String::new();
    for _ in 0..FLUSHES {
        last = killed.expect("hearth-guest: flushed ", LIMIT);
    }
    drop(killed);
    let flushed = number(&last);
    is_clean(&path, "data");

    let mut again = boot(2);
    again.expect("cluster: this board remembers what it promised", LIMIT);
    let line = again.expect("hearth-guest: goes on from ", LIMIT);
    assert!(number(&line) >= flushed, "{flushed} were flushed: {line}");
    again.expect("hearth-guest: flushed ", LIMIT);
    saw!(
        name,
        "killed after {flushed} files were flushed; then: {line}"
    );
}

/// The only voter is off. The board's instructions are counted, so its half minute of waiting passes quickly.
#[test]
fn a_pi_that_crashes_or_cannot_join_leaves_its_logs_on_its_card() {
    let name = "flash_log";
    let package = Package::of([Guest::bare_metal("psci", 1)]).on(&["alpha", "beta"]);
    let image = flash(name, &package.configuration(), &["--board", "beta"]);
    let log = || String::from_utf8(SdCard::open(&image.0).file(1, "hearth.log")).expect("text");
    // All that comes before the file: the partition table, and the file system's own structures.
    let metadata = || {
        let (mut bytes, card) = (vec![0; 8 << 20], fs::File::open(&image.0));
        card.and_then(|it| it.read_exact_at(&mut bytes, 0)).unwrap();
        bytes
    };
    assert!(log().starts_with("The board has reported no crash."));
    let before = metadata();

    let mut looping = boot_card_with(name, &image, Machine::raspi4b(), with_faulting_gic, &[])
        .tolerate("FAULT at EL2");
    for line in ["hearth: FAULT at EL2", REPORTED, "hearth: FAULT at EL2"] {
        looping.expect(line, LIMIT);
    }
    drop(looping);
    let report = log().trim_end().to_owned();
    for text in [
        "This board restarted after a bug in Hearth: FAULT",
        "#1 image+0x",
    ] {
        assert!(report.contains(text), "{report}");
    }
    assert!(!report.contains("hearth: x"), "it has registers: {report}");

    let mut board = boot_card(name, &image, Machine::raspi4b().counted(), 1);
    board.expect("hearth.log on the SD card now has this log", LIMIT);
    drop(board);
    let log = log();
    let log = log.trim_end();
    assert!(log.contains("] board beta of cluster tests\n"), "{log}");
    assert!(log.starts_with(&report), "{log}");
    assert!(metadata() == before);
    saw!(name, "{log}");
}

/// QEMU's watchdog cannot wait, so the test resets the board, and its device tree says that the watchdog did.
#[test]
fn a_pi_opens_its_pool_after_it_has_reported_a_hang() {
    let name = "flash_hang";
    let package = Package::of([Guest::bare_metal("psci", 1)]).on(&["alpha", "beta"]);
    let image = flash(name, &package.configuration(), &["--board", "beta"]);
    let monitor = Monitor::new(name);
    let tree = |tree: &[u8]| with_reset_status(&with_seed(tree, 1), 0x20);
    let mut board = boot_card_with(name, &image, Machine::raspi4b(), tree, &monitor.arguments());
    board.expect("4 cores", LIMIT);
    monitor.execute("system_reset", &serde_json::json!({}));
    for line in [REPORTED, "volumes in a pool", "4 cores"] {
        board.expect(line, LIMIT);
    }
}

/// Moves the GIC's distributor to an address without a device, so that every boot faults long before it opens its disk.
/// Without the mailbox there is no screen, and so no pause for reading it.
fn with_faulting_gic(tree: &[u8]) -> Vec<u8> {
    let mut tree = tree.to_vec();
    let [distributor, nowhere] = [0x4004_1000, 0x4014_1000].map(u32::to_be_bytes);
    for (old, new) in [
        (&distributor[..], &nowhere[..]),
        (b"brcm,bcm2835-mbox\0", b"no,"),
    ] {
        let place = tree.windows(old.len()).position(|it| it == old);
        tree[place.expect("the device")..][..new.len()].copy_from_slice(new);
    }
    tree
}

/// The number at the end of a line.
fn number(line: &str) -> u32 {
    let last = line.rsplit(' ').next().and_then(|it| it.parse().ok());
    last.expect("a number")
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}
