//! The offline commands on a pool.

use cluster_proto::replication::ReplicaMetadata;
use cluster_proto::replication::lineage::Lineage;
use disk_layout::CHECKSUMS;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use serde_json::json;
use storage::Snapshot;
use storage::dataset_info::{Metadata, Role};
use storage::requests::Requests;

use super::*;

/// A folder with `disk.img`, on which volume `data` holds `data.raw`.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        assert_eq!(
            folder.done("init disk.img --size 64M --format pool")["format"],
            "pool"
        );
        assert!(folder.disk().metadata().unwrap().blocks() * 512 <= 96 << 10);
        folder.put(
            "data.raw",
            &[vec![0; MIB as usize], vec![0xab; 4096], pattern(70_001)].concat(),
        );
        folder.done("create disk.img data --from data.raw --size 4M");
        folder
    }

    fn done(&self, line: &str) -> Value {
        done(self.0.path(), &Vec::from_iter(line.split(' ')))
    }

    /// The answer of a command that ends with this exit code.
    #[track_caller]
    fn fails(&self, line: &str, code: i32) -> Value {
        let output = hearth(
            self.0.path(),
            &Vec::from_iter(line.split(' ').chain(["--json"])),
        );
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn put(&self, file: &str, bytes: &[u8]) {
        fs::write(self.0.path().join(file), bytes).unwrap();
    }

    fn get(&self, file: &str) -> Vec<u8> {
        fs::read(self.0.path().join(file)).unwrap()
    }

    fn disk(&self) -> File {
        OpenOptions::new()
            .write(true)
            .open(self.0.path().join("disk.img"))
            .unwrap()
    }

    /// Changes a byte in each block of the disk that `is_meant`.
    fn rot(&self, is_meant: impl Fn(&[u8]) -> bool) {
        for (at, _) in (0..)
            .step_by(4096)
            .zip(self.get("disk.img").chunks(4096))
            .filter(|it| is_meant(it.1))
        {
            self.disk().write_all_at(&[0x55], at + 100).unwrap();
        }
    }

    #[track_caller]
    fn assert_holds(&self, volume: &str, file: &str) {
        self.done(&format!("export disk.img {volume} out.raw --force"));
        let (mut expected, found) = (self.get(file), self.get("out.raw"));
        expected.extend_from_slice(&vec![0; found.len() - expected.len()]);
        assert!(found == expected);
    }

    /// Takes the snapshot `monday`, and leaves it in the log as a board would.
    fn snapshot(&self, volume: &str) {
        let disk = Disk::open(
            &self.0.path().join("disk.img"),
            Access::Write,
            VolumeRegion::Found,
        )
        .unwrap();
        let mut pool = disk
            .pool_label()
            .unwrap()
            .open(&mut disk.device(), CHECKSUMS)
            .unwrap();
        let snapshot = Snapshot {
            volume: pool.find(volume).unwrap().id,
            name: Role::Snapshot {
                volume,
                name: "monday",
            }
            .name(),
            metadata: Metadata {
                id: 0x1f,
                time: 5,
                ..Metadata::NEW
            }
            .encode(),
        };
        pool.snapshot(&[snapshot]).unwrap();
        pool.seal(pool.end());
        Requests::new(pool).run(&mut disk.device());
    }
}

#[test]
fn volumes_are_reserved_or_thin_and_give_their_space_back() {
    let folder = Folder::new();
    folder.assert_holds("data", "data.raw");
    let before = folder.done("list disk.img");
    assert_eq!(before["volumes"][0]["used_bytes"], 128 << 10);
    assert_eq!(
        folder.fails("create disk.img data --size 1M", 3)["code"],
        "already_exists"
    );
    assert_eq!(
        folder.fails("create disk.img big --size 1G", 3)["code"],
        "no_space"
    );
    folder.put("large.raw", &vec![1; 40 << 20]);
    assert_eq!(
        folder.fails("create disk.img big --thin --from large.raw", 3)["code"],
        "no_space"
    );
    let big = folder.done("create disk.img big --size 1T --thin --read-only --from data.raw");
    assert!(big["volume"]["thin"] == true && big["volume"]["read_only"] == true);
    assert_eq!(
        folder.fails("import disk.img big large.raw", 3)["code"],
        "no_space"
    );
    assert_eq!(
        folder.done("export disk.img big big.raw")["volume"],
        big["volume"]
    );
    assert_eq!(
        folder.fails("remove disk.img big", 3)["code"],
        "confirmation_required"
    );
    folder.done("remove disk.img big --yes");
    assert_eq!(folder.done("list disk.img"), before);
    folder.done("check disk.img");
}

