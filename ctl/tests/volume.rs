//! `hearth volume` as an operator's script sees it.

#[path = "volume/codes.rs"]
mod codes;
#[path = "volume/extents.rs"]
mod extents;
#[path = "volume/identity.rs"]
mod identity;
#[path = "volume/images.rs"]
mod images;
#[path = "volume/pool.rs"]
mod pool;
#[path = "volume/stored.rs"]
mod stored;

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

const MIB: u64 = 1 << 20;
/// What the volumes of a disk of 64 MiB can occupy.
const SMALLEST_CAPACITY: u64 = 587 * storage::CHUNK_BYTES as u64;

fn hearth(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hearth"));
    command
        .arg("volume")
        .args(arguments)
        .current_dir(folder)
        .output()
        .expect("hearth starts")
}

/// Runs a command that must succeed; its answer.
fn done(folder: &Path, arguments: &[&str]) -> Value {
    let output = hearth(folder, &[arguments, &["--json"]].concat());
    let answer: Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert_eq!(output.status.code(), Some(0), "{answer}");
    assert_eq!(answer["ok"], true);
    answer
}

/// Runs a command that must be refused with this exit code; what it says.
fn refused(folder: &Path, arguments: &[&str], code: i32) -> String {
    let output = hearth(folder, arguments);
    assert!(output.stdout.is_empty());
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// A folder with a pool on the smallest disk that can have one.
fn ready() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let made = done(folder.path(), &["init", "disk.img", "--size", "64M"]);
    assert_eq!(made["bytes"], 64 * MIB);
    assert_eq!(made["free_bytes"], SMALLEST_CAPACITY);
    folder
}

fn pattern(length: u64) -> Vec<u8> {
    (1..=251_u8).cycle().take(length as usize).collect()
}

