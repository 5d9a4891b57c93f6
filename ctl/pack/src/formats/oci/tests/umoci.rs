//! Compares random images with what `umoci` unpacks.
//!
//! Without root, `umoci` records owners in an extended attribute, which `unsquashfs` does not. So it also unpacks the
//! merged stream, and the owners are compared there. Devices, setuid and capabilities are compared only as root.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use proptest::prelude::*;
use tar::{EntryType, Header};
use test_images::{Encoding, Image, Layer, Layout, run};

use super::squashfs::CAPABILITIES;
use super::{build_image, merge_image};

/// Independent trees in one image, which share the cost of starting the programs.
const TREES: usize = 12;
const LAYERS: usize = 4;
const CHANGES_PER_LAYER: usize = 10 * TREES;
/// The last one holds the owner.
const XATTRS: [&str; 3] = [
    "user.note",
    "security.capability",
    "user.rootlesscontainers",
];

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Adds the change that these random numbers choose. `umoci` refuses a path through a file, so `d` and `e` are always
/// folders, and `l` is a folder or a link to one. Each tree's `shared` always exists, for hard links from any layer.
fn change(layer: Layer, numbers: [u16; 5]) -> Layer {
    let [tree, folder, name, action, detail] = numbers.map(usize::from);
    let tree = tree % TREES;
    let folder = format!(
        "{tree}/in{}",
        ["", "/d", "/e", "/l", "/d/e", "/l/d", "/e/../d"][folder % 7]
    );
    let long_name = "n".repeat(120);
    let name = ["f", "g", &long_name][name % 3];
    let (path, shared) = (format!("{folder}/{name}"), format!("{tree}/shared"));
    let contents = detail.to_string();
    let attributes = |header: &mut Header| {
        let special_mode = match header.entry_type() {
            EntryType::Directory => 0o1777,
            _ if is_root() => 0o6755,
            _ => 0o644,
        };
        header.set_mode([0o755, 0o700, special_mode][detail % 3]);
        header.set_uid(detail as u64 % 5 * 100);
        header.set_gid(detail as u64 % 7 * 100);
        header.set_mtime(1 + detail as u64);
        header.set_device_major(240).unwrap();
        header.set_device_minor(detail as u32).unwrap();
    };
    let file = |layer: Layer, path: &str| {
        layer.member(EntryType::Regular, path, contents.as_bytes(), attributes)
    };
    match action % 14 {
        0 => file(
            layer.record("SCHILY.xattr.user.note", format!("a\n{detail}")),
            &path,
        ),
        1 if is_root() => file(
            layer.record("SCHILY.xattr.security.capability", CAPABILITIES),
            &path,
        ),
        2 if is_root() => layer.member(EntryType::Char, &path, b"", attributes),
        3 => layer.member(EntryType::Fifo, &path, b"", |_| {}),
        4 => layer.member(EntryType::Directory, &folder, b"", attributes),
        5 => file(layer.folder(&path), &format!("{path}/{detail}")),
        6 => layer.symlink(&path, &format!("../missing-{long_name}")),
        7 => layer.symlink(
            &format!("{tree}/in/l"),
            ["d", "../in/e", &format!("/{tree}/in/d/e")][detail % 3],
        ),
        8 => layer.hard_link(&path, &shared),
        9 => file(layer, &shared),
        10 => layer.file(&format!("{folder}/.wh.{name}"), ""),
        11 => layer.file(&format!("{folder}/.wh.{}", ["d", "e", "l"][detail % 3]), ""),
        12 => layer.file(&format!("{folder}/.wh..wh..opq"), ""),
        _ => file(layer, &path),
    }
}

fn unpack(image: &Image, to: &Path) {
    let layout = Layout::of(&[image]);
    run(Command::new("sh")
        .args(["-c", r#"umask 022; exec umoci raw unpack "$@""#, "sh"])
        .args((!is_root()).then_some("--rootless"))
        .arg("--image")
        .args([layout.path(), to]));
}

/// Describes everything below `root`. A hard link names the first path of its inode.
fn describe(root: &Path, xattrs: &[&str]) -> BTreeMap<PathBuf, String> {
    let (mut found, mut first_paths, mut pending) =
        (BTreeMap::new(), HashMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let (name, it) = (
            path.strip_prefix(root).unwrap().to_owned(),
            path.symlink_metadata().unwrap(),
        );
        if it.is_dir() {
            pending.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
            pending.sort();
        }
        let xattrs = Vec::from_iter(xattrs.iter().map(|name| {
            let mut value = [0; 64];
            let length = rustix::fs::lgetxattr(&path, *name, &mut value[..]).ok()?;
            Some(value[..length].to_vec())
        }));
        // `umoci` gives implied folders the current time, so only the times of files are compared.
        let contents = it
            .is_file()
            .then(|| (fs::read_to_string(&path).unwrap(), it.mtime()));
        let first_path = first_paths.entry(it.ino()).or_insert(name.clone());
        let facts = (
            it.uid(),
            it.gid(),
            it.rdev(),
            contents,
            path.read_link().ok(),
            first_path,
            xattrs,
        );
        found.insert(name, format!("{:o} {facts:?}", it.mode()));
    }
    found
}

fn assert_same(ours: &Path, theirs: &Path, xattrs: &[&str]) {
    let [found, expected] = [ours, theirs].map(|it| describe(it, xattrs));
    for path in found.keys().chain(expected.keys()) {
        assert_eq!(
            found.get(path),
            expected.get(path),
            "{}",
            ours.join(path).display()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn random_layers_give_the_same_files_as_umoci(
        changes in prop::collection::vec(any::<[u16; 5]>(), LAYERS * CHANGES_PER_LAYER),
    ) {
        compare(&changes);
    }
}

fn compare(changes: &[[u16; 5]]) {
    let base = (0..TREES).fold(Layer::new(), |it, tree| {
        it.file(&format!("{tree}/shared"), "first")
    });
    let layers = changes
        .chunks(CHANGES_PER_LAYER)
        .map(|it| it.iter().copied().fold(Layer::new(), change));
    let image = layers.fold(Image::new().layer(base), Image::layer);
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name);
    unpack(&image, &path("expected"));

    let (tar, _) = merge_image(&image).unwrap();
    unpack(
        &Image::new().tar_layer(&tar, Encoding::Gzip),
        &path("merged"),
    );
    assert_same(&path("merged/rootfs"), &path("expected"), &XATTRS);

    fs::write(path("squashfs"), build_image(&image)).unwrap();
    run(Command::new("unsquashfs")
        .args(["-force", "-dest"])
        .args([path("converted"), path("squashfs")]));
    assert_same(&path("converted/rootfs"), &path("expected"), &XATTRS[..2]);
}
