//! The boot packages of every release open whole, and each version's additions survive the conversion.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_proto::manifest::{
    Envelope, Guest, ManifestError, ManifestView, NicRules, Protection, VERSION,
};
use cluster_proto::package::{Package, crc32c};
use hearth_convert::manifest::{convert, earlier_encoding, open_package};

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let files = paths.flat_map(|path| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    });
    files.collect()
}

fn tar(arguments: &[&str]) -> Vec<u8> {
    let output = Command::new("tar").args(arguments).output().unwrap();
    assert!(output.status.success(), "tar {arguments:?}: {output:?}");
    output.stdout
}

/// The name and the bytes of every package in `tests/releases`, and in its sites' archives.
fn released_packages() -> Vec<(String, Vec<u8>)> {
    let mut packages = Vec::new();
    for path in files_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases")) {
        let path = path.to_str().unwrap();
        if path.ends_with(".cpio") {
            packages.push((path.into(), fs::read(path).unwrap()));
        } else if path.ends_with("site.tar.xz") {
            let names = String::from_utf8(tar(&["-tf", path])).unwrap();
            for name in names.lines().filter(|it| it.ends_with(".cpio")) {
                packages.push((format!("{path}/{name}"), tar(&["-xOf", path, name])));
            }
        }
    }
    packages
}

#[test]
fn every_released_package_opens_and_loses_nothing() {
    let mut versions = Vec::new();
    for (name, archive) in released_packages() {
        let mut converted = Vec::new();
        let package = open_package(&archive, &mut converted).expect(&name);
        assert!(package.damage().is_none(), "{name}");
        assert!(package.key().is_some(), "{name}");
        for guest in package.guests().filter(|_| !package.board().witness) {
            guest.expect(&name).check(crc32c).expect(&name);
        }
        let stored = Package::stored_manifest(&archive).unwrap();
        let encoded = earlier_encoding(package.manifest());
        assert_eq!(encoded.as_deref(), Some(stored), "{name}");
        versions.push(Envelope::open(stored).unwrap().version);
    }
    assert!([3, 7, 8, 9].iter().all(|it| versions.contains(it)));
}

/// The records of version 3 for the cluster `home`, with the board `a` and the guest `web`, which has one NIC.
const PLAIN: [&[u8]; 3] = [
    b"\x04home\0\0\0\x01\0\x01",
    b"\x01a\0\0\0\0",
    b"\x03web\x01\x10\x64\0\0\0\0\0\0\x01\0\x01\x02\0\0\0\0\x01\0\x01",
];

/// That manifest with another version, and these bytes behind the guest.
fn manifest(version: u32, tail: &[u8]) -> Vec<u8> {
    let records = &[&PLAIN.concat(), tail].concat();
    [&Envelope { version, records }.head()[..], records].concat()
}

fn converted_guest(version: u32, tail: &[u8]) -> Guest {
    let stored = manifest(version, tail);
    let converted = convert(&stored).unwrap();
    let view = ManifestView::parse(&converted).unwrap();
    assert_eq!(earlier_encoding(&view).as_ref(), Some(&stored));
    view.guests().next().unwrap()
}

#[test]
fn the_parts_behind_the_guests_become_their_fields() {
    let plain = converted_guest(3, &[]);
    assert_eq!((plain.name.as_str(), plain.memory.get()), ("web", 16));
    // The guest, the NIC, `any`, no addresses, no rate, no XDP, VLAN 20, and no trunk.
    let rules = [0, 0, 1, 0, 0, 0, 1, 20, 0];
    let expected = NicRules {
        any: true,
        vlan: Some(20),
        ..NicRules::default()
    };
    assert_eq!(converted_guest(5, &rules).nics[0].rules, expected);
    let staying = converted_guest(6, &[&[1], &rules[..]].concat());
    assert!(staying.stay && staying.nics[0].rules == expected);
    assert_eq!(converted_guest(7, &[0, 1, 0]).protect, Protection::Snapshot);
    assert_eq!(converted_guest(7, &[1, 0, 1]).protect, Protection::Memory);
}

#[test]
fn damage_and_unknown_versions_are_refused() {
    let parse = |stored: &[u8]| convert(stored).and_then(|it| ManifestView::parse(&it).map(drop));
    for found in [2, VERSION + 1] {
        let refusal = ManifestError::Version { found };
        assert_eq!(parse(&manifest(found, &[])), Err(refusal));
    }
    let mut damaged = manifest(3, &[]);
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(parse(&damaged), Err(ManifestError::Checksum));
    for version in 6..=9 {
        let truncated = ManifestError::Record { index: 2 };
        assert_eq!(parse(&manifest(version, &[])), Err(truncated));
    }
    let of_another_nic = [0, 1, 1, 0, 0, 0, 0, 0];
    assert_eq!(
        parse(&manifest(5, &of_another_nic)),
        Err(ManifestError::Trailing)
    );
}
