//! Sets RAM aside for the log that outlives a reset, and reports why the board restarted.

use kernel::info;
use kernel::restart::{Ending, Phase, RetainedLog};
use platform::tree::{Region, ResetCause, Tree};

use crate::console::LOG;
use crate::memory;

/// The log's memory, unless the loader has put something in each of its places.
pub fn region(tree: &Tree, framebuffer: Option<Region>) -> Option<Region> {
    let ram = tree.memory.iter().min_by_key(|it| it.base())?;
    RetainedLog::places(*ram, tree.initrd.map_or(0, |it| it.size())).find(|place| {
        let mut taken = tree.reserved.iter().map(|it| it.region).chain(framebuffer);
        !taken.any(|it| it.overlaps(*place)) && memory::is_unused(tree, *place)
    })
}

/// Reads the previous boot's log, and starts this one's. `region` was set aside when the map was built.
#[inline(never)]
pub fn initialise(region: Option<Region>, cause: Option<ResetCause>) {
    // SAFETY: it is aligned RAM that was set aside for this alone.
    let words = region.and_then(|region| unsafe { memory::map_uncached(region) });
    LOG.recall(words, cause);
}

/// Logs the reason, if one is known, and says so if the next boot will not know it.
pub fn log_reason() {
    if let Some(restart) = LOG.last_restart() {
        info!("this board {}", restart.alert().text);
    }
    if LOG.retained().is_none() {
        info!(
            "this log will not survive a restart: the boot loader has left no memory free for it"
        );
    }
}

/// Lets the image that is tried next know that this log is that of the boot before it.
pub fn record_trial_request() {
    if let Some(log) = LOG.retained() {
        log.enter(Phase::TrialRequested);
    }
}

/// Records how this boot ends. It takes no lock.
pub fn record(ending: Ending) {
    if let Some(log) = LOG.retained() {
        log.record(ending);
    }
    platform::dma::barrier::complete();
}
