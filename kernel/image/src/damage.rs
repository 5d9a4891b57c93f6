//! The board's [`DamageLog`]: whoever finds or repairs damage on the disk reports it here, and tools ask for it.
//!
//! Blocks have 4 KiB, and are counted from the start of their volume.
//!
//! **Locks.** This one is taken last, under any other.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::ids::Micros;
use cluster_proto::service::damage::{DamageLog, DamagePage, Subject};
use el2_hyp::lock::Mutex;

use crate::clock::now;

static LOG: Mutex<DamageLog> = Mutex::new(DamageLog::new());
/// Whether the log lists an unrepaired block. Most writes look no further.
static HAS_DAMAGED_BLOCKS: AtomicBool = AtomicBool::new(false);

#[cold]
fn update<T>(change: impl FnOnce(&mut DamageLog, Micros) -> T) -> T {
    let mut log = LOG.lock();
    let result = change(&mut log, now());
    HAS_DAMAGED_BLOCKS.store(log.has_damaged_blocks(), Ordering::Relaxed);
    result
}

/// A block fails its checksum or cannot be read. Reporting it again changes nothing.
pub fn block_damaged(volume: &str, block: u64) {
    update(|log, now| log.block_damaged(now, volume, block));
}

/// A damaged block was written again from a good copy. It need not have been reported before.
pub fn block_repaired(volume: &str, block: u64) {
    update(|log, now| log.block_repaired(now, volume, block));
}

/// Whole blocks were overwritten, or were found to be right: earlier damage to them no longer matters.
#[inline]
pub fn blocks_written(volume: &str, first_block: u64, count: u64) {
    if HAS_DAMAGED_BLOCKS.load(Ordering::Relaxed) {
        let blocks = first_block..first_block.saturating_add(count);
        update(|log, now| log.supersede(now, volume, blocks));
    }
}

/// A volume was removed, and its damage with it.
pub fn volume_removed(volume: &str) {
    blocks_written(volume, 0, u64::MAX);
}

/// Volume `name` is called `kept` now, and `other` is called `name`.
pub fn volumes_exchanged(name: &str, other: &str, kept: &str) {
    update(|log, _| log.exchange(name, other, kept));
}

/// The table or the journal was damaged.
pub fn metadata_damaged(subject: Subject, is_repaired: bool) {
    update(|log, now| log.metadata_damaged(now, subject, is_repaired));
}

/// The findings from that number on.
pub fn page(from: u32) -> DamagePage {
    LOG.lock().page(now(), from)
}
