//! The data decides whether a disk converts by itself, and the owner decides the rest.

use std::path::Path;
use std::process::Command;

use cluster_proto::ids::BoardSet;
use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::{CopyPlan, ExtentDisk};

use crate::conversion::{replicate, used_disk};
use crate::disk::Disk;
use crate::old_disk::{MIB, NewDisk, OldDisk};

fn mismatches(old: &mut OldDisk) -> Vec<String> {
    let found = old.extents().find_mismatches(&mut old.disk, &mut |_| {});
    Vec::from_iter(
        found
            .iter()
            .map(|it| format!("{} {}", it.volume, it.blocks)),
    )
}

#[test]
fn only_checksums_that_a_pool_would_inherit_are_in_question() {
    let expected = ["logs 2", "data 1", "snapshot 2", "alone 1"];
    assert_eq!(mismatches(&mut used_disk(0)), expected);
}

#[test]
fn a_replica_that_passes_keeps_its_checksums_even_as_the_only_member() {
    for members in [0b1, 0b11] {
        let mut old = OldDisk::new(128, 0);
        let data = old.create("data", 8, false);
        replicate(&mut old, &[&data], 77, BoardSet(members));
        old.write(&data, 2000, 1, 1);
        assert!(mismatches(&mut old).is_empty());
        old.convert(5).unwrap();
        let offset = data.extent().first().0 * 512 + 2000 * 4096;
        assert_eq!(NewDisk::open(old.disk.clone()).read("data", 2000), Some(1));
        old.disk.corrupt(offset, &[2; 4096]);
        assert_eq!(NewDisk::open(old.disk).read("data", 2000), None);
    }
}

#[test]
fn the_owner_accepts_the_data_of_one_volume_and_leaves_another_damaged() {
    let mut old = used_disk(0);
    let extents = old.extents();
    let found = extents.find_mismatches(&mut old.disk, &mut |_| {});
    let data = found.iter().find(|it| it.volume.as_str() == "data");
    old.stale.insert(data.unwrap().entry);

    let mut copy = Disk::new(160 * MIB, true);
    let plan = CopyPlan::new(&extents, Extent::new(Sector(0), copy.bytes / 512).unwrap()).unwrap();
    plan.execute(&mut old.disk, &mut copy, old.stale, 7, &mut |_| {})
        .unwrap();
    old.convert(5).unwrap();
    for mut new in [old.disk, copy].map(NewDisk::open) {
        assert_eq!(
            ["data", "logs"].map(|it| new.read(it, 200)),
            [Some(2), None]
        );
    }
}

#[test]
fn only_chunks_with_checksums_are_read_and_an_unreadable_block_is_no_mismatch() {
    let mut old = OldDisk::new(128, 0);
    let [local, data] =
        [("local", 50), ("data", 8)].map(|(name, mib)| old.create(name, mib, false));
    replicate(&mut old, &[&data], 77, BoardSet(0b11));
    // An earlier volume has left this checksum behind.
    old.write(&local, 200, 1, 2);
    old.write(&data, 255, 1, 1);
    old.write(&data, 2047, 1, 1);
    let offset = data.extent().first().0 * 512 + 255 * 4096;
    old.disk.unreadable.insert(offset);
    let (extents, mut progress) = (old.extents(), Vec::new());
    let found = extents.find_mismatches(&mut old.disk, &mut |it| progress.push(it));
    assert_eq!((found, progress), (vec![], vec![51 * MIB, 58 * MIB]));
}

/// The disk of a board in `tests/releases`, which is an archive of its own or part of a site's.
fn stored_disk(release: &str, board: &str) -> Disk {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases");
    let (folder, name) = (folder.join(release), format!("{board}.img"));
    let output = match folder.join("site.tar.xz").exists() {
        true => Command::new("tar")
            .args(["-xOf", "site.tar.xz", "--no-anchored", &name])
            .current_dir(folder)
            .output(),
        false => Command::new("xz")
            .arg("-dc")
            .arg(folder.join(name + ".xz"))
            .output(),
    };
    let bytes = output.unwrap().stdout;
    let mut disk = Disk::new(bytes.len() as u64, true);
    let blocks = (0..).step_by(4096).zip(bytes.chunks(4096));
    for (offset, block) in blocks.filter(|it| it.1 != [0; 4096]) {
        disk.corrupt(offset, block);
    }
    disk
}

#[test]
fn the_disks_of_earlier_releases_pass_their_checksums() {
    let mut reads = 0;
    for (release, boards) in [
        ("d9584c5", &["alpha", "beta", "gamma"][..]),
        ("384702d/state-5", &["alpha", "beta"]),
        ("384702d/state-7", &["alpha", "beta", "gamma"]),
    ] {
        for board in boards {
            let mut disk = stored_disk(release, board);
            let extents = ExtentDisk::read(&mut disk).unwrap();
            let found = extents.find_mismatches(&mut disk, &mut |_| reads += 1);
            assert_eq!(found, [], "{release} {board}");
        }
    }
    assert!(reads > 0);
}
