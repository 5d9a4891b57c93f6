//! The request that the pool take the unused space of its disk at the next boot. It is a byte of the pool's metadata.

use storage::{POOL_METADATA_BYTES, Pool};

use super::BoardPool;

/// The index of that byte, and the place of the [last known time](super::last_time). The [scrubber](super::scrub) owns
/// the other bytes.
const REQUEST: usize = 7;
pub(super) const LAST_TIME: core::ops::Range<usize> = 56..64;

impl BoardPool {
    /// Records the request. It becomes durable like any write, at the latest when the board restarts.
    ///
    /// # Errors
    /// `Busy`, `NoPool`, or the pool's failure.
    #[cold]
    pub fn request_growth(&self) -> storage::Result<()> {
        let mut queue = self.lock().ok_or(storage::Error::NoPool)?;
        queue.with_pool(|pool, _| set_request(pool, true))
    }
}

/// Returns true if there was a request, and it has been removed.
pub fn take_growth_request(pool: &mut Pool) -> bool {
    pool.pool_metadata()[REQUEST] != 0 && set_request(pool, false).is_ok()
}

/// Stores the scrubber's metadata, and leaves the request and the time as they are.
pub(super) fn save_beside_request(
    pool: &mut Pool,
    mut metadata: [u8; POOL_METADATA_BYTES],
) -> storage::Result<()> {
    metadata[REQUEST] = pool.pool_metadata()[REQUEST];
    metadata[LAST_TIME].copy_from_slice(&pool.pool_metadata()[LAST_TIME]);
    pool.set_pool_metadata(&metadata)
}

fn set_request(pool: &mut Pool, is_requested: bool) -> storage::Result<()> {
    let mut metadata = *pool.pool_metadata();
    metadata[REQUEST] = is_requested.into();
    pool.set_pool_metadata(&metadata)?;
    pool.seal(pool.end());
    Ok(())
}
