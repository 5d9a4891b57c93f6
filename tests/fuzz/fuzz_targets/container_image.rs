//! Container images with correct digests and any layers or settings: they are refused, or merge into a stream in which
//! every path is new and lies in a folder that came before it.
#![no_main]

use std::collections::HashMap;
use std::io::Cursor;
use std::path::{Component, PathBuf};

use hearth_pack::ImageStore;
use hearth_pack::oci::Reference;
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use tar::EntryType;
use test_images::{Encoding, Image, Layer, Layout};

/// Ends the merge of a huge sparse file early.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
const TYPES: &[u8] = b"00001222345567SLKxg";
const PARTS: [&str; 8] = ["a", "b", "c", "", "..", ".wh.a", ".wh.b", ".wh..wh..opq"];
const KEYS: [&str; 9] = [
    "path",
    "linkpath",
    "size",
    "uid",
    "mtime",
    "GNU.sparse.size",
    "GNU.sparse.major",
    "GNU.sparse.map",
    "SCHILY.xattr.user.a",
];

#[derive(Arbitrary, Debug)]
struct Member<'a> {
    entry_type: u8,
    path: [u8; 3],
    link: [u8; 3],
    records: Vec<(u8, &'a [u8])>,
    contents: &'a [u8],
    /// Offsets and bytes that are written into the header before its checksum.
    damage: Vec<(u16, u8)>,
}

fn choose<T: Copy>(choices: &[T], number: u8) -> T {
    choices[usize::from(number) % choices.len()]
}

fn add(mut layer: Layer, member: &Member<'_>) -> Layer {
    let [path, link] =
        [member.path, member.link].map(|parts| parts.map(|it| choose(&PARTS, it)).join("/"));
    layer = layer.record("linkpath", link);
    for (key, value) in &member.records {
        layer = layer.record(choose(&KEYS, *key), value);
    }
    let entry_type = EntryType::new(choose(TYPES, member.entry_type));
    layer.member(entry_type, &path, member.contents, |header| {
        if entry_type.is_gnu_sparse() {
            header.as_mut_bytes()[257..265].copy_from_slice(b"ustar  \0");
        }
        for (offset, byte) in &member.damage {
            header.as_mut_bytes()[usize::from(*offset) % 512] = *byte;
        }
    })
}

fn check(merged: &[u8]) {
    let mut types = HashMap::from([(PathBuf::new(), EntryType::Directory)]);
    for entry in tar::Archive::new(merged).entries().unwrap() {
        let entry = entry.unwrap();
        let (path, entry_type) = (entry.path().unwrap(), entry.header().entry_type());
        assert!(
            path.components()
                .all(|it| matches!(it, Component::Normal(_)))
        );
        assert!(types.len() == 1 || path.starts_with("rootfs"));
        assert!(types[path.parent().unwrap()].is_dir());
        if entry_type.is_hard_link() {
            assert!(!types[&*entry.link_name().unwrap().unwrap()].is_dir());
        }
        assert!(types.insert(path.into(), entry_type).is_none());
    }
}

fuzz_target!(|input: (Vec<Vec<Member<'_>>>, &str)| {
    let (layers, text) = input;
    let _ = text.parse::<Reference>();
    let mut image = Image::new().config(text.parse().unwrap_or_default());
    for members in &layers {
        let layer = members.iter().fold(Layer::new(), add);
        image = image.tar_layer(&layer.into_tar(), Encoding::Plain);
    }
    let layout = Layout::of(&[&image]);
    let reference = Reference::File(layout.path().into());
    let mut output = Cursor::new(vec![0; MAX_OUTPUT_BYTES].into_boxed_slice());
    if ImageStore::default()
        .merge_container(&reference, &mut output)
        .is_ok()
    {
        check(output.get_ref());
    }
});
