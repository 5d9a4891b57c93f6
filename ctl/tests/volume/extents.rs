//! The offline commands on the disks with extents that earlier releases have stored.

use disk_layout::{CHECKSUMS, checksum};
use hearth_pack::disk::{Access, Disk, VolumeRegion};

use super::*;

/// The disk of a board of the second stored release. It has 32 MiB, volumes and a journal.
fn board_disk(board: &str) -> Vec<u8> {
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases/d9584c5");
    let mut xz = Command::new("xz");
    let output = xz
        .arg("-dc")
        .arg(release.join(format!("{board}.img.xz")))
        .output()
        .unwrap();
    assert!(output.status.success());
    output.stdout
}

fn folder_with(disk: &[u8]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("disk.img"), disk).unwrap();
    folder
}

fn open(folder: &Path, disk: &str) -> Disk {
    Disk::open(&folder.join(disk), Access::Read, VolumeRegion::Found).unwrap()
}

/// The name and the contents of each volume.
fn contents(folder: &Path, disk: &str) -> Vec<(String, Vec<u8>)> {
    let list = done(folder, &["list", disk]);
    let volumes = list["volumes"].as_array().unwrap().iter();
    let mut all = Vec::from_iter(volumes.map(|volume| {
        let name = volume["name"].as_str().unwrap();
        done(folder, &["export", disk, name, "out", "--force"]);
        (name.to_string(), fs::read(folder.join("out")).unwrap())
    }));
    all.sort();
    all
}

/// Checks that `disk` has a pool with all that `disk.img` of the folder `old` has.
#[track_caller]
fn assert_converted(old: &Path, folder: &Path, disk: &str) {
    assert_eq!(done(folder, &["check", disk])["format"], "pool");
    assert!(contents(folder, disk) == contents(old, "disk.img"));
    let (before, after) = (open(old, "disk.img"), open(folder, disk));
    for (old, new) in before
        .journal_areas()
        .unwrap()
        .iter()
        .zip(after.journal_areas().unwrap())
    {
        assert!(new.starts_with(old));
    }
    let extents = before.extents().unwrap();
    let pool = after
        .pool_label()
        .unwrap()
        .open(&mut after.device(), CHECKSUMS)
        .unwrap();
    for volume in extents.table.volumes() {
        let metadata = pool.find(volume.name().as_str()).unwrap().metadata();
        assert_eq!(metadata.is_read_only, volume.is_read_only());
        assert!(
            metadata
                .replication
                .starts_with(extents.replicas.find(volume.name()).unwrap_or(&[0; _]))
        );
    }
}

#[test]
fn extents_are_listed_and_exported_and_nothing_else() {
    let folder = folder_with(&stored::small_disk());
    let folder = folder.path();
    assert_eq!(done(folder, &["list", "disk.img"])["format"], "extents");
    let [logs, data] = &contents(folder, "disk.img")[..] else {
        panic!("it has two volumes");
    };
    assert_eq!([&logs.0, &data.0], ["logs", "web-data"]);
    assert!(data.1.starts_with(b"hearth golden volume"));
    for line in [
        "create disk.img more --size 1M",
        "remove disk.img logs --yes",
        "import disk.img logs out --yes",
        "export disk.img logs new --snapshot monday",
        "check disk.img",
        "repair-table disk.img",
    ] {
        let text = refused(folder, &Vec::from_iter(line.split(' ')), 3);
        assert!(text.contains("`hearth volume convert disk.img`"), "{text}");
    }
    refused(folder, &["init", "disk.img"], 3);
    refused(folder, &["convert", "disk.img"], 3);
    done(folder, &["convert", "disk.img", "--dry-run", "--yes"]);
    assert!(fs::read(folder.join("disk.img")).unwrap() == stored::small_disk());
}

#[test]
fn each_stored_disk_converts_by_a_copy_and_in_place_once_it_has_the_space() {
    let boards = ["alpha", "beta", "gamma"].map(board_disk);
    for disk in boards.iter().chain([&stored::small_disk()]) {
        let old = folder_with(disk);
        for bytes in [disk.len() as u64, 128 * MIB] {
            let folder = folder_with(disk);
            let (folder, path) = (folder.path(), folder.path().join("disk.img"));
            let file = OpenOptions::new().write(true).open(&path).unwrap();
            file.set_len(bytes).unwrap();
            done(folder, &["convert", "disk.img", "--yes"]);
            let is_in_place = path.metadata().unwrap().ino() == file.metadata().unwrap().ino();
            assert_eq!(is_in_place, bytes == 128 * MIB);
            assert_converted(old.path(), folder, "disk.img");
            assert_eq!(
                done(folder, &["convert", "disk.img"])["done"],
                "disk.img has a pool already"
            );
        }
    }
}

