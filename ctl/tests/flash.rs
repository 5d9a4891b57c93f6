//! `hearth flash` as an operator's script sees it. What is on a card, another reader than ours says in `tests/system`.

#[path = "volume/stored.rs"]
mod stored;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Output};

use cluster_proto::wire::frame::VERSION;
use disk_layout::partition::GROWTH_MARK;
use disk_layout::slots::{BootChoice, BootSlots};
use serde_json::Value;

/// A folder with a cluster of two boards and a witness, an image for boards, and files in place of the Raspberry Pi's
/// own.
fn cluster() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    };
    let mut image = vec![7; 100_000];
    image[16..24].copy_from_slice(&500_000_u64.to_le_bytes());
    image[56..60].copy_from_slice(b"ARM\x64");
    image[80..84].copy_from_slice(b"PROT");
    image[84] = VERSION;
    write("hearth.img", &image);
    for name in [
        "start4.elf",
        "fixup4.dat",
        "bcm2711-rpi-4-b.dtb",
        "LICENCE.broadcom",
    ] {
        write(&format!("firmware/{name}"), name.as_bytes());
    }
    write("kernel", &[1; 64]);
    let text = "[cluster]\nname = 'home'\n\
        [[board]]\nname = 'alpha'\naddress = '10.7.0.1/24'\n\
        [[board]]\nname = 'beta'\naddress = '10.7.0.2/24'\n\
        [[witness]]\nname = 'desk'\n\
        [[guest]]\nname = 'web'\nmemory = 64\nkernel = 'kernel'\n";
    write("cluster.toml", text.as_bytes());
    folder
}

fn flash(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_hearth"))
        .args([
            "flash",
            "cluster.toml",
            "--image",
            "hearth.img",
            "--firmware",
            "firmware",
        ])
        .args(arguments)
        .current_dir(folder)
        .output()
        .expect("hearth starts")
}

fn done(folder: &Path, arguments: &[&str]) -> Value {
    let output = flash(folder, &[arguments, &["--json"]].concat());
    let answer: Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert_eq!(output.status.code(), Some(0), "{answer}");
    answer
}

#[track_caller]
fn refused(folder: &Path, arguments: &[&str], code: i32, why: &str) {
    let output = flash(folder, arguments);
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(why), "{text}");
}

#[test]
fn every_board_gets_its_card_and_a_witness_none() {
    let folder = cluster();
    let answer = done(folder.path(), &["--all", "-o", "cards"]);
    let boards = answer["cards"].as_array().unwrap().iter();
    let boards: Vec<_> = boards.map(|card| card["board"].as_str().unwrap()).collect();
    assert_eq!(boards, ["alpha", "beta"]);
    // The words in this firmware's place are no newer one's.
    let remarks = answer["cards"][0]["remarks"].to_string();
    assert!(remarks.contains("cannot start the watchdog"), "{remarks}");
    let made = fs::read_dir(folder.path().join("cards")).unwrap();
    let mut made = Vec::from_iter(made.map(|it| it.unwrap().file_name()));
    made.sort();
    assert_eq!(made, [".gitignore", "alpha.img", "beta.img"]);
    let card = folder.path().join("cards/alpha.img").metadata().unwrap();
    assert_eq!(card.len(), 4 << 30);
    // The cluster's key is on it.
    assert_eq!(card.permissions().mode() & 0o777, 0o600);
}

