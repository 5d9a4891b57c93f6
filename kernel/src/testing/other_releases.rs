//! Disks as an earlier or a newer release leaves them (`docs/reference/formats.md`).

use storage::label::PoolLabel;

use super::FakeDisk;
use crate::disk::BlockingIo;
use crate::pool::checksum;

/// The first sector of each copy of a label or a volume table.
const COPIES: [u64; 2] = [0, 1024];

/// One copy of a table of that version, with these fields at their offsets.
fn table(version: u32, sequence: u64, fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; 8 << 10];
    let header: [(usize, &[u8]); 3] = [
        (0, b"HEARTHVT"),
        (8, &version.to_le_bytes()),
        (16, &sequence.to_le_bytes()),
    ];
    for (at, field) in header.iter().chain(fields) {
        bytes[*at..][..field.len()].copy_from_slice(field);
    }
    let sum = checksum(&bytes);
    bytes[12..16].copy_from_slice(&sum.to_le_bytes());
    bytes
}

impl FakeDisk {
    /// A disk with extents, whose only volume, `data`, is its second MiB.
    pub fn with_extents(sectors: u64) -> Self {
        let disk = Self::default();
        disk.state().sectors = Some(sectors);
        let mib = 2048_u64.to_le_bytes();
        let fields: [(usize, &[u8]); 5] = [
            (24, &sectors.to_le_bytes()),
            (32, &[1]),
            (128, b"data"),
            (192, &mib),
            (200, &mib),
        ];
        for (sequence, first) in (1 << 32..).zip(COPIES) {
            disk.write(first, &table(1, sequence, &fields));
        }
        disk
    }

    /// Replaces one copy of its label by that of a newer release.
    pub fn with_newer_label(self, copy: usize) -> Self {
        self.write(COPIES[copy], &table(4, u64::MAX - 1 - copy as u64, &[]));
        self
    }

    /// Gives its pool's superblocks the version of a newer release.
    pub fn with_newer_superblocks(self) -> Self {
        self.with_superblock_version(3)
    }

    /// Sets the version of its pool. That of 0.3.0 is 1.
    pub fn with_superblock_version(self, version: u8) -> Self {
        let mut image = self.image();
        let found = BlockingIo::new(&mut image, Self::hooks())
            .with_volumes(|device, partition| (PoolLabel::find(device, checksum), partition));
        let (label, partition) = found.unwrap();
        let start = partition.first().0;
        for first in (label.unwrap().superblock_slots()).map(|it| start + it.start / 512) {
            // The superblock of a small pool takes one block.
            let mut block = self.read(first, 8);
            if block[4..].starts_with(b"HEARTHPL") {
                block[12] = version;
                let sum = checksum(&block[4..]);
                block[..4].copy_from_slice(&sum.to_le_bytes());
                self.write(first, &block);
            }
        }
        self
    }
}
