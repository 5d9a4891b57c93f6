//! Keeps the last known time of day in the pool's metadata, for a board that boots without any source of time.

use cluster_proto::service::time::is_time;
use storage::Pool;

use super::BoardPool;
use super::growth::LAST_TIME;
use crate::wall_clock::{LastTime, WallClock};

fn read(pool: &Pool) -> LastTime {
    let (words, _) = pool.pool_metadata()[LAST_TIME].as_chunks();
    LastTime {
        seconds: u32::from_le_bytes(words[0]),
        package_date: u32::from_le_bytes(words[1]),
    }
}

impl BoardPool {
    /// What an earlier boot has stored; zeros if none has.
    pub(crate) fn last_time(&self) -> Option<LastTime> {
        self.open().map(|it| read(it.queue.pool()))
    }

    /// Stores the time unless the next boot would start within `tolerance_s` of it. That also replaces a wrong date.
    #[cold]
    pub(crate) fn store_time(&self, clock: &WallClock, tolerance_s: u32) {
        let (Some(stored), now) = (self.last_time(), clock.last_time()) else {
            return;
        };
        // No boot starts before its package's date, so a time before that is stored as that date.
        let is_off = stored
            .for_package(now.package_date)
            .abs_diff(now.for_package(now.package_date))
            > tolerance_s;
        if is_off
            && is_time(u64::from(now.seconds) * 1_000)
            && let Some(mut queue) = self.lock()
        {
            queue.with_pool(|pool, _| {
                let mut metadata = *pool.pool_metadata();
                let words = [now.seconds, now.package_date].map(u32::to_le_bytes);
                metadata[LAST_TIME].copy_from_slice(words.as_flattened());
                // A pool that is busy is asked again in a second.
                if pool.set_pool_metadata(&metadata).is_ok() {
                    pool.seal(pool.end());
                }
            });
        }
    }
}
