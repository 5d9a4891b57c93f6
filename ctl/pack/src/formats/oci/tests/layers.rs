//! What the layers add up to.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use proptest::prelude::*;
use tar::EntryType;
use test_images::{Encoding, Image, Layer, run};

use super::{assert_refused, image_of, merge_image};
use crate::formats::tar_reader::{MAX_HEADER_BYTES, TarReader};
use crate::oci::limits::*;
use crate::oci::tree::Tree;

/// Lists a merged stream as the `tar` crate reads it: `folder/`, `file=contents`, `symlink->target`, `link=>target`.
fn list(tar: &[u8]) -> String {
    let mut lines = Vec::new();
    for entry in tar::Archive::new(tar).entries().unwrap().skip(2) {
        let entry = entry.unwrap();
        let path = entry.path_bytes().escape_ascii().to_string();
        let path = path.strip_prefix("rootfs/").unwrap();
        assert!(
            path.split('/').all(|it| !["", ".", ".."].contains(&it)),
            "{path}"
        );
        let link = entry
            .link_name_bytes()
            .unwrap_or_default()
            .escape_ascii()
            .to_string();
        lines.push(match entry.header().entry_type() {
            EntryType::Directory => format!("{path}/"),
            EntryType::Symlink => format!("{path}->{link}"),
            EntryType::Link => format!("{path}=>{}", link.strip_prefix("rootfs/").unwrap()),
            _ => format!("{path}={}", io::read_to_string(entry).unwrap_or_default()),
        });
    }
    lines.sort();
    lines.join(" ")
}

/// A layer in the notation of [`list`].
fn layer(members: &str) -> Layer {
    members.split(' ').fold(Layer::new(), |layer, member| {
        match ["=>", "->", "="].map(|it| member.split_once(it)) {
            [Some((path, target)), ..] => layer.hard_link(path, target),
            [_, Some((path, target)), _] => layer.symlink(path, target),
            [.., Some((path, contents))] => layer.file(path, contents),
            _ => layer.folder(member),
        }
    })
}

fn merged<const N: usize>(layers: [&str; N]) -> String {
    list(&merge_image(&image_of(layers.map(layer))).unwrap().0)
}

#[test]
fn whiteouts_hide_only_lower_layers() {
    assert_eq!(
        merged(["a=1 d/b=1 c=1", ".wh.a= .wh.d= no/.wh.x= c/.wh.x="]),
        "c=1"
    );
    assert_eq!(merged(["a=1", "a=2 .wh.a="]), "a=2");
    assert_eq!(merged(["d/a=1", "d/b=2 .wh.d="]), "d/ d/b=2");
    assert_eq!(merged(["d/a=1", "d/.wh.= d/.wh..= d/.wh...="]), "d/ d/a=1");
    let device = Layer::new().member(EntryType::Char, "a", b"", |_| {});
    assert_eq!(
        list(
            &merge_image(&image_of([layer("a=1 b=1"), device]))
                .unwrap()
                .0
        ),
        "b=1"
    );
}

#[test]
fn an_opaque_whiteout_works_at_any_position_in_its_layer() {
    for upper in ["d/.wh..wh..opq= d/e/new=2", "d/e/new=2 d/.wh..wh..opq="] {
        assert_eq!(
            merged(["a=1 d/old=1 d/e/old=1", upper]),
            "a=1 d/ d/e/ d/e/new=2"
        );
    }
    assert_eq!(
        merged(["a=1", ".wh..wh..opq= b=2", ".wh..wh..opq= c=3"]),
        "c=3"
    );
}

#[test]
fn only_a_folder_over_a_folder_keeps_its_contents() {
    assert_eq!(merged(["d/a=1", "d/"]), "d/ d/a=1");
    assert_eq!(merged(["d/a=1", "d=2", "d/"]), "d/");
    assert_eq!(merged(["d=1", "d/a=2"]), "d/ d/a=2");
    assert_eq!(merged(["a=1 l->a", "l=2"]), "a=1 l=2");
    assert_eq!(merged(["d/a=1 l->d", "l/ l/.wh..wh..opq="]), "d/ d/a=1 l/");
}

#[test]
fn paths_and_symlinks_resolve_inside_the_image() {
    assert_eq!(
        merged(["usr/lib/a=1 lib->usr/lib", "lib/b=2 lib/.wh.a="]),
        "lib->usr/lib usr/ usr/lib/ usr/lib/b=2"
    );
    assert_eq!(
        merged(["../image.json=1 /a=1 x/../../b=1 .->x"]),
        "a=1 b=1 image.json=1"
    );
    assert_eq!(
        merged(["d/l->/e d/m->../../.. d/l/a=1 d/m/b=1"]),
        "b=1 d/ d/l->/e d/m->../../.. e/ e/a=1"
    );
}

