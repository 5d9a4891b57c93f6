//! The versions of a block: lost writes, and repairs where two versions have the same checksum.

use cluster_proto::replication::pool::UNPROVEN_PREFIX;
use cluster_proto::service::damage::Outcome;
use storage::{BLOCK_BYTES, CHUNK_BYTES};

use super::{Io, Lab, pool};
use crate::pool::{block_checksum, checksum};

/// The block's first sector, and that of a block in another chunk.
const SECTOR: u64 = 1024;
const ELSEWHERE: u64 = 512;
const OLD: u8 = 0x66;
const NEW: u8 = 0x77;

/// The two versions have the same checksum, as those of ext4's metadata do in a converted pool.
fn version(byte: u8) -> Vec<u8> {
    let colliding: u32 = if byte == OLD { 53_784 } else { 11_962 };
    let mut block = vec![byte; BLOCK_BYTES];
    block[BLOCK_BYTES - 8..][..4].copy_from_slice(&colliding.to_le_bytes());
    block
}

/// A block that ends in its own CRC-32C, as ext4's metadata does.
fn metadata(byte: u8) -> Vec<u8> {
    let mut block = vec![byte; BLOCK_BYTES - size_of::<u32>()];
    block.extend(checksum(&block).to_le_bytes());
    block
}

impl Lab {
    fn write_version(&mut self, byte: u8) {
        for request in [Io::Write(SECTOR, version(byte)), Io::Flush] {
            self.cluster.io(self.drive, request).unwrap();
        }
    }

    fn read_version(&mut self) -> Option<Vec<u8>> {
        let read = Io::Read(SECTOR, BLOCK_BYTES);
        self.cluster.io(self.drive, read).ok()
    }

    fn versions_in(&mut self, dataset: &str) -> [Option<u8>; 2] {
        [0, 1].map(|board| self.byte_of(board, dataset, SECTOR as u32 / 8))
    }

    /// The versions in the snapshots with which the follower has kept unproven blocks.
    fn kept_versions(&mut self) -> Vec<Option<u8>> {
        let queue = self.cluster.boards[1].parts.pool.lock().unwrap();
        let names = queue
            .pool()
            .datasets()
            .map(|it| it.properties.name.to_string());
        let kept = Vec::from_iter(names.filter(|it| it.contains(UNPROVEN_PREFIX)));
        drop(queue);
        kept.iter().map(|it| self.versions_in(it)[1]).collect()
    }

    fn has_unrepaired_damage(&self, board: usize) -> bool {
        let findings = self.cluster.boards[board].parts.damage.page(0).findings;
        findings.iter().any(|it| it.outcome == Outcome::Unrepaired)
    }

    /// Both boards have the old version, and then the follower is switched off.
    fn without_follower() -> Self {
        let mut lab = Self::replicated(|_| pool());
        lab.write_version(OLD);
        lab.cluster.boards[1].kill();
        lab.wait_for_members(&[0]);
        lab
    }

    /// The owner's version rots, and the follower returns.
    fn rot_and_resync(&mut self, byte: u8) {
        // Damage to a write that is not sealed would pass for a torn write.
        self.cluster.run_ms(3_000);
        self.disk(0).rot(byte);
        self.cluster.reboot(1);
        self.wait_for_members(&[0, 1]);
    }
}

#[test]
fn a_lost_write_to_a_block_with_its_own_crc_is_noticed_wherever_the_older_version_lies() {
    assert_eq!(checksum(&metadata(OLD)), checksum(&metadata(NEW)));
    // A block lies in the log and then in place. A whole chunk goes to free space, which may have had the older one.
    for (bytes, is_applied) in [
        (BLOCK_BYTES, false),
        (BLOCK_BYTES, true),
        (CHUNK_BYTES, true),
    ] {
        let mut lab = Lab::replicated(|_| pool());
        for byte in [OLD, NEW] {
            let mut data = metadata(byte);
            data.resize(bytes, 1);
            for request in [Io::Write(SECTOR, data), Io::Flush] {
                lab.cluster.io(lab.drive, request).unwrap();
            }
            if is_applied {
                lab.cluster.run_ms(35_000);
            }
        }
        let sectors = lab.disk(0).find(&[NEW; 512]);
        assert!(!sectors.is_empty());
        for first in sectors.into_iter().filter(|it| it % 8 == 0) {
            lab.disk(0).write(first, &metadata(OLD));
        }

        assert!(lab.read_version() == Some(metadata(NEW)));
        let findings = lab.cluster.boards[0].parts.damage.page(0).findings;
        assert_eq!(
            Vec::from_iter(findings.iter().map(|it| it.outcome)),
            [Outcome::Repaired]
        );
    }
}

#[test]
fn an_older_version_with_the_same_checksum_repairs_nothing() {
    assert_eq!(block_checksum(&version(OLD)), block_checksum(&version(NEW)));
    for has_snapshot in [false, true] {
        let mut lab = Lab::without_follower();
        lab.write_version(NEW);
        if has_snapshot {
            lab.snapshot(1, "one").unwrap();
        }
        lab.rot_and_resync(NEW);
        assert!(lab.read_version().is_none());
        assert!(lab.has_unrepaired_damage(0));
        assert_eq!(
            ["data", "data@one"].map(|it| lab.versions_in(it)),
            [[None; 2]; 2]
        );
        lab.write_version(NEW);
        assert_eq!(lab.versions_in("data"), [Some(NEW); 2]);
    }
}

#[test]
fn a_copy_that_is_out_of_sync_repairs_a_block_that_has_not_changed_since() {
    let mut lab = Lab::without_follower();
    lab.write(ELSEWHERE, 1);
    lab.cluster.run_ms(3_000);
    lab.disk(0).rot(OLD);
    assert!(lab.read_version().is_none());
    // The log still tells this write from its neighbour's, and it makes the resync compare both.
    lab.write(SECTOR + 8, 1);
    lab.cluster.reboot(1);
    lab.wait_for_members(&[0, 1]);
    assert_eq!(lab.versions_in("data"), [Some(OLD); 2]);
    assert!(lab.read_version() == Some(version(OLD)));
    assert!(!lab.has_unrepaired_damage(0));
    assert_eq!(lab.kept_versions(), []);
}

#[test]
fn a_copy_that_cannot_prove_its_version_is_kept_as_a_snapshot() {
    let mut lab = Lab::without_follower();
    lab.write(SECTOR + 8, 1);
    // The trees know only which chunk has changed.
    lab.edit(0, |pool| {
        pool.apply(pool.end());
        Ok(())
    })
    .unwrap();
    lab.rot_and_resync(OLD);
    assert!(lab.read_version().is_none());
    assert_eq!(lab.kept_versions(), [Some(OLD)]);
}
