//! How fast a board's disk responds, and how much it has written. The board measures, and the tool judges.

use crate::wire::codec::record;

/// How many of its latest samples a board keeps for each kind of request.
pub const LATENCY_SAMPLES: usize = 16;

record! {
    /// The latency of small requests of one kind, without their time in the queue. It is all zeros without a sample.
    #[derive(Copy, Default)]
    Latency {
        /// The number of samples, at most [`LATENCY_SAMPLES`].
        samples: u8,
        /// The age of the oldest one.
        age_s: u32,
        /// Their median.
        median_us: u32,
        /// Their tenth percentile.
        fast_us: u32,
    }
}

record! {
    /// What a board has measured on its disk since it booted.
    #[derive(Copy, Default)]
    DiskActivity {
        /// Whether the disk is an SD card.
        is_sd_card: bool,
        /// Everything that was written to the device, for guests and for the board itself.
        written_bytes: u64,
        /// Reads.
        read: Latency,
        /// Writes.
        write: Latency,
        /// Flushes. A disk without a write cache has none.
        flush: Latency,
    }
}
