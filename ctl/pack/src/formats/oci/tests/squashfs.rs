//! What `mksquashfs` makes of the merged stream.

use std::fs;
use std::process::Command;

use tar::EntryType;
use tempfile::{NamedTempFile, tempdir};
use test_images::{Image, Layer, Layout, run};

use super::front::{Fault, Front};
use super::{
    assert_refused, build, build_image, file, image_of, merge_image, reruns_with, resolve,
};
use crate::ImageStore;
use crate::formats::tar_reader::TarReader;

/// CAP_DAC_OVERRIDE and CAP_FOWNER, whose bits make a line feed.
pub const CAPABILITIES: &[u8; 20] = b"\x01\0\0\x02\n\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

#[test]
fn owners_modes_times_and_special_files_are_kept() {
    let long_target = format!("/{}", "t".repeat(150));
    let image = image_of([Layer::new()
        .record("uid", "3000000")
        .member(EntryType::Regular, "bin/su", b"su", |it| {
            it.set_mode(0o4750);
            it.set_gid(42);
            it.set_groupname("root").unwrap();
            it.set_mtime(1_000_000_000);
        })
        .member(EntryType::Block, "disk", b"", |it| {
            it.set_device_major(8).unwrap();
            it.set_device_minor(1).unwrap();
        })
        .member(EntryType::Fifo, "fifo", b"", |_| {})
        .symlink("link", &long_target)
        .record("mtime", "86400.5")
        .member(EntryType::Directory, "tmp", b"", |it| it.set_mode(0o1777))]);
    let (bytes, squashfs) = (build_image(&image), NamedTempFile::new().unwrap());
    assert!(bytes.len().is_multiple_of(4096) && bytes == build_image(&image));
    fs::write(&squashfs, bytes).unwrap();
    let unsquashfs = |options: &[&str], paths: &[&str]| {
        let output = run(Command::new("unsquashfs")
            .args(options)
            .arg(squashfs.path())
            .args(paths));
        String::from_utf8(output).unwrap()
    };
    let listing = unsquashfs(&["-lln", "-UTC", "-d", "."], &[]);
    // Version 4.5 gives the top folder, which no container sees, to the current user.
    let (top, listing) = listing.split_once('\n').unwrap();
    assert!(
        top.starts_with("drwxr-xr-x") && top.ends_with("2001-09-09 01:46 ."),
        "{top}"
    );
    let lines = listing.lines().map(|line| {
        let mut words = Vec::from_iter(line.split_whitespace());
        // Only a device's column of sizes is of interest.
        if !line.starts_with('b') {
            words.remove(2);
        }
        words.join(" ")
    });
    let expected = [
        "-rw-r--r-- 0/0 1970-01-01 00:00 ./image.json",
        "drwxr-xr-x 0/0 1970-01-01 00:00 ./rootfs",
        "drwxr-xr-x 0/0 1970-01-01 00:00 ./rootfs/bin",
        "-rwsr-x--- 3000000/42 2001-09-09 01:46 ./rootfs/bin/su",
        "brwxr-xr-x 0/0 8, 1 1970-01-01 00:00 ./rootfs/disk",
        "prwxr-xr-x 0/0 1970-01-01 00:00 ./rootfs/fifo",
        &format!("lrwxrwxrwx 0/0 1970-01-01 00:00 ./rootfs/link -> {long_target}"),
        "drwxrwxrwt 0/0 1970-01-02 00:00 ./rootfs/tmp",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
    assert_eq!(unsquashfs(&["-mkfs-time"], &[]).trim(), "1000000000");
    let config = serde_json::to_string(&merge_image(&image).unwrap().1).unwrap();
    assert_eq!(unsquashfs(&["-cat"], &["image.json"]), config);
}

#[test]
fn capabilities_are_kept_and_overlay_attributes_are_dropped() {
    let names = [
        "trusted.overlay.redirect",
        "system.posix_acl_access",
        "security.selinux",
        "security.capability",
    ];
    let layer = names.iter().fold(Layer::new(), |it, name| {
        it.record(&format!("SCHILY.xattr.{name}"), CAPABILITIES)
    });
    let (tar, _) = merge_image(&image_of([layer.program("ping", "")])).unwrap();
    let mut archive = TarReader::new(&tar[..]);
    let ping = std::iter::from_fn(|| archive.next_member().unwrap())
        .last()
        .unwrap();
    let expected = (&b"SCHILY.xattr.security.capability"[..], &CAPABILITIES[..]);
    assert_eq!(Vec::from_iter(ping.records()), [expected]);
}

#[test]
fn missing_and_failing_programs_are_explained() {
    if !reruns_with("PATH", tempdir().unwrap().path()) {
        return;
    }
    let front = Front::start("", Fault::RateLimit);
    assert_refused(resolve(&front.reference("app")), "apt install skopeo");
    let image = Image::tiny(&"x".repeat(2 << 20));
    let layout = Layout::of(&[&image]);
    let convert = || {
        build(
            &ImageStore::default(),
            &file(layout.path()),
            &image.digest(),
            &(),
        )
    };
    assert_refused(convert(), "apt install squashfs-tools");
    let program = format!("{}/mksquashfs", std::env::var("PATH").unwrap());
    std::os::unix::fs::symlink("/bin/false", program).unwrap();
    assert_refused(convert(), "cannot be converted by mksquashfs");
}