#[test]
fn a_volume_is_made_listed_and_removed() {
    let folder = ready();
    let made = done(
        folder.path(),
        &["create", "disk.img", "web-data", "--size", "3000K"],
    );
    assert_eq!(made["volume"]["bytes"], 3 * MIB);
    done(
        folder.path(),
        &["create", "disk.img", "seed", "--size", "1M", "--read-only"],
    );
    let list = done(folder.path(), &["list", "disk.img"]);
    assert_eq!(list["whole_copies"], 2);
    // Each volume also reserves a chunk for its checksums.
    let reserved = |mib: u64| mib * MIB + storage::CHUNK_BYTES as u64;
    assert_eq!(
        list["free_bytes"],
        SMALLEST_CAPACITY - reserved(3) - reserved(1)
    );
    let names: Vec<_> = list["volumes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["name"])
        .collect();
    assert_eq!(names, ["seed", "web-data"]);
    let text = hearth(folder.path(), &["list", "disk.img"]);
    let text = String::from_utf8_lossy(&text.stdout);
    assert!(
        text.starts_with("disk.img: 64 MiB, 32 MiB free in a pool\n"),
        "{text}"
    );
    assert!(
        text.contains("  seed           1 MiB  0 MiB used, read-only\n"),
        "{text}"
    );
    done(folder.path(), &["remove", "disk.img", "web-data", "--yes"]);
    let list = done(folder.path(), &["list", "disk.img"]);
    assert_eq!(list["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(list["free_bytes"], SMALLEST_CAPACITY - reserved(1));
}

/// The card that a board boots from keeps its other partitions.
#[test]
fn volumes_live_in_a_partition_of_their_own() {
    let folder = tempfile::tempdir().unwrap();
    let card = File::create(folder.path().join("card.img")).unwrap();
    card.set_len(72 * MIB).unwrap();
    let mut record = [0; 512];
    record[510..].copy_from_slice(&[0x55, 0xaa]);
    // FAT from 1 MiB to 8 MiB, and something in it.
    record[450] = 0x0c;
    record[454..462].copy_from_slice(&[0, 8, 0, 0, 0, 0x38, 0, 0]);
    card.write_all_at(&record, 0).unwrap();
    card.write_all_at(&pattern(7 * MIB), MIB).unwrap();
    for command in [&["init", "card.img"][..], &["list", "card.img"]] {
        let why = refused(folder.path(), command, 3);
        assert!(
            why.contains("none of type da") && why.contains("init --force"),
            "{why}"
        );
    }
    // The rest of the card for volumes.
    record[466] = 0xda;
    record[470..478].copy_from_slice(&[0, 0x40, 0, 0, 0, 0, 2, 0]);
    card.write_all_at(&record, 0).unwrap();
    let made = done(folder.path(), &["init", "card.img"]);
    assert_eq!(
        (&made["partition"], &made["bytes"]),
        (&16384.into(), &(64 * MIB).into())
    );
    let image = pattern(2 * MIB);
    fs::write(folder.path().join("image"), &image).unwrap();
    done(
        folder.path(),
        &["create", "card.img", "data", "--from", "image"],
    );
    done(folder.path(), &["init", "card.img", "--force"]);
    done(
        folder.path(),
        &["create", "card.img", "data", "--from", "image"],
    );
    let all = fs::read(folder.path().join("card.img")).unwrap();
    assert_eq!(all[..512], record);
    assert!(all[512..MIB as usize].iter().all(|&byte| byte == 0));
    assert!(all[MIB as usize..8 * MIB as usize] == pattern(7 * MIB));
    done(folder.path(), &["export", "card.img", "data", "out"]);
    assert!(fs::read(folder.path().join("out")).unwrap() == image);
    // All of it, if that is said.
    refused(folder.path(), &["init", "card.img", "--whole"], 3);
    let whole = done(folder.path(), &["init", "card.img", "--whole", "--force"]);
    assert_eq!(
        (&whole["partition"], &whole["bytes"]),
        (&Value::Null, &(72 * MIB).into())
    );
    assert_eq!(
        done(folder.path(), &["list", "card.img"])["bytes"],
        72 * MIB
    );
    // Without a partition for volumes --force alone says it.
    record[466] = 0x83;
    card.write_all_at(&record, 0).unwrap();
    let whole = done(folder.path(), &["init", "card.img", "--force"]);
    assert_eq!(whole["partition"], Value::Null);
}

#[test]
fn images_go_in_and_out() {
    let folder = ready();
    fs::write(folder.path().join("one"), pattern(2 * MIB + 700)).unwrap();
    fs::write(folder.path().join("two"), [9; 300]).unwrap();
    let made = done(
        folder.path(),
        &["create", "disk.img", "data", "--from", "one"],
    );
    assert_eq!(made["volume"]["bytes"], 3 * MIB);
    done(folder.path(), &["export", "disk.img", "data", "out"]);
    let mut expected = pattern(2 * MIB + 700);
    expected.resize(3 * MIB as usize, 0);
    assert!(fs::read(folder.path().join("out")).unwrap() == expected);
    let text = refused(folder.path(), &["export", "disk.img", "data", "out"], 3);
    assert!(text.contains("out exists; --force replaces it"), "{text}");
    // Nothing of the former content shines through.
    done(
        folder.path(),
        &["import", "disk.img", "data", "two", "--yes"],
    );
    done(
        folder.path(),
        &["export", "disk.img", "data", "out", "--force"],
    );
    let mut expected = vec![9; 300];
    expected.resize(3 * MIB as usize, 0);
    assert!(fs::read(folder.path().join("out")).unwrap() == expected);
    let names: Vec<_> = fs::read_dir(folder.path()).unwrap().collect();
    assert_eq!(names.len(), 4, "nothing is left beside: {names:?}");
}

#[test]
fn the_smallest_pool_holds_36_mib() {
    let folder = ready();
    let image = pattern(36 * MIB);
    fs::write(folder.path().join("image"), &image).unwrap();
    done(
        folder.path(),
        &["create", "disk.img", "data", "--from", "image"],
    );
    refused(
        folder.path(),
        &["create", "disk.img", "more", "--size", "1M"],
        3,
    );
    done(folder.path(), &["check", "disk.img"]);
    done(folder.path(), &["export", "disk.img", "data", "out"]);
    assert!(fs::read(folder.path().join("out")).unwrap() == image);
}

/// A new volume does not show what another had in its place.
#[test]
fn a_new_volume_is_zeros() {
    let folder = ready();
    fs::write(folder.path().join("secret"), pattern(4 * MIB)).unwrap();
    done(
        folder.path(),
        &["create", "disk.img", "old", "--from", "secret"],
    );
    done(folder.path(), &["remove", "disk.img", "old", "--yes"]);
    done(
        folder.path(),
        &["create", "disk.img", "new", "--size", "5M"],
    );
    done(folder.path(), &["export", "disk.img", "new", "out"]);
    let bytes = fs::read(folder.path().join("out")).unwrap();
    assert!(bytes.len() as u64 == 5 * MIB && bytes.iter().all(|&byte| byte == 0));
}

#[test]
fn a_large_disk_takes_no_space() {
    let folder = tempfile::tempdir().unwrap();
    done(folder.path(), &["init", "disk.img", "--size", "1T"]);
    done(
        folder.path(),
        &["create", "disk.img", "data", "--size", "512G"],
    );
    let blocks = fs::metadata(folder.path().join("disk.img"))
        .unwrap()
        .blocks();
    assert!(blocks * 512 < MIB, "{blocks} blocks");
}

#[test]
fn what_is_there_is_not_overwritten() {
    let folder = ready();
    done(
        folder.path(),
        &["create", "disk.img", "data", "--size", "1M"],
    );
    let text = refused(folder.path(), &["init", "disk.img"], 3);
    assert!(text.contains("--force forgets them all"), "{text}");
    let text = refused(folder.path(), &["init", "disk.img", "--size", "1G"], 3);
    assert!(text.contains("leave --size out"), "{text}");
    assert_eq!(
        done(folder.path(), &["list", "disk.img"])["volumes"][0]["name"],
        "data"
    );
    let made = done(folder.path(), &["init", "disk.img", "--force"]);
    assert!(made["volumes"].as_array().unwrap().is_empty());
    fs::write(folder.path().join("other"), pattern(4 * MIB)).unwrap();
    let text = refused(folder.path(), &["init", "other"], 3);
    assert!(text.contains("is not empty"), "{text}");
    assert!(fs::read(folder.path().join("other")).unwrap() == pattern(4 * MIB));
    fs::write(folder.path().join("zeros"), vec![0; 64 * MIB as usize]).unwrap();
    done(folder.path(), &["init", "zeros"]);
}

#[test]
fn mistakes_are_told_with_what_to_do() {
    let folder = ready();
    done(
        folder.path(),
        &["create", "disk.img", "data", "--size", "4M"],
    );
    fs::write(folder.path().join("image"), pattern(5 * MIB)).unwrap();
    fs::write(folder.path().join("empty"), []).unwrap();
    fs::write(folder.path().join("plain"), vec![0; 4 * MIB as usize]).unwrap();
    let cases: &[(&[&str], i32, &str)] = &[
        (&["init", "nowhere.img"], 3, "give --size"),
        (
            &["init", "small.img", "--size", "63M"],
            3,
            "at least 64 MiB",
        ),
        (&["init", "plain"], 3, "at least 64 MiB"),
        (
            &["init", "x.img", "--size=1G", "--format=extents"],
            2,
            "pool",
        ),
        (
            &["init", "x.img", "--size", "8x"],
            2,
            "give a size like \"512M\" or \"8G\"",
        ),
        (&["list", "plain"], 3, "`hearth volume init plain`"),
        (&["list", "nowhere.img"], 3, "cannot open nowhere.img"),
        (
            &["create", "disk.img", "data", "--size", "1M"],
            3,
            "choose another name",
        ),
        (
            &["create", "disk.img", "Data", "--size", "1M"],
            2,
            "lower-case letters",
        ),
        (&["create", "disk.img", "more"], 2, "--size"),
        (
            &["create", "disk.img", "more", "--size", "33M"],
            3,
            "has no space for it",
        ),
        (
            &[
                "create", "disk.img", "more", "--from", "image", "--size", "4M",
            ],
            3,
            "give a larger --size",
        ),
        (
            &["create", "disk.img", "more", "--from", "empty"],
            3,
            "empty is empty",
        ),
        (
            &["remove", "disk.img", "web"],
            3,
            "has no volume web; it has: data",
        ),
        (
            &["import", "disk.img", "data", "image"],
            3,
            "make a larger volume",
        ),
        (&["export", "disk.img", "web", "out"], 3, "it has: data"),
    ];
    let before = fs::read(folder.path().join("disk.img")).unwrap();
    for (arguments, code, advice) in cases {
        let text = refused(folder.path(), arguments, *code);
        assert!(text.contains(advice), "{arguments:?}: {text}");
    }
    assert!(fs::read(folder.path().join("disk.img")).unwrap() == before);
    assert!(!folder.path().join("small.img").exists());
}

#[test]
fn a_disk_in_use_is_left_alone() {
    let folder = ready();
    let disk = OpenOptions::new()
        .read(true)
        .write(true)
        .open(folder.path().join("disk.img"))
        .unwrap();
    rustix::fs::fcntl_lock(&disk, rustix::fs::FlockOperation::LockExclusive).unwrap();
    let text = refused(
        folder.path(),
        &["create", "disk.img", "data", "--size", "1M"],
        3,
    );
    assert!(text.contains("is in use; stop the board"), "{text}");
    // Looking does no harm.
    done(folder.path(), &["list", "disk.img"]);
    drop(disk);
    done(
        folder.path(),
        &["create", "disk.img", "data", "--size", "1M"],
    );
}
