//! The first resync of a volume that has never been a replica.

use cluster_proto::replication::lineage::Lineage;
use storage::dataset_info::{IMPORT_POSITION, Metadata};
use storage::label::PoolLabel;
use storage::requests::{OnFailure, Requests, Sectors};
use storage::{BLOCK_BYTES, Kind};

use super::{Lab, pool, replicated};
use crate::pool::{CHECKSUMS, checksum};
use crate::testing::FakeDisk;

const BLOCK: u32 = 64;

/// Writes `byte` to a volume on a disk whose board is off, outside any history.
fn written(mut disk: FakeDisk, volume: &str, byte: u8) -> FakeDisk {
    let label = PoolLabel::find(&mut disk, checksum).unwrap();
    let mut queue = Requests::new(label.open(&mut disk, CHECKSUMS).unwrap());
    let found = queue.pool().find(volume).unwrap();
    let lineage = Lineage::read(&found.metadata().replication[Lineage::OFFSET..]);
    let stamp = lineage.outside_stamp(found.position);
    let sectors = Sectors::of_blocks(found.id, BLOCK..BLOCK + 1);
    let client = queue.open_client(OnFailure::Continue).unwrap();
    let data = [byte; BLOCK_BYTES];
    queue.write(client, 0, sectors, stamp, &data).unwrap();
    queue.run(&mut disk);
    queue.with_pool(|pool, _| pool.apply(pool.end()));
    queue.run(&mut disk);
    disk
}

/// A pool whose volume is an import or a clone of the contents `byte`.
fn imported(byte: u8) -> FakeDisk {
    let mut disk = written(pool(), "data", byte);
    let label = PoolLabel::find(&mut disk, checksum).unwrap();
    let mut pool = label.open(&mut disk, CHECKSUMS).unwrap();
    let mut metadata = Metadata::NEW;
    let lineage = Lineage::seeded(byte.into(), IMPORT_POSITION).to_bytes();
    metadata.replication[Lineage::OFFSET..][..Lineage::BYTES].copy_from_slice(&lineage);
    let id = pool.find("data").unwrap().id;
    pool.set_metadata(id, &metadata.encode()).unwrap();
    pool.apply(pool.end());
    Requests::new(pool).run(&mut disk);
    disk
}

impl Lab {
    /// What the follower has kept of a volume.
    fn kept_bytes(&mut self, volume: &str) -> Vec<Option<u8>> {
        let names = self.diverged(1).into_iter().map(|it| it.0);
        let kept = names.filter(|it| it.starts_with(&format!("{volume}@")));
        kept.map(|it| self.byte_of(1, &it, BLOCK)).collect()
    }
}

#[test]
fn a_volume_is_kept_unless_it_is_empty_or_the_owners_unchanged_origin() {
    let cases: [(fn() -> FakeDisk, _); 5] = [
        (pool, None),
        (|| imported(5), None),
        (|| imported(6), Some(6)),
        (|| written(pool(), "data", 7), Some(7)),
        (|| written(imported(5), "data", 8), Some(8)),
    ];
    for (follower, kept) in cases {
        let mut lab = Lab::replicated(|board| if board == 1 { follower() } else { imported(5) });
        assert_eq!(lab.byte_of(1, "data", BLOCK), Some(5));
        assert_eq!(lab.kept_bytes("data"), Vec::from_iter(kept.map(Some)));
    }
}

#[test]
fn a_volume_is_kept_although_its_board_has_to_create_another() {
    let volumes = [replicated("data"), replicated("two")];
    let mut lab = Lab::with_boards(5, &volumes, |_| pool().with_volume("two", Kind::Thin, 1));
    lab.wait_for_members(&[0, 1]);
    lab.cluster.boards[1].kill();
    lab.cluster.boards[1].disk = Some(written(pool(), "data", 7));
    lab.rejoin(1, &[0, 1]);
    assert_eq!(lab.kept_bytes("data"), [Some(7)]);
    assert_eq!(lab.byte_of(1, "data", BLOCK), Some(0));
}

#[test]
fn a_volume_is_kept_although_another_one_of_its_board_is_an_ancestor() {
    let (mut lab, _) = Lab::with_two_volumes();
    lab.write_flushed(2);
    lab.cluster.boards[1].kill();
    let mut disk = lab.disk(1).image();
    let label = PoolLabel::find(&mut disk, checksum).unwrap();
    let mut pool = label.open(&mut disk, CHECKSUMS).unwrap();
    // As if the guest had gained this volume while the board was off.
    pool.delete(pool.find("two").unwrap().id).unwrap();
    pool.apply(pool.end());
    Requests::new(pool).run(&mut disk);
    let disk = disk.with_volume("two", Kind::Thin, 1);
    lab.cluster.boards[1].disk = Some(written(disk, "two", 7));
    lab.rejoin(1, &[0, 1]);
    assert_eq!(lab.kept_bytes("two"), [Some(7)]);
}
