//! What a pool does once its log has stopped growing.

use storage::Lsn;
use storage::requests::Requests;

use crate::time::{self, AT_ONCE, Ticks};

/// After this long the log is sealed, so that later damage is not taken for a torn write. A long one is also applied.
const SEAL_AFTER_US: u64 = 2_000_000;
/// A short log waits longer, or every line of a guest's log file would cost a checkpoint.
const APPLY_AFTER_US: u64 = 30_000_000;

pub struct IdleTimer {
    pub due: Ticks,
    seen_end: Lsn,
    seen_at: Ticks,
}

impl IdleTimer {
    /// For a pool that has just been opened, and whose log ends there.
    pub fn new(end: Lsn) -> Self {
        Self {
            due: AT_ONCE,
            seen_end: end,
            seen_at: time::now(),
        }
    }

    #[inline]
    pub fn poll(&mut self, queue: &mut Requests, now: Ticks) {
        let end = queue.pool().end();
        if end != self.seen_end {
            (self.seen_end, self.seen_at) = (end, now);
            self.due = now.after(time::ticks(SEAL_AFTER_US));
        } else if self.due <= now {
            self.expire(queue, now);
        }
    }

    #[cold]
    fn expire(&mut self, queue: &mut Requests, now: Ticks) {
        self.due = queue.with_pool(|pool, _| {
            pool.seal(pool.end());
            let delay = if pool.has_backlog() {
                SEAL_AFTER_US
            } else {
                APPLY_AFTER_US
            };
            let apply_at = self.seen_at.after(time::ticks(delay));
            if pool.applied() == pool.end() || pool.health().failure.is_some() {
                Ticks::NEVER
            } else if now < apply_at {
                apply_at
            } else {
                // A checkpoint that is running already may not cover the whole log.
                pool.catch_up();
                now.after(time::ticks(SEAL_AFTER_US))
            }
        });
    }
}
