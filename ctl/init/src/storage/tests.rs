use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use hearth_init_protocol::settings::SuppliedFile;
use proptest::prelude::*;
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use tempfile::TempDir;

use super::data::Contents;
use super::root::Root;
use super::tree::{self, resolve};
use super::volumes::Volumes;

/// A data volume, with the folders `view` and `upper` in place of mounts.
struct Disk(TempDir);

impl Disk {
    /// It lies in memory, because seeding flushes the whole file system.
    fn new() -> Self {
        let disk = Self(tempfile::tempdir_in("/dev/shm").unwrap());
        fs::create_dir(disk.path("view")).unwrap();
        disk
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    /// Boots with these volumes. Returns each mount point with the contents of its `file`.
    fn boot(&self, wanted: &[&str]) -> std::io::Result<Vec<String>> {
        let wanted: Vec<_> = wanted.iter().map(ToString::to_string).collect();
        let volumes = Volumes {
            data: self.0.path(),
            wanted: &wanted,
            files: &["/supplied".into()],
            owner: None,
        };
        let (view, upper) = (self.path("view"), self.path("upper"));
        volumes.set_aside_outdated(&view, &upper)?;
        volumes.create(&view, &upper, || Ok(()))?;
        let contents = |path: &Path| {
            let read = fs::read_to_string(path).or_else(|_| fs::read_to_string(path.join("file")));
            read.unwrap_or_default()
        };
        let mounts = volumes.to_mount(&self.path("view"))?;
        Ok(mounts
            .iter()
            .map(|it| format!("{}={}", it.target.display(), contents(&it.folder)))
            .collect())
    }
}

#[test]
fn only_an_empty_or_half_formatted_disk_counts_as_blank() {
    let contents = |parts: &[(u64, &[u8])]| {
        let disk = tempfile::tempfile().unwrap();
        disk.set_len(1 << 20).unwrap();
        for (offset, bytes) in parts {
            disk.write_all_at(bytes, *offset).unwrap();
        }
        Contents::of(&disk).unwrap()
    };
    assert_eq!(contents(&[]), Contents::Blank);
    assert_eq!(contents(&[(4096, b"group descriptors")]), Contents::Blank);
    assert_eq!(contents(&[(510, &[0x55])]), Contents::Unknown);
    assert_eq!(contents(&[(65_600, b"_BHRfS_M")]), Contents::Unknown);
    for (state, has_errors) in [(1, false), (3, true)] {
        assert_eq!(
            contents(&[(1029, &[1]), (1080, &[0x53, 0xef, state])]),
            Contents::Ext4 {
                blocks: 256,
                has_errors
            }
        );
    }
}

#[test]
fn volume_is_seeded_once_and_outlives_its_removal() {
    let disk = Disk::new();
    disk.write("view/a/file", "first");
    disk.write("staging/file", "left by a crash");
    assert_eq!(disk.boot(&["/a", "/0"]).unwrap(), ["0=", "a=first"]);
    disk.write("view/a/file", "second");
    assert_eq!(disk.boot(&["/0"]).unwrap(), ["0="]);
    assert_eq!(disk.boot(&["/a"]).unwrap(), ["a=first"]);
}

#[test]
fn data_stays_in_place_when_a_volume_moves_inward_or_outward() {
    let disk = Disk::new();
    disk.write("view/a/b/c/file", "image");
    disk.write("volumes/%2Fa%2Fb/c/file", "data");
    assert_eq!(disk.boot(&["/a/b/c"]).unwrap(), ["a/b/c=data"]);
    assert_eq!(disk.boot(&["/a"]).unwrap(), ["a=", "a/b=", "a/b/c=data"]);
}

#[test]
fn written_files_win_over_a_former_outer_volume() {
    let disk = Disk::new();
    disk.write("volumes/%2Fa/b/file", "old");
    disk.write("upper/a/b/file", "new");
    disk.write("view/a/b/file", "new");
    assert_eq!(disk.boot(&["/a/b"]).unwrap(), ["a/b=new"]);
    assert!(disk.path("volumes/%2Fa/b/file").exists());
}

#[test]
fn a_returning_volume_keeps_newer_files_and_sets_the_older_ones_aside() {
    let disk = Disk::new();
    disk.write("volumes/%2Fa%2Fb/file", "first");
    fs::create_dir_all(disk.path("upper/a/b/mount-point")).unwrap();
    assert_eq!(disk.boot(&["/a/b"]).unwrap(), ["a/b=first"]);
    for (text, path, mounted) in [("second", "/a/b", "a/b=second"), ("third", "/a", "a=")] {
        disk.write("upper/a/b/file", text);
        disk.write("view/a/b/file", text);
        for _ in 0..2 {
            assert_eq!(disk.boot(&[path]).unwrap(), [mounted]);
        }
    }
    let read = |folder| fs::read_to_string(disk.path(folder).join("file")).unwrap();
    assert_eq!(
        ["replaced/a-b.1", "replaced/a-b.2", "volumes/%2Fa/b"].map(read),
        ["first", "second", "third"]
    );
    assert_eq!(fs::read_dir(disk.path("replaced")).unwrap().count(), 2);
}

#[test]
fn a_volume_that_cannot_be_created_causes_no_second_copy_of_another() {
    let disk = Disk::new();
    for path in ["upper/a/file", "view/a/file"] {
        disk.write(path, "data");
    }
    rustix::fs::mknodat(CWD, disk.path("view/b"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    for _ in 0..2 {
        disk.boot(&["/a", "/b"]).unwrap_err();
    }
    assert_eq!(disk.boot(&["/a"]).unwrap(), ["a=data"]);
    assert!(!disk.path("replaced").exists());
}

#[test]
fn two_names_of_one_folder_are_one_volume() {
    let disk = Disk::new();
    symlink("/../real", disk.path("view/link")).unwrap();
    disk.write("volumes/%2Flink/file", "data");
    for wanted in [&["/real"][..], &["/real/", "/link"]] {
        assert_eq!(disk.boot(wanted).unwrap(), ["real=data"]);
    }
}

#[test]
fn a_file_becomes_a_volume_and_leaves_the_layer() {
    let disk = Disk::new();
    for path in ["upper/etc/app.conf", "view/etc/app.conf"] {
        disk.write(path, "mine");
    }
    for _ in 0..2 {
        assert_eq!(
            disk.boot(&["/etc/app.conf", "/supplied"]).unwrap(),
            ["etc/app.conf=mine", "supplied="]
        );
        assert!(!disk.path("upper/etc/app.conf").exists());
    }
    assert!(disk.path("volumes/%2Fsupplied").is_file());
}

#[test]
fn the_mount_point_of_a_file_does_not_replace_its_volume() {
    let disk = Disk::new();
    disk.write("volumes/%2Fetc%2Fapp.conf", "mine");
    for path in ["upper/etc/app.conf", "view/etc/app.conf"] {
        disk.write(path, "");
    }
    let alone = disk.boot(&["/etc/app.conf"]).unwrap();
    assert_eq!(alone, ["etc/app.conf=mine"]);
    let within_folder = disk.boot(&["/etc"]).unwrap();
    assert_eq!(within_folder, ["etc=", "etc/app.conf=mine"]);
    assert!(!disk.path("replaced").exists());
}

#[test]
fn a_supplied_file_is_written_once_for_each_version_and_each_layer() {
    let disk = Disk::new();
    let boot = |text: &str, is_kept: bool| {
        let file = SuppliedFile::new(text.as_bytes(), 0o640);
        let files = [("/etc/app.conf".into(), (file, is_kept))].into();
        fs::create_dir_all(disk.path("layer")).unwrap();
        let folders = [disk.0.path(), &disk.path("layer")];
        super::supplied::write(&disk.path("view"), &files, folders, None).unwrap();
        let found = fs::read_to_string(disk.path("view/etc/app.conf")).unwrap();
        disk.write("view/etc/app.conf", "the app's");
        found
    };
    let boots = [
        ("first", false),
        ("first", false),
        ("second", false),
        ("second", true),
    ];
    assert_eq!(
        boots.map(|it| boot(it.0, it.1)),
        ["first", "the app's", "second", "the app's"]
    );
    tree::remove(&disk.path("layer")).unwrap();
    assert_eq!(
        [boot("second", true), boot("second", false)],
        ["the app's", "second"]
    );
    tree::remove(&disk.path("layer")).unwrap();
    assert_eq!(boot("second", false), "second");
}

#[test]
fn the_root_and_link_loops_cannot_be_volumes() {
    let disk = Disk::new();
    symlink("loop", disk.path("view/loop")).unwrap();
    for path in ["/a/..", "/loop"] {
        assert!(disk.boot(&[path]).unwrap_err().to_string().contains(path));
    }
    assert!(!disk.path("volumes").exists());
}

#[test]
fn copy_keeps_kinds_attributes_and_hard_links() {
    let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (from, to) = (from.path(), to.path());
    let file = from.join("folder/file");
    fs::create_dir(from.join("folder")).unwrap();
    fs::write(&file, "text").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o4750)).unwrap();
    fs::hard_link(&file, from.join("hard")).unwrap();
    symlink("/nowhere", from.join("soft")).unwrap();
    rustix::fs::mknodat(CWD, from.join("fifo"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    // Not every file system has them.
    let xattr = rustix::fs::setxattr(&file, "user.note", b"abc", XattrFlags::empty());

    tree::copy(from, to).unwrap();
    for name in ["", "folder", "folder/file", "hard", "soft", "fifo"] {
        let [a, b] = [from, to]
            .map(|it| fs::symlink_metadata(it.join(name)).unwrap())
            .map(|it| (it.mode(), it.nlink(), it.modified().unwrap()));
        assert_eq!(a, b, "{name}");
    }
    assert_eq!(fs::read(to.join("hard")).unwrap(), b"text");
    assert_eq!(
        rustix::fs::getxattr(to.join("hard"), "user.note", &mut [0_u8; 9]),
        xattr.map(|()| 3)
    );
}

#[test]
fn changes_list_the_largest_files_outside_ignored_paths() {
    let disk = Disk::new();
    disk.write("upper/tmp/file", "ignored");
    for size in 1..=30 {
        disk.write(&format!("upper/tmp2/{size}"), &"x".repeat(size));
    }
    let root = Root {
        upper: disk.path("upper"),
        ignored: vec!["tmp".into()],
    };
    let changes = root.changes().unwrap();
    assert_eq!(
        (changes.files, changes.bytes, changes.largest.len()),
        (30, 465, 20)
    );
    assert_eq!(changes.largest[0], ("/tmp2/30".into(), 30));
}

const ANY_PATH: &str = r"/?((a|b|c|\.|\.\.)/){1,5}";

proptest! {
    #[test]
    fn resolved_paths_stay_inside_the_root(a in ANY_PATH, b in ANY_PATH, path in ANY_PATH) {
        let disk = Disk::new();
        symlink(a, disk.path("a")).unwrap();
        symlink(b, disk.path("b")).unwrap();
        if let Ok(resolved) = resolve(disk.0.path(), path) {
            prop_assert!(resolved.is_relative() && resolved.iter().all(|it| it != ".."));
            prop_assert!(!resolved.starts_with("a") && !resolved.starts_with("b"));
        }
    }
}