#[test]
fn hard_links_outlive_the_name_that_they_were_made_from() {
    assert_eq!(merged(["a=1", "b=>a c=>/../b"]), "a=1 b=>a c=>a");
    assert_eq!(merged(["a=1 b=>a c=>a", ".wh.a="]), "b=1 c=>b");
    assert_eq!(merged(["a=1 b=>a", "a=2"]), "a=2 b=1");
    assert_eq!(merged(["a=1 a=>a d/b=2 d=>d/b"]), "a=1 d=2");
}

#[test]
fn all_encodings_give_the_same_files_even_without_final_padding() {
    let tar = layer("a=123").into_tar();
    for encoding in [Encoding::Plain, Encoding::Gzip, Encoding::Zstd] {
        let cut = |length| merge_image(&Image::new().tar_layer(&tar[..length], encoding));
        assert_eq!(list(&cut(tar.len()).unwrap().0), "a=123");
        assert_eq!(list(&cut(515).unwrap().0), "a=123");
        assert_refused(cut(514), "is damaged");
    }
}

#[test]
fn sparse_files_with_long_names_are_read_in_every_format() {
    let (folder, name) = (tempfile::tempdir().unwrap(), "n".repeat(200));
    let path = folder.path().join(&name);
    let file = File::create(&path).unwrap();
    file.set_len(600 << 10).unwrap();
    for extent in 1..70 {
        file.write_all_at(b"data", extent << 13).unwrap();
    }
    let expected = format!("{name}={}", std::fs::read_to_string(path).unwrap());
    for format in [
        "gnu",
        "pax --sparse-version=0.0",
        "pax --sparse-version=0.1",
        "pax",
    ] {
        let tar = run(Command::new("tar")
            .args(["-cSf-", "--format"])
            .args(format.split(' '))
            .arg(&name)
            .current_dir(&folder));
        let merged = merge_image(&Image::new().tar_layer(&tar, Encoding::Plain));
        assert!(list(&merged.unwrap().0) == expected, "{format}");
    }
}

#[test]
fn invalid_and_oversized_members_are_refused() {
    let with = |key, value: &str| Layer::new().record(key, value).file("a", "");
    let many_xattrs = (0..=MAX_XATTRS).fold(Layer::new(), |it, number| {
        it.record(&format!("SCHILY.xattr.user.{number}"), "1")
    });
    for (layer, expected) in [
        (layer("a->b b->a a/c=1"), "too many symbolic links"),
        (
            layer("\x1b=>missing"),
            "\\x1b is a hard link to a missing file",
        ),
        (layer("d/ d/a=>d"), "or to a folder"),
        (layer("a->"), "without a target"),
        (layer("a->b\0c"), "NUL byte"),
        (layer(&"n".repeat(256)), "255 bytes in a name"),
        (layer(&"d/".repeat(257)), "256 parts in a path"),
        (layer(&"d/".repeat(2048)), "4095 bytes in a path"),
        (with("uid", "4294967296"), "invalid owner"),
        (
            with("GNU.sparse.size", "68719476737"),
            "64 GiB for all files",
        ),
        (
            with("comment", &"x".repeat(MAX_HEADER_BYTES as usize)),
            "2 MiB for a file's tar headers",
        ),
        (
            with("SCHILY.xattr.user.a", &"x".repeat(MAX_XATTR_BYTES + 1)),
            "64 KiB for an extended attribute",
        ),
        (many_xattrs.file("a", ""), "128 extended attributes"),
    ] {
        assert_refused(merge_image(&image_of([layer])), expected);
    }
    let layers = (0..=MAX_LAYERS).map(|_| Layer::new());
    assert_refused(merge_image(&image_of(layers)), "128 layers");
}

#[test]
fn the_tree_stops_growing_at_its_limits() {
    let tar = layer("a=").into_tar();
    let mut member = TarReader::new(&tar[..]).next_member().unwrap().unwrap();
    for (count, rest, expected) in [
        (
            MAX_FOLDER_ENTRIES,
            String::new(),
            "100000 entries in a folder",
        ),
        (MAX_ENTRIES, "/..".into(), "500000 files, folders and links"),
        (200, "/implied-folder".repeat(250), "64 MiB for all paths"),
    ] {
        let mut tree = Tree::new();
        let applied = (0..=count).try_for_each(|number| {
            member.path = format!("{number}{rest}").into();
            tree.apply(0, &member)
        });
        assert_refused(applied, expected);
    }
}

/// Few names, so that members often collide.
const ANY_LAYER: &str =
    r"(([ab]/|\.\./){0,2}([ab](/|=1|->/?(a|b|\.\.)|=>c)|\.wh\.(a|b|\.wh\.\.opq)=) ){1,6}c=2";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn any_layers_are_refused_or_merge_into_a_stream_that_merges_to_itself(
        layers in prop::collection::vec(ANY_LAYER, 1..4),
    ) {
        if let Ok((tar, _)) = merge_image(&image_of(layers.iter().map(|it| layer(it)))) {
            let listed = list(&tar);
            let (links, others): (Vec<_>, Vec<_>) = listed.split(' ').partition(|it| it.contains("=>"));
            assert_eq!(merged([&[others, links].concat().join(" ")]), listed);
        }
    }
}
