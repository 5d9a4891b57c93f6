//! Access control lists are dropped without granting anything.

use std::fmt;
use std::sync::Mutex;

use tar::EntryType;
use test_images::{Layer, Layout};

use super::{build, file, image_of, merge_image};
use crate::formats::tar_reader::TarReader;
use crate::{ImageStore, Observer};

const BINARY: &str = "SCHILY.xattr.system.posix_acl_access";
const TEXT: &str = "SCHILY.acl.access";

fn merged_mode(key: &str, list: &[u8], mode: u32) -> u32 {
    let layer = Layer::new()
        .record(key, list)
        .member(EntryType::Regular, "key", b"", |it| it.set_mode(mode));
    let (tar, _) = merge_image(&image_of([layer])).unwrap();
    let mut archive = TarReader::new(&tar[..]);
    let last = std::iter::from_fn(|| archive.next_member().unwrap()).last();
    last.unwrap().header.mode().unwrap()
}

#[test]
fn the_mode_grants_nobody_more_than_the_list_did() {
    for (list, mode, expected) in [
        (
            "user::rw-,user:7:rw-,group::---,mask::rw-,other::---",
            0o660,
            0o600,
        ),
        (
            "user::rwx,user:7:rwx,group::r-x,mask::rwx,other::r-x",
            0o2775,
            0o2755,
        ),
        (
            "user::rw-,user:7:---,group::r--,mask::r--,other::r--",
            0o644,
            0o600,
        ),
        (
            "user::rw-,group::rw-,group:7:---,mask::rw-,other::r--",
            0o664,
            0o660,
        ),
        ("user::rw-,group::r--,other::r--", 0o644, 0o644),
    ] {
        assert_eq!(merged_mode(TEXT, list.as_bytes(), mode), expected, "{list}");
        let mut binary = vec![2, 0, 0, 0];
        for entry in list.split(',') {
            let (whom, letters) = entry.rsplit_once(':').unwrap();
            let tags = ["user:", "user:7", "group:", "group:7", "mask:", "other:"];
            let tag = 1 << tags.iter().position(|it| *it == whom).unwrap();
            let bits = letters
                .bytes()
                .fold(0, |all, it| all * 2 + u8::from(it != b'-'));
            binary.extend([tag, 0, bits, 0, 7, 0, 0, 0]);
        }
        assert_eq!(merged_mode(BINARY, &binary, mode), expected, "{list}");
    }
    for key in [BINARY, TEXT] {
        assert_eq!(merged_mode(key, b"nonsense", 0o666), 0o600);
    }
}

#[derive(Default)]
struct Notes(Mutex<String>);

impl Observer for Notes {
    fn status(&self, _: fmt::Arguments<'_>) {}

    fn note(&self, text: &str) {
        self.0.lock().unwrap().push_str(text);
    }
}

#[test]
fn a_build_says_which_files_lose_their_lists() {
    let list = "user::rwx,user:7:rwx,group::---,mask::rwx,other::---";
    let layer = Layer::new()
        .record("SCHILY.acl.default", list)
        .folder("srv");
    let image = image_of([layer
        .record(TEXT, list)
        .file("srv/key", "")
        .file("plain", "")]);
    let (layout, notes) = (Layout::of(&[&image]), Notes::default());
    build(
        &ImageStore::default(),
        &file(layout.path()),
        &image.digest(),
        &notes,
    )
    .unwrap();
    let notes = notes.0.into_inner().unwrap();
    assert!(
        notes.contains("access control lists on /srv and 1 more"),
        "{notes}"
    );
}