#[test]
fn a_copy_to_another_disk_changes_no_source_and_overwrites_nothing_unasked() {
    let disk = board_disk("alpha");
    let folder = folder_with(&disk);
    let folder = folder.path();
    let convert = |to| ["convert", "disk.img", "--yes", "--to", to, "--force"];
    done(folder, &convert("new.img")[..5]);
    assert_converted(folder, folder, "new.img");

    fs::write(folder.join("used.img"), pattern(96 * MIB)).unwrap();
    fs::write(folder.join("small.img"), vec![0; 32 * MIB as usize]).unwrap();
    for (to, why) in [
        ("new.img", "--force forgets"),
        ("used.img", "is not empty"),
        ("small.img", "at least 64 MiB"),
        ("./disk.img", "the disk itself"),
    ] {
        let text = String::from_utf8(hearth(folder, &convert(to)[..5]).stderr).unwrap();
        assert!(text.contains(why), "{text}");
    }
    done(folder, &convert("used.img"));
    assert_converted(folder, folder, "used.img");
    assert!(fs::read(folder.join("disk.img")).unwrap() == disk);
}

#[test]
fn a_volume_that_fails_its_checksums_is_converted_only_as_its_owner_says() {
    // The first page of checksums gets the stamp of `web-data`, and a wrong checksum for that volume's first block.
    let (mut disk, mut stamp) = (
        stored::small_disk(),
        [0; 8 + storage::VolumeName::MAX_BYTES],
    );
    stamp[..8].copy_from_slice(&2048_u64.to_le_bytes());
    stamp[8..16].copy_from_slice(b"web-data");
    let page = &mut disk[2045 * 4096..][..4096];
    page[4..8].copy_from_slice(b"HCS1");
    page[16..20].copy_from_slice(&checksum(&stamp).to_le_bytes());
    page[16 + 4 * 256] = 7;
    let sum = checksum(&page[4..]);
    page[..4].copy_from_slice(&sum.to_le_bytes());
    for (option, is_readable) in [("--intact", true), ("--damaged", false)] {
        let folder = folder_with(&disk);
        let folder = folder.path();
        let convert = ["convert", "disk.img", "--yes", option, "web-data"];
        let text = refused(folder, &convert[..3], 3);
        assert!(
            text.contains("web-data fails") && text.contains(option),
            "{text}"
        );
        assert!(fs::read(folder.join("disk.img")).unwrap() == disk);
        done(folder, &convert);
        let export = hearth(folder, &["export", "disk.img", "web-data", "out"]);
        assert_eq!(export.status.success(), is_readable);
    }
}

#[test]
fn an_interrupted_copy_is_simply_repeated() {
    let (old, folder) = (
        folder_with(&stored::small_disk()),
        folder_with(&stored::small_disk()),
    );
    for (target, more) in [("new.img", &["--to", "new.img"][..]), ("disk.img", &[])] {
        let left = folder.path().join(format!("{target}.converting"));
        fs::write(&left, pattern(MIB)).unwrap();
        done(
            folder.path(),
            &[&["convert", "disk.img", "--yes"], more].concat(),
        );
        assert_converted(old.path(), folder.path(), target);
        assert!(!left.exists());
    }
}

#[test]
fn a_damaged_table_is_used_only_as_far_as_it_is_known_to_be_current() {
    const SECOND_COPY: usize = 512 << 10;
    let damaged = |copies: &[usize]| {
        let mut disk = stored::small_disk();
        copies.iter().for_each(|it| disk[it + 130] ^= 1);
        folder_with(&disk)
    };
    // That release wrote each change to one copy. The first is the newer one, and the second lacks `logs`.
    for (copy, is_current) in [(0, false), (SECOND_COPY, true)] {
        let folder = damaged(&[copy]);
        let folder = folder.path();
        assert_eq!(done(folder, &["list", "disk.img"])["whole_copies"], 1);
        let export = ["export", "disk.img", "web-data", "out", "--force"];
        assert_eq!(hearth(folder, &export).status.success(), is_current);
        let plan = refused(folder, &["convert", "disk.img"], 3);
        assert_eq!(
            plan.contains("may lack the last change"),
            !is_current,
            "{plan}"
        );
        done(folder, &["convert", "disk.img", "--yes"]);
        done(folder, &export);
    }
    let text = refused(damaged(&[0, SECOND_COPY]).path(), &["list", "disk.img"], 3);
    assert!(
        text.contains("both copies") && text.contains("init --force"),
        "{text}"
    );
}

#[test]
fn a_disk_in_a_newer_format_is_never_taken_for_blank() {
    let mut disk = vec![0; 64 * MIB as usize];
    // An intact table of version 99.
    let table = &mut disk[..8 << 10];
    table[..12].copy_from_slice(b"HEARTHVT\x63\0\0\0");
    table[16] = 2;
    let sum = checksum(table);
    table[12..16].copy_from_slice(&sum.to_le_bytes());
    let folder = folder_with(&disk);
    for line in [
        "list disk.img",
        "convert disk.img --yes",
        "create disk.img data --size 1M",
    ] {
        let text = refused(folder.path(), &Vec::from_iter(line.split(' ')), 3);
        assert!(
            text.contains("a format that this release does not know"),
            "{text}"
        );
    }
    assert!(refused(folder.path(), &["init", "disk.img"], 3).contains("--force"));
    assert!(fs::read(folder.path().join("disk.img")).unwrap() == disk);
}
