//! Sets RAM aside for the log that outlives a reset, and reports why the board restarted.

use kernel::info;
use kernel::restart::{Ending, RetainedLog};
use platform::tree::{Region, ResetCause, Tree};

use crate::console::LOG;
use crate::memory;

/// Where that log lies, from the start of RAM. It must be the same for every image and package. Linux keeps its own
/// crash log there on a Raspberry Pi, so the firmware is known to leave it alone.
const OFFSET: u64 = 176 << 20;

/// The log's memory, unless the board has too little or the loader has put something there.
pub fn region(tree: &Tree) -> Option<Region> {
    let ram = tree.memory.iter().min_by_key(|it| it.base())?;
    let region = Region::new(ram.base().checked_add(OFFSET)?, RetainedLog::BYTES as u64)?;
    let is_reserved = tree.reserved.iter().any(|it| it.region.overlaps(region));
    let is_free = region.end() <= ram.end() && !is_reserved && memory::is_unused(tree, region);
    Some(region).filter(|_| is_free && region.base().is_multiple_of(8))
}

/// Reads the previous boot's log, and starts this one's. `region` was set aside when the map was built.
#[inline(never)]
pub fn initialise(region: Option<Region>, cause: Option<ResetCause>) {
    // SAFETY: it is aligned RAM that was set aside for this alone.
    let words = region.and_then(|region| unsafe { memory::map_uncached(region) });
    LOG.recall(words, cause);
}

/// Logs the reason, if one is known.
pub fn log_reason() {
    if let Some(restart) = LOG.last_restart() {
        info!("this board {}", restart.alert().text);
    }
}

/// Records how this boot ends. It takes no lock.
pub fn record(ending: Ending) {
    if let Some(log) = LOG.retained() {
        log.record(ending);
    }
    platform::dma::barrier::complete();
}
