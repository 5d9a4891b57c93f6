//! `hearth flash` as an operator's script sees it. What is on a card, another reader than ours says in `tests/system`.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Output};

use el2_hyp::volume::slots::{BootChoice, BootSlots};
use el2_hyp::volume::table::{Copies, Table};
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
    assert_eq!(made.count(), 2, "something was left behind");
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

    let mut copies = Copies::default();
    for (start, bytes) in copies.each_mut() {
        one.read_exact_at(bytes, (first + start.0) * 512).unwrap();
    }
    assert_eq!(Table::whole_copies(&copies), 2);
    assert!(Table::read(&copies, sectors).unwrap().volumes().is_empty());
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
fn a_card_gets_a_pool_only_with_an_image_that_reads_it() {
    let folder = cluster();
    let arguments = ["--board", "alpha", "--format", "pool", "-o", "card.img"];
    refused(folder.path(), &arguments, 3, "cannot read a pool");
    let image = File::options()
        .write(true)
        .open(folder.path().join("hearth.img"));
    image.unwrap().write_all_at(b"POOL", 72).unwrap();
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