#[test]
fn the_same_files_make_the_same_card_with_room_for_volumes() {
    let folder = cluster();
    let arguments = |name| ["--board", "alpha", "--size", "3G", "-o", name];
    let answer = done(folder.path(), &arguments("one.img"));
    done(folder.path(), &arguments("two.img"));
    let [one, two] =
        ["one.img", "two.img"].map(|name| File::open(folder.path().join(name)).unwrap());
    let mut bytes = [vec![0; 8 << 20], vec![0; 8 << 20]];
    one.read_exact_at(&mut bytes[0], 0).unwrap();
    two.read_exact_at(&mut bytes[1], 0).unwrap();
    assert!(bytes[0] == bytes[1]);

    let [first, sectors] = ["first_sector", "sectors"]
        .map(|key| answer["cards"][0]["partitions"][3][key].as_u64().unwrap());
    let entry = &bytes[0][446 + 3 * 16..][..16];
    assert_eq!(entry[4], 0xda);
    assert_eq!(entry[8..12], (first as u32).to_le_bytes());
    assert_eq!(entry[12..], (sectors as u32).to_le_bytes());
    assert_eq!((first + sectors) * 512, 3 << 30);
    // A board finds the sector that chooses what it boots.
    let card = bytes[0][..512].try_into().unwrap();
    let slots = BootSlots::find(card, (3 << 30) / 512).unwrap();
    let sector = |at: u64| bytes[0][at as usize * 512..][..512].try_into().unwrap();
    let choice = slots.choice(sector(slots.start.first().0)).unwrap();
    assert_eq!(
        BootChoice::read(sector(choice.0)),
        Some(BootChoice::Usual(0))
    );

    assert!(run(folder.path(), "volume list one.img").contains("no volumes"));
}

#[test]
fn what_cannot_become_a_card_is_refused_with_what_to_do() {
    let folder = cluster();
    let folder = folder.path();
    refused(folder, &["-o", "card.img"], 1, "alpha");
    refused(
        folder,
        &["--board", "desk", "-o", "card.img"],
        3,
        "`hearth witness` runs it",
    );
    refused(
        folder,
        &["--board", "alpha", "-o", "card.img", "--size", "1G"],
        3,
        "give --size 2052M",
    );
    refused(
        folder,
        &["--board", "alpha", "-o", "firmware"],
        3,
        "it is a folder",
    );
    refused(
        folder,
        &["--board", "alpha", "-o", "nowhere/card.img"],
        3,
        "no such folder",
    );
    refused(
        folder,
        &["--board", "alpha", "-o", "kernel"],
        3,
        "--force replaces it",
    );
    refused(
        folder,
        &["--board", "alpha", "--to", "kernel", "--yes"],
        3,
        "it is no disk",
    );
    refused(folder, &["--board", "alpha"], 2, "--output");
    fs::remove_file(folder.join("firmware/fixup4.dat")).unwrap();
    refused(
        folder,
        &["--board", "alpha", "-o", "card.img"],
        3,
        "fixup4.dat is missing in firmware",
    );
    assert!(!folder.join("card.img").exists());
}

#[test]
fn a_card_gets_a_pool() {
    let folder = cluster();
    let arguments = ["--board", "alpha", "--format", "pool", "-o", "card.img"];
    done(folder.path(), &arguments);
    for (line, says) in [
        ("list card.img", "in a pool"),
        ("create card.img data --size 2G", "made"),
        ("check card.img", "data: ok"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hearth"));
        let output = command
            .arg("volume")
            .args(line.split(' '))
            .current_dir(folder.path())
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(says),
            "{output:?}"
        );
    }
}

#[test]
fn an_image_of_another_protocol_version_is_refused_before_anything_is_written() {
    let folder = cluster();
    let image = File::options()
        .write(true)
        .open(folder.path().join("hearth.img"))
        .unwrap();
    for (mark, version) in [
        (b"PROT\x09", "9"),
        (b"PROT\xff", "255"),
        (&[0; 5], "7 or earlier"),
    ] {
        image.write_all_at(mark, 80).unwrap();
        let why = format!("speaks protocol version {version}, and this tool version {VERSION}");
        refused(
            folder.path(),
            &["--board", "alpha", "-o", "card.img"],
            3,
            &why,
        );
    }
    assert!(
        !folder.path().join("card.img").exists() && !folder.path().join("cluster.key").exists()
    );
}

