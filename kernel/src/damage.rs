//! Collects the damage that is found or repaired on the board's disk, for tools to query.
//!
//! Blocks have 4 KiB, and are counted from the start of their volume.
//!
//! **Lock order.** The log's lock is taken last, under any other.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::ids::Micros;
use cluster_proto::service::damage::{DamageLog, DamagePage, Finding, Outcome, Subject};
use el2_hyp::lock::Mutex;

use crate::time::now_micros;

/// The part of a dataset's name that a finding holds. A snapshot's, `volume@name`, can be too long.
pub fn listed_name(dataset: &str) -> &str {
    dataset
        .get(..cluster_proto::manifest::Name::MAX_BYTES)
        .unwrap_or(dataset)
}

/// A [`DamageLog`] that all cores share.
pub struct DamageReports {
    log: Mutex<DamageLog>,
    /// Whether the log lists an unrepaired block. If not, a write need not take the lock.
    has_damaged_blocks: AtomicBool,
}

impl Default for DamageReports {
    fn default() -> Self {
        Self::new()
    }
}

impl DamageReports {
    /// Creates an empty log.
    pub const fn new() -> Self {
        Self {
            log: Mutex::new(DamageLog::new()),
            has_damaged_blocks: AtomicBool::new(false),
        }
    }

    #[cold]
    fn update<T>(&self, change: impl FnOnce(&mut DamageLog, Micros) -> T) -> T {
        let mut log = self.log.lock();
        let result = change(&mut log, now_micros());
        self.has_damaged_blocks
            .store(log.has_damaged_blocks(), Ordering::Relaxed);
        result
    }

    /// Returns true if an unrepaired block is listed.
    #[inline]
    pub fn has_damaged_blocks(&self) -> bool {
        self.has_damaged_blocks.load(Ordering::Relaxed)
    }

    /// Records that a block fails its checksum or cannot be read. Returns false if that was known.
    pub fn block_damaged(&self, volume: &str, block: u64) -> bool {
        self.update(|log, now| log.block_damaged(now, listed_name(volume), block))
    }

    /// Records that a block was rewritten from a good copy. Returns false if its damage was known.
    pub fn block_repaired(&self, volume: &str, block: u64) -> bool {
        self.update(|log, now| log.block_repaired(now, listed_name(volume), block))
    }

    /// Clears the damage of blocks that were overwritten whole, or have been verified.
    #[inline]
    pub fn blocks_written(&self, volume: &str, first_block: u64, count: u64) {
        if self.has_damaged_blocks() {
            let blocks = first_block..first_block.saturating_add(count);
            self.update(|log, now| log.supersede(now, listed_name(volume), blocks));
        }
    }

    /// Clears the damage of a volume that was removed.
    pub fn volume_removed(&self, volume: &str) {
        self.blocks_written(volume, 0, u64::MAX);
    }

    /// Clears the damage of the volumes that `is_clear` accepts. Returns true if they had any.
    #[cold]
    pub(crate) fn clear_volumes(&self, is_clear: &dyn Fn(&str) -> bool) -> bool {
        let mut has_cleared = false;
        self.for_each_unrepaired(&mut |finding| {
            if is_clear(&finding.volume) {
                self.volume_removed(&finding.volume);
                has_cleared |= finding.subject == Subject::Blocks;
            }
        });
        has_cleared
    }

    /// Visits the unrepaired findings if any block is among them. The log is not locked meanwhile.
    #[cold]
    pub(crate) fn for_each_unrepaired(&self, visit: &mut dyn FnMut(&Finding)) {
        let mut from = self.has_damaged_blocks().then_some(0);
        while let Some(page) = from.map(|from| self.page(from)) {
            for finding in &page.findings {
                if finding.outcome == Outcome::Unrepaired {
                    visit(finding);
                }
            }
            from = page
                .findings
                .last()
                .filter(|_| page.has_more)
                .map(|it| it.number + 1);
        }
    }

    /// Records that volume `name` was renamed to `kept`, and `other` to `name`.
    pub fn volumes_exchanged(&self, name: &str, other: &str, kept: &str) {
        self.update(|log, _| log.exchange(name, other, kept));
    }

    /// Records unrepaired damage to the volume table or the journal.
    pub(crate) fn metadata_damaged(&self, subject: Subject) {
        self.update(|log, now| log.metadata_damaged(now, subject, false));
    }

    /// Records damage to the volume table or the journal that has been repaired.
    pub(crate) fn metadata_repaired(&self, subject: Subject) {
        self.update(|log, now| log.metadata_damaged(now, subject, true));
    }

    /// One page of findings, starting at number `from`.
    pub fn page(&self, from: u32) -> DamagePage {
        self.log.lock().page(now_micros(), from)
    }
}
