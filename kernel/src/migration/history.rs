//! Bytes sent and pages dirty over the time of one migration. The benchmark plots them.

use alloc::vec::Vec;

use crate::info;
use crate::time::{self, Ticks};

/// When this many samples are stored, every second one is dropped and the sampling rate is halved.
const MAX_SAMPLES: usize = 64;

struct Sample {
    at: Ticks,
    sent_bytes: u64,
    dirty_pages: u64,
}

/// Samples that cover a migration of any length in bounded memory.
pub(super) struct History {
    samples: Vec<Sample>,
    /// One in this many calls of [`sample`](Self::sample) is recorded.
    stride: u32,
    skipped: u32,
    started_at: Ticks,
    paused_at: Ticks,
}

impl History {
    pub const EMPTY: Self = Self {
        samples: Vec::new(),
        stride: 1,
        skipped: 0,
        started_at: Ticks(0),
        paused_at: Ticks(0),
    };

    pub fn new(started_at: Ticks) -> Self {
        Self {
            samples: Vec::with_capacity(MAX_SAMPLES),
            started_at,
            ..Self::EMPTY
        }
    }

    /// Records a sample if one is due. Counting the dirty pages is expensive, so it is only done then.
    pub fn sample(&mut self, sent_bytes: u64, dirty_pages: impl FnOnce() -> u64) {
        self.skipped += 1;
        if self.skipped >= self.stride {
            self.record(sent_bytes, dirty_pages());
        }
    }

    /// Records a sample unconditionally.
    pub fn record(&mut self, sent_bytes: u64, dirty_pages: u64) {
        self.skipped = 0;
        if self.samples.len() == MAX_SAMPLES {
            let mut keep = false;
            self.samples.retain(|_| {
                keep = !keep;
                keep
            });
            self.stride = self.stride.saturating_mul(2);
        }
        self.samples.push(Sample {
            at: time::now(),
            sent_bytes,
            dirty_pages,
        });
    }

    /// Records the last sample.
    pub fn finish(&mut self, sent_bytes: u64, paused_at: Ticks) {
        self.record(sent_bytes, 0);
        self.paused_at = paused_at;
    }

    /// Logs the samples in the format that the benchmark parses.
    pub fn log(&self) {
        let elapsed_us = |at: Ticks| time::microseconds(at.since(self.started_at));
        for Sample {
            at,
            sent_bytes,
            dirty_pages,
        } in &self.samples
        {
            info!(
                "course: at {} us: {sent_bytes} bytes, {dirty_pages} pages",
                elapsed_us(*at)
            );
        }
        match self.samples.is_empty() {
            true => info!("course: no guest has migrated"),
            false => info!(
                "course: that is all; still from {} us on",
                elapsed_us(self.paused_at)
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_migration_is_sampled_evenly_in_bounded_memory() {
        let mut history = History::new(time::now());
        (0..10_000).for_each(|sent| history.sample(sent, || 0));
        assert!((MAX_SAMPLES / 2..=MAX_SAMPLES).contains(&history.samples.len()));
        for (index, sample) in (0..).zip(&history.samples) {
            assert_eq!(sample.sent_bytes, index * u64::from(history.stride));
        }
    }
}