#[test]
fn an_update_announces_the_conversion_of_extents_and_refuses_those_that_a_board_cannot_convert() {
    let folder = cluster();
    let folder = folder.path();
    let update = ["--board", "alpha", "-o", "card.img", "--update"];
    let answer = done(folder, &[&update[..4], &["--size", "3G"]].concat());
    let first = answer["cards"][0]["partitions"][3]["first_sector"]
        .as_u64()
        .unwrap();
    let card = open_card(folder);
    card.write_all_at(&stored::small_disk(), first * 512)
        .unwrap();
    let answer = done(folder, &update);
    assert!(
        answer["cards"][0]["remarks"]
            .to_string()
            .contains("converts to a pool when it boots")
    );
    assert_eq!(answer["cards"][0]["kept"].as_array().unwrap().len(), 2);

    // The partition has only the 8 MiB of those extents now.
    card.write_all_at(&16_384_u32.to_le_bytes(), 446 + 3 * 16 + 12)
        .unwrap();
    fs::write(folder.join("kernel"), [2; 64]).unwrap();
    let boot = answer["cards"][0]["partitions"][1]["first_sector"]
        .as_u64()
        .unwrap();
    let before = read(&card, boot, 4 << 20);
    refused(
        folder,
        &update,
        3,
        "Run `hearth volume convert card.img` first",
    );
    run(folder, "volume convert card.img --yes");
    assert!(read(&open_card(folder), boot, 4 << 20) == before);
    done(folder, &update);
    assert!(run(folder, "volume check card.img").contains("web-data: ok"));
}

