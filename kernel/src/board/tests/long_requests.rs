//! Requests of several MiB in one buffer, as UEFI firmware makes them.

use storage::Kind;

use super::cluster::Cluster;
use crate::testing::FakeDisk;
use crate::testing::disk_program::{Drive, Io, MAX_LONE_BYTES};
use crate::testing::package::{disk_guest, local, replicated};

#[test]
fn every_kind_of_volume_takes_them() {
    let sectors = (0..MAX_LONE_BYTES / 512).map(|sector| [(sector % 251) as u8; 512]);
    let data = Vec::from_iter(sectors).into_flattened();
    let disk = || FakeDisk::with_pool().with_volume("data", Kind::Thin, 4);
    for (boards, backing) in [(1, local("data")), (3, replicated("data"))] {
        let guest = disk_guest("db", &[backing]);
        let drive = Drive::of(&guest, 0);
        let mut cluster = Cluster::start_with(boards, &[guest], || Some(disk()));
        cluster.io(drive, Io::Write(3, data.clone())).unwrap();
        // One sector later, since the guest's buffer still has the data.
        assert!(cluster.io(drive, Io::Read(4, data.len() - 512)).unwrap() == data[512..]);
    }
}