#[test]
fn a_snapshot_outlives_an_import_and_is_not_removed_unasked() {
    let folder = Folder::new();
    folder.snapshot("data");
    let listed = json!([{"name": "monday", "id": "000000000000001f", "time": 5, "bytes": 4 * MIB}]);
    assert_eq!(
        folder.done("list disk.img")["volumes"][0]["snapshots"],
        listed
    );
    folder.assert_holds("data --snapshot monday", "data.raw");
    folder.put("new.raw", b"new");
    assert_eq!(
        folder.fails("import disk.img data new.raw", 3)["code"],
        "confirmation_required"
    );
    folder.assert_holds("data", "data.raw");
    folder.done("import disk.img data new.raw --yes");
    folder.assert_holds("data", "new.raw");
    assert_eq!(
        folder.fails("remove disk.img data", 3)["code"],
        "confirmation_required"
    );
    folder.assert_holds("data --snapshot monday", "data.raw");
    assert_eq!(
        folder.fails("export disk.img data x --snapshot friday", 3)["code"],
        "not_found"
    );
    folder.done("remove disk.img data --yes");
    assert_eq!(folder.done("check disk.img")["volumes"], json!([]));
}

#[test]
fn volumes_with_the_same_image_share_a_lineage_so_that_a_resync_keeps_neither() {
    let folder = Folder::new();
    folder.put("new.raw", b"new");
    let version = |volume: &str| {
        let path = folder.0.path().join("disk.img");
        let disk = Disk::open(&path, Access::Write, VolumeRegion::Found).unwrap();
        let label = disk.pool_label().unwrap();
        let pool = label.open(&mut disk.device(), CHECKSUMS).unwrap();
        let found = pool.find(volume).unwrap();
        Lineage::read(&found.metadata().replication[Lineage::OFFSET..]).version(found.position)
    };
    folder.done("create disk.img other --size 4M --from new.raw");
    assert_ne!(version("data"), version("other"));
    folder.done("import disk.img data new.raw --yes");
    assert_eq!(version("data"), version("other"));
    assert_ne!(version("data"), 0);
}

#[test]
fn a_rotten_block_is_found_and_exported_only_on_request() {
    let folder = Folder::new();
    folder.rot(|block| block == [0xab; 4096]);
    let before = folder.get("disk.img");
    assert_eq!(
        folder.fails("check disk.img", 1)["volumes"],
        json!([{"name": "data", "damaged_blocks": [MIB]}])
    );
    assert_eq!(
        folder.fails("export disk.img data out.raw", 3)["code"],
        "damaged"
    );
    assert_eq!(
        folder.fails("export disk.img data out.raw --salvage", 1)["damaged_blocks"],
        json!([MIB])
    );
    let mut rotten = folder.get("data.raw");
    rotten[MIB as usize + 100] = 0x55;
    assert!(folder.get("out.raw").starts_with(&rotten) && folder.get("disk.img") == before);
}

#[test]
fn a_check_names_every_dataset_that_shares_a_rotten_block() {
    let folder = Folder::new();
    folder.snapshot("data");
    folder.done("check disk.img");
    folder.rot(|block| block == [0xab; 4096]);
    let damaged =
        ["data", "data@monday"].map(|name| json!({"name": name, "damaged_blocks": [MIB]}));
    assert_eq!(folder.fails("check disk.img", 1)["volumes"], json!(damaged));
}

#[test]
fn volumes_are_salvaged_from_a_pool_that_does_not_open() {
    let folder = Folder::new();
    // The pages of the allocation bitmap, in which chunk 16 is the first that is used.
    folder
        .rot(|block| block[..2] == [0, 0] && block[2] & 3 == 3 && block[128..] == [0; 4096 - 128]);
    assert_eq!(folder.fails("list disk.img", 3)["code"], "damaged");
    assert_ne!(folder.fails("check disk.img", 1)["problems"], json!([]));
    assert!(folder.fails("export disk.img data out.raw --salvage", 1)["problems"].is_array());
    assert!(folder.get("out.raw").starts_with(&folder.get("data.raw")));
}

