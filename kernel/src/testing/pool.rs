//! Prepares and damages the pool on a [`FakeDisk`].

use storage::dataset_info::{Metadata, Role};
use storage::label::PoolLabel;
use storage::requests::Requests;
use storage::{BLOCK_BYTES, Kind};

use super::FakeDisk;
use crate::pool::{CHECKSUMS, checksum};

impl FakeDisk {
    /// Adds an empty volume to the pool, while no board uses the disk.
    pub fn with_volume(mut self, name: &str, kind: Kind, mib: u32) -> Self {
        let label = PoolLabel::find(&mut self, checksum).unwrap();
        let mut pool = label.open(&mut self, CHECKSUMS).unwrap();
        let blocks = mib * ((1 << 20) / BLOCK_BYTES as u32);
        pool.create(
            Role::Volume(name).properties(kind, blocks, &Metadata::NEW),
            None,
        )
        .unwrap();
        pool.apply(pool.end());
        Requests::new(pool).run(&mut self);
        self
    }

    /// Damages every sector that consists of `byte`.
    pub fn rot(&self, byte: u8) {
        let sectors = self.find(&[byte; 512]);
        assert!(!sectors.is_empty(), "the disk holds that data");
        sectors
            .into_iter()
            .for_each(|at| self.write(at, &[!byte; 512]));
    }
}