/// Runs another command, and returns what it prints.
#[track_caller]
fn run(folder: &Path, line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hearth"));
    let output = command
        .args(line.split(' '))
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn open_card(folder: &Path) -> File {
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .open(folder.join("card.img"))
        .unwrap()
}

fn read(card: &File, sector: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    card.read_exact_at(&mut bytes, sector * 512).unwrap();
    bytes
}

#[test]
fn only_an_image_without_a_size_asks_for_all_of_its_card() {
    let folder = cluster();
    for (option, grows) in [(["--size", "4G"], false), (["--format", "pool"], true)] {
        let arguments = [
            &["--board", "alpha", "-o", "card.img", "--force"][..],
            &option,
        ]
        .concat();
        assert_eq!(done(folder.path(), &arguments)["cards"][0]["grows"], grows);
        assert_eq!(read(&open_card(folder.path()), 0, 8) == GROWTH_MARK, grows);
    }
}

#[test]
fn a_card_that_was_copied_to_a_larger_one_grows_with_its_partition() {
    let folder = cluster();
    let folder = folder.path();
    done(
        folder,
        &["--board", "alpha", "-o", "card.img", "--size", "3G"],
    );
    run(folder, "board grow --disk card.img --size 4G --yes");
    run(
        folder,
        "volume create card.img data --from kernel --size 2500M",
    );
    open_card(folder).set_len(16 << 30).unwrap();
    run(folder, "board grow --disk card.img --dry-run");
    assert!(run(folder, "board grow --disk card.img --yes").contains("data"));
    run(folder, "volume create card.img more --size 11G");
    assert!(run(folder, "volume check card.img").contains("data: ok"));
    done(folder, &["--board", "alpha", "-o", "card.img", "--update"]);
}

#[test]
fn an_update_replaces_what_boots_and_touches_nothing_else() {
    let folder = cluster();
    let folder = folder.path();
    let update = ["--board", "alpha", "-o", "card.img", "--update"];
    refused(folder, &update, 3, "leave --update out");
    let answer = done(folder, &update[..4]);
    run(folder, "volume create card.img data --from kernel");
    let [start, boot, spare, volumes] = [0, 1, 2, 3].map(|it| {
        answer["cards"][0]["partitions"][it]["first_sector"]
            .as_u64()
            .unwrap()
    });
    let card = open_card(folder);
    let kept = || (read(&card, 0, 512), read(&card, volumes, 64 << 20));
    let before = kept();

    // An upgrade has moved to the second partition, and then an update was interrupted.
    card.write_all_at(&read(&card, boot, 4 << 20), spare * 512)
        .unwrap();
    let slots = BootSlots::find(&before.0[..].try_into().unwrap(), (4 << 30) / 512).unwrap();
    let choice = slots
        .choice(&read(&card, start, 512).try_into().unwrap())
        .unwrap()
        .0;
    card.write_all_at(&BootChoice::Usual(1).sector(), choice * 512)
        .unwrap();
    card.write_all_at(&[0; 512], boot * 512).unwrap();
    fs::write(folder.join("kernel"), [2; 64]).unwrap();
    let answer = done(folder, &update);
    assert_eq!(answer["cards"][0]["kept"][0], "volume data (1 MiB)");
    assert!(kept() == before);

    // Up to the end of their root folders and files, the file systems are those of a new card.
    done(folder, &["--board", "alpha", "-o", "new.img"]);
    let new = File::open(folder.join("new.img")).unwrap();
    for (first, length) in [(start, 8 << 20), (boot, 4 << 20), (spare, 1 << 20)] {
        assert!(
            read(&card, first, length) == read(&new, first, length),
            "{first}"
        );
    }
    let has_package = |first| {
        read(&card, first, 4 << 20)
            .windows(8)
            .any(|it| it == b"BOOT~1  ")
    };
    assert_eq!([boot, spare].map(has_package), [true, false]);
}

#[test]
fn a_lost_partition_table_is_written_again() {
    let folder = cluster();
    let folder = folder.path();
    let update = ["--board", "alpha", "-o", "card.img", "--update", "--adopt"];
    done(folder, &update[..4]);
    run(folder, "volume create card.img data --from kernel");
    open_card(folder).write_all_at(&[0xff; 512], 0).unwrap();
    refused(folder, &update[..4], 3, "behind its lost partition table");
    refused(folder, &update[..5], 3, "--adopt writes the table again");
    done(folder, &update);
    assert!(run(folder, "volume check card.img").contains("data: ok"));
    done(folder, &update[..5]);
}

#[test]
fn volumes_are_erased_or_given_to_another_board_only_by_name() {
    let folder = cluster();
    let folder = folder.path();
    let [alpha, beta] = ["alpha", "beta"].map(|it| ["--board", it, "-o", "card.img", "--update"]);
    refused(
        folder,
        &["--board", "alpha", "-o", "kernel", "--update"],
        3,
        "cannot be updated",
    );
    done(folder, &beta[..4]);
    // Nothing has used the card yet.
    done(folder, &alpha);
    run(folder, "volume create card.img data --size 2M");
    refused(
        folder,
        &beta,
        3,
        "written for board alpha, and has volume data (2 MiB)",
    );
    done(folder, &[&beta[..], &["--adopt"]].concat());
    done(folder, &beta);
    refused(
        folder,
        &beta[..4],
        3,
        "would be erased: volume data (2 MiB). --update keeps",
    );
    let answer = done(folder, &[&beta[..4], &["--force"]].concat());
    assert_eq!(answer["cards"][0]["erased"][0], "volume data (2 MiB)");
}

#[test]
fn installed_tool_takes_the_firmware_of_its_package_or_says_where_to_get_one() {
    let folder = cluster();
    let (home, prefix) = (folder.path(), folder.path().join("prefix"));
    fs::create_dir_all(prefix.join("bin")).unwrap();
    // A process forked by another test's thread could inherit the open copy, which would then be too busy to run.
    let mut copy = Command::new("cp");
    copy.arg(env!("CARGO_BIN_EXE_hearth"))
        .arg(prefix.join("bin"));
    assert!(copy.status().unwrap().success());
    let flash = || {
        let mut command = Command::new(prefix.join("bin/hearth"));
        command.args("flash cluster.toml --image hearth.img --board alpha -o card.img".split(' '));
        // With this PATH, nothing can be fetched.
        command.env_clear().env("HOME", home).env("PATH", home);
        let output = command.current_dir(home).output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let (code, error) = flash();
    assert_eq!(code, Some(3), "{error}");
    let remedy = format!("this version's archive into {}.", prefix.display());
    assert!(error.contains(&remedy), "{error}");

    let bundle = prefix.join("share/hearth/debian");
    fs::create_dir_all(&bundle).unwrap();
    fs::rename(home.join("firmware"), bundle.join("raspberry-pi-4")).unwrap();
    let (code, error) = flash();
    assert_eq!(code, Some(0), "{error}");
}
