//! Any bytes as a pool's label, and any disk with extents: a label is refused or safe to open, and a conversion that
//! has a plan gives a consistent pool and writes to no volume.
#![no_main]
#![expect(
    dead_code,
    reason = "the module is that of the pool's tests, which use the rest"
)]

#[path = "../../../storage/tests/pool/disk.rs"]
mod disk;
#[path = "../../../convert/tests/disks/old_format.rs"]
mod old_format;

use disk_layout::{CHECKSUMS, checksum};
use el2_hyp::volume::{Extent, SECTOR_BYTES, Sector};
use hearth_convert::extents::metadata::PAYLOAD_BYTES;
use hearth_convert::extents::table::UNIT_SECTORS;
use hearth_convert::extents::{Plan, StaleChecksums};
use libfuzzer_sys::arbitrary::{self, Arbitrary};
use libfuzzer_sys::fuzz_target;
use storage::label::{MIN_DISK_BYTES, PoolLabel};

#[derive(Arbitrary, Debug)]
struct Input {
    /// Flips bits in the label's ID, place and geometry.
    label: [u8; 34],
    first_sector: u16,
    extra_sectors: u32,
    volumes: Vec<Volume>,
}

#[derive(Arbitrary, Debug)]
struct Volume {
    mib: u8,
    is_removed: bool,
    replica: Option<[u8; PAYLOAD_BYTES]>,
}

fn forge_label(flips: &[u8]) {
    let mut disk = disk::Disk::new(MIN_DISK_BYTES, false);
    let [(offset, mut sector), ..] = PoolLabel::new(disk.bytes, 0, 1)
        .unwrap()
        .copies(disk.bytes, |_| 0);
    sector[20..]
        .iter_mut()
        .zip(flips)
        .for_each(|(byte, flip)| *byte ^= flip);
    disk.corrupt(offset, &sector);
    if let Some(label) = PoolLabel::find(&mut disk, |_| 0) {
        assert!(label.open(&mut disk, CHECKSUMS).is_err() && label.capacity_bytes() > 0);
    }
}

fuzz_target!(|input: Input| {
    forge_label(&input.label);
    let sectors =
        MIN_DISK_BYTES / SECTOR_BYTES + u64::from(input.extra_sectors) % (512 * UNIT_SECTORS);
    let (mut builder, mut payloads) = (old_format::TableBuilder::new(sectors), Vec::new());
    for (number, volume) in input.volumes.iter().enumerate() {
        let name = format!("v{number}");
        builder.create(&name, volume.mib.into(), false);
        if volume.is_removed {
            builder.remove(&name);
        }
        payloads.extend(volume.replica.map(|it| (name, it)));
    }
    let (table, replicas) = (builder.build(), old_format::replica_metadata(&payloads));
    let Ok(plan) = Plan::new(
        &table,
        Extent::new(Sector(input.first_sector.into()), sectors).unwrap(),
    ) else {
        return;
    };
    let disk = &mut disk::Disk::new(sectors * SECTOR_BYTES, false);
    plan.execute(disk, &replicas, StaleChecksums::default(), 1, &mut |_| {})
        .unwrap();
    for extent in table.volumes().iter().map(|it| it.extent()) {
        let mut written = disk
            .current
            .0
            .range(extent.first().0 * SECTOR_BYTES..extent.end().0 * SECTOR_BYTES);
        assert!(written.next().is_none());
    }
    let pool = PoolLabel::find(disk, checksum)
        .unwrap()
        .open(disk, CHECKSUMS)
        .unwrap();
    assert_eq!(pool.audit(disk), Ok(Default::default()));
    assert!(pool.usage().used <= pool.usage().capacity);
});
