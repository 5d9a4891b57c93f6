//! Pins version 1 of the format. Once that is released, `golden-1.bin` must never change and must always open.

use storage::*;

use crate::damage::containing;
use crate::disk::{Disk, Image};
use crate::host::{Host, SMALL, properties};

/// The rows of a disk that are not zeros, each after its offset in 4 bytes.
const GOLDEN: &[u8] = include_bytes!("golden-1.bin");
const ROW_BYTES: usize = 32;

fn crc32c(bytes: &[u8]) -> u32 {
    static CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);
    CRC.checksum(bytes)
}

fn rows(image: &Image) -> Vec<u8> {
    let all = image.0.iter().flat_map(|(offset, block)| {
        (*offset as u32..)
            .step_by(ROW_BYTES)
            .zip(block.chunks(ROW_BYTES))
    });
    all.filter(|it| it.1 != [0; ROW_BYTES])
        .flat_map(|(offset, row)| [&offset.to_le_bytes(), row].concat())
        .collect()
}

/// Where a superblock has its version.
const VERSION_OFFSET: usize = 12;

fn golden_disk() -> Disk {
    let mut disk = Disk::new(SMALL.bytes, true);
    for row in GOLDEN.chunks(4 + ROW_BYTES) {
        let (offset, bytes) = row.split_first_chunk().unwrap();
        disk.corrupt(u32::from_le_bytes(*offset).into(), bytes);
    }
    disk
}

/// The highest version among the disk's superblocks. A release that does not know it refuses the pool.
fn highest_version(disk: &Disk) -> u8 {
    let superblocks = containing(disk, b"HEARTHPL").into_iter();
    let versions = superblocks.map(|it| disk.current.0[&it][VERSION_OFFSET]);
    versions.max().unwrap()
}

fn format_with_version_1() -> Disk {
    let mut disk = Disk::new(SMALL.bytes, true);
    Pool::format(&mut disk, SMALL, 0x0123_4567_89ab_cdef, crc32c).unwrap();
    assert_eq!(highest_version(&disk), 2);
    for offset in containing(&disk, b"HEARTHPL") {
        let mut block = *disk.current.0[&offset];
        block[VERSION_OFFSET] = 1;
        let sum = crc32c(&block[4..]);
        block[..4].copy_from_slice(&sum.to_le_bytes());
        disk.corrupt(offset, &block);
    }
    disk
}

fn grown(name: &str) -> Properties {
    Properties {
        metadata: [0x5a; METADATA_BYTES],
        ..properties(name, Kind::Reserved, 800)
    }
}

/// Logs every kind of record. The deleted snapshot stays in the catalog, since it has two children.
fn history(host: &mut Host, name: &str) {
    let volume = host.create(name, Kind::Thin, 760).unwrap();
    host.fill(volume, 0..16, 0).unwrap();
    host.fill(volume, 750..751, 7).unwrap();
    let failed = host
        .retry(|pool, io| pool.begin_write(io, volume, 751, &[1], 8))
        .unwrap();
    host.pool.finish_write(failed, Err(DiskError));
    let snapshot = host.snapshot(volume, "snapshot").unwrap();
    host.pool
        .create(
            properties(&format!("{name} clone"), Kind::Thin, 770),
            Some(snapshot),
        )
        .unwrap();
    host.pool.discard(volume, 740..751, 9).unwrap();
    host.pool.update(volume, grown(name)).unwrap();
    host.pool.set_pool_metadata(&[name.len() as u8; _]).unwrap();
    host.pool.delete(snapshot).unwrap();
}

#[test]
fn the_same_history_writes_the_golden_bytes() {
    let mut host = Host::open(format_with_version_1(), 1, crc32c).unwrap();
    history(&mut host, "applied");
    host.settle();
    let _holds_up_checkpoints = host.hold_read(host.id("applied"), 0);
    history(&mut host, "logged");
    host.seal();
    // The journal ends with a receipt.
    host.pool.set_pool_metadata(&[1; _]).unwrap();
    host.sync();
    while host.step() {}
    let found = rows(&host.io.disk.current);
    if found != GOLDEN {
        let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/golden.bin");
        std::fs::write(path, found).unwrap();
        panic!("the format or the allocation has changed; the new bytes are in {path}");
    }
}

#[test]
fn the_golden_bytes_open() {
    let mut host = Host::open(golden_disk(), 1, crc32c).unwrap();
    assert_eq!(host.pool.datasets().count(), 4);
    assert_eq!(host.pool.pool_metadata(), &[1; _]);
    for name in ["logged", "applied"] {
        let volume = host.pool.find(name).unwrap();
        assert_eq!((volume.properties, volume.position), (&grown(name), 9));
        let [volume, clone] = [volume.id, host.id(&format!("{name} clone"))];
        assert_eq!(host.read(volume, 750..752), [Some(0), None]);
        assert_eq!(host.read(clone, 750..752), [Some(7), None]);
        assert_eq!(host.read(clone, 0..16), [Some(0); 16]);
        host.settle();
        assert_eq!(host.changes(name, 9), [Changed::ToData(736..752)]);
    }
    host.settle();
    assert_eq!((host.audit(), host.pool.health()), Default::default());
}

#[test]
fn the_version_rises_only_on_request_and_then_stays() {
    let mut host = Host::open(golden_disk(), 1, crc32c).unwrap();
    host.settle();
    assert_eq!(highest_version(&host.io.disk), 1);

    host.restart();
    assert!(host.pool.has_earlier_version());
    host.pool.raise_version(&mut host.io.disk).unwrap();
    host.restart();
    assert!(!host.pool.has_earlier_version());
    assert_eq!(highest_version(&host.io.disk), 2);
    assert_eq!(host.read(host.id("logged"), 750..752), [Some(0), None]);

    // These checkpoints replace every superblock.
    for value in 0..10 {
        host.fill(host.id("logged"), 0..1, value).unwrap();
        host.settle();
    }
    assert_eq!(highest_version(&host.io.disk), 2);
    assert_eq!((host.audit(), host.pool.health()), Default::default());
}
