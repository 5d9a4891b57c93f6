//! The offline commands on a disk that is damaged.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use el2_hyp::device::virtio::block::disk::Operation;
use hearth_convert::extents::checksums::{BLOCK_BYTES, Checksums, area};
use hearth_convert::extents::table::{COPY_START, Copies, Table};
use hearth_convert::extents::verify::stamp;
use serde_json::{Value, json};
use storage::VolumeName;

use super::{MIB, done, hearth, pattern, ready, refused};

fn open(folder: &Path) -> File {
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(true)
        .open(folder.join("disk.img"))
        .unwrap()
}

fn table(disk: &File) -> Table {
    let mut copies = Copies::default();
    for (start, bytes) in copies.each_mut() {
        disk.read_exact_at(bytes, start.0 * 512).unwrap();
    }
    Table::read(&copies, disk.metadata().unwrap().len() / 512).unwrap()
}

fn flip(disk: &File, at: u64) {
    let mut byte = [0];
    disk.read_exact_at(&mut byte, at).unwrap();
    disk.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

/// Makes the disk's first volume, `monday`, as a board makes a snapshot: with checksums and a stamp.
fn make_snapshot(folder: &Path, contents: &[u8]) {
    fs::write(folder.join("image"), contents).unwrap();
    done(folder, &["create", "disk.img", "monday", "--from", "image"]);
    let disk = open(folder);
    let table = table(&disk);
    let volume = &table.volumes()[0];
    let mut memory = [[0; BLOCK_BYTES]];
    let mut sums = Checksums::new(area(&table).unwrap(), &mut memory).unwrap();
    sums.note(volume.extent().first(), contents);
    let mut page = [0; BLOCK_BYTES];
    while stamp(&mut sums, &table, volume).is_pending() || !sums.is_clean() {
        sums.write_back();
        if let Some((Operation::Write, at)) = sums.next_request(&mut page) {
            disk.write_all_at(&page, at.0 * 512).unwrap();
        }
        sums.complete(true, &page);
    }
}

#[test]
fn a_change_survives_the_loss_of_either_table_copy() {
    for lost in COPY_START {
        let folder = ready();
        done(
            folder.path(),
            &["create", "disk.img", "data", "--size", "1M"],
        );
        open(folder.path())
            .write_all_at(&[0; 512], lost.0 * 512)
            .unwrap();
        let list = done(folder.path(), &["list", "disk.img"]);
        assert_eq!(list["volumes"][0]["name"], "data", "{list}");
        done(folder.path(), &["repair-table", "disk.img"]);
        assert_eq!(
            done(folder.path(), &["list", "disk.img"])["whole_copies"],
            2
        );
    }
}

#[test]
fn a_table_that_may_lack_an_earlier_releases_change_is_not_used_unasked() {
    let folder = ready();
    let disk = open(folder.path());
    let mut table = table(&disk);
    table
        .create(VolumeName::new("data").unwrap(), 1, false)
        .unwrap();
    let newer = table.commit();
    disk.write_all_at(&newer.bytes[..], newer.start.0 * 512)
        .unwrap();
    flip(&disk, newer.start.0 * 512 + 4000);
    let list = done(folder.path(), &["list", "disk.img"]);
    assert_eq!(list["volumes"][0]["name"], "data", "{list}");

    // Now the volume's entry itself is damaged, and a new volume would take its sectors.
    flip(&disk, newer.start.0 * 512 + 130);
    let create = ["create", "disk.img", "other", "--size", "1M"];
    let text = refused(folder.path(), &create, 3);
    assert!(
        text.contains("hearth volume repair-table disk.img"),
        "{text}"
    );
    done(folder.path(), &["repair-table", "disk.img"]);
    done(folder.path(), &create);
}

#[test]
fn a_conversion_names_the_blocks_that_a_pool_would_withhold() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    done(
        folder,
        &["init", "disk.img", "--size=64M", "--format=extents"],
    );
    make_snapshot(folder, &pattern(64 << 10));
    let plan = || refused(folder, &["convert", "disk.img"], 3);
    assert!(!plan().contains("fail their checksums"));
    flip(&open(folder), MIB + 8_200);
    assert!(plan().contains("of volume monday fail their checksums"));
    hearth(
        folder,
        &["export", "disk.img", "monday", "out", "--salvage"],
    );
    done(folder, &["import", "disk.img", "monday", "out"]);
    done(folder, &["convert", "disk.img", "--yes"]);
    done(folder, &["check", "disk.img"]);
}

#[test]
fn a_damaged_snapshot_is_exported_only_as_salvage() {
    let folder = ready();
    let contents = pattern(64 << 10);
    make_snapshot(folder.path(), &contents);
    let export = ["export", "disk.img", "monday", "out"];
    done(folder.path(), &export);
    fs::remove_file(folder.path().join("out")).unwrap();

    flip(&open(folder.path()), MIB + 8_200);
    let text = refused(folder.path(), &export, 3);
    assert!(text.contains("byte 8192 of volume monday"), "{text}");
    assert!(!folder.path().join("out").exists());
    let output = hearth(
        folder.path(),
        &[&export[..], &["--salvage", "--json"]].concat(),
    );
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{answer}");
    assert_eq!(answer["damaged_blocks"], json!([8192]));
    let salvaged = fs::read(folder.path().join("out")).unwrap();
    assert_eq!(salvaged[12_288..contents.len()], contents[12_288..]);
}

#[test]
fn an_import_leaves_no_checksums_of_what_was_there() {
    let folder = ready();
    make_snapshot(folder.path(), &pattern(64 << 10));
    fs::write(folder.path().join("image"), [7; 20_000]).unwrap();
    done(folder.path(), &["import", "disk.img", "monday", "image"]);
    let answer = done(folder.path(), &["export", "disk.img", "monday", "out"]);
    assert_eq!(answer["damaged_blocks"], Value::Null);
}