#[test]
fn a_pool_without_its_first_labels_is_no_empty_disk() {
    let folder = Folder::new();
    folder
        .disk()
        .write_all_at(&vec![0; MIB as usize], 0)
        .unwrap();
    assert_eq!(folder.fails("init disk.img", 3)["code"], "already_exists");
    assert_eq!(folder.done("list disk.img")["whole_copies"], 1);
    assert_eq!(folder.done("repair-table disk.img")["whole_copies"], 2);
    folder.assert_holds("data", "data.raw");
    assert_eq!(
        folder.fails("init small.img --size 63M --format pool", 3)["code"],
        "no_space"
    );
    assert!(!folder.0.path().join("small.img").exists());
}

/// Of a guest's replicated volumes none is what the cluster knows when one has other bytes.
#[test]
fn an_import_ends_the_replica_of_its_volume_and_no_other() {
    let folder = Folder::new();
    folder.done("create disk.img log --size 1M");
    folder.done("create disk.img other --size 1M");
    let open = || {
        let disk = Disk::open(
            &folder.0.path().join("disk.img"),
            Access::Write,
            VolumeRegion::Found,
        )
        .unwrap();
        let pool = disk
            .pool_label()
            .unwrap()
            .open(&mut disk.device(), CHECKSUMS)
            .unwrap();
        (disk, pool)
    };
    let (disk, mut pool) = open();
    for (volume, name) in [("data", 5), ("log", 5), ("other", 6)] {
        let found = pool.find(volume).unwrap();
        let (id, mut metadata) = (found.id, found.metadata());
        let replica = ReplicaMetadata {
            name,
            ..ReplicaMetadata::NONE
        };
        metadata.replication[..ReplicaMetadata::BYTES].copy_from_slice(&replica.to_bytes());
        pool.set_metadata(id, &metadata.encode()).unwrap();
    }
    pool.seal(pool.end());
    Requests::new(pool).run(&mut disk.device());
    drop(disk);
    folder.done("import disk.img data data.raw --yes");
    let (_disk, pool) = open();
    let replica =
        |volume| ReplicaMetadata::read(&pool.find(volume).unwrap().metadata().replication);
    assert_eq!(
        ["data", "log", "other"].map(|it| replica(it).map_or(0, |it| it.name)),
        [0, 0, 6]
    );
}

#[test]
fn an_unreadable_image_leaves_the_volume_as_it_was() {
    let folder = Folder::new();
    // Only the second half is unreadable, so an import that began would overwrite the first.
    folder.put("cut.qcow2", &test_kit::truncated_qcow2());
    folder.fails("import disk.img data cut.qcow2 --yes", 3);
    folder.assert_holds("data", "data.raw");
}

#[test]
fn an_import_needs_space_for_both_contents() {
    let folder = Folder::new();
    let free = folder.done("list disk.img")["free_bytes"].as_u64().unwrap();
    folder.done(&format!(
        "create disk.img ballast --size {}M",
        free / MIB - 2
    ));
    folder.put("new.raw", b"new");
    assert_eq!(
        folder.fails("import disk.img data new.raw", 3)["code"],
        "no_space"
    );
    folder.assert_holds("data", "data.raw");
}

#[test]
fn a_killed_import_leaves_the_old_contents_or_the_new() {
    let folder = Folder::new();
    folder.put("new.raw", &vec![7; 4 * MIB as usize]);
    let (original, disk) = (folder.get("disk.img"), folder.0.path().join("disk.img"));
    let mut killed = 0;
    // The system kills a process at its first write beyond this offset of a file, which `ulimit` counts in sectors.
    for mib in (2..=64).step_by(2) {
        fs::write(&disk, &original).unwrap();
        let script = format!(
            "ulimit -c 0; ulimit -f {}; exec \"$0\" volume import disk.img data new.raw --yes",
            mib * 2048
        );
        let mut import = std::process::Command::new("sh");
        import.args(["-c", &script, env!("CARGO_BIN_EXE_hearth")]);
        if import
            .current_dir(folder.0.path())
            .output()
            .unwrap()
            .status
            .success()
        {
            break;
        }
        killed += 1;
        folder.done("export disk.img data out.raw --force");
        if folder.get("out.raw") != folder.get("new.raw") {
            folder.assert_holds("data", "data.raw");
        }
    }
    assert!(killed >= 2, "only {killed} imports were interrupted");
    folder.assert_holds("data", "new.raw");
}
