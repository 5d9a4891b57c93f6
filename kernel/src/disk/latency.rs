//! Samples the disk's latency, in a way that does not depend on its load.
//!
//! Only a small request that finds the disk idle is timed, and only one of each kind in a period. Almost every request
//! therefore pays for one test when it is submitted, and each batch of completions for another.
//!
//! **Lock order.** The driver, then the samples.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU8};

use cluster_proto::service::disk_activity::{DiskActivity, LATENCY_SAMPLES, Latency};
use el2_hyp::lock::Mutex;
use heapless::HistoryBuf;
use platform::disk::{Operation, Segment, Tag};

use super::{BoardDisk, Completion, DiskDriver};
use crate::time::{self, Ticks};

/// A longer transfer would measure bandwidth.
const MAX_TRANSFER_BYTES: u64 = 16 << 10;
/// So would a flush of more than this.
const MAX_FLUSHED_BYTES: u64 = 64 << 10;
/// How many requests of each kind are considered in a period. This bounds the cost on a disk that is never idle.
const CANDIDATES: u8 = 32;

#[derive(Clone, Copy)]
enum Kind {
    Read,
    Write,
    Flush,
}
const KINDS: usize = 3;

/// The atomics change only with the driver locked.
#[derive(Default)]
pub struct LatencySampler {
    /// How many more requests of each kind are considered in this period.
    candidates: [AtomicU8; KINDS],
    /// Whether [`Samples::timed`] is still in flight.
    is_timing: AtomicBool,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    /// The request that was timed last, and when it was submitted.
    timed: Option<(Tag, Kind, Ticks)>,
    /// The disk's written bytes at the last flush that was considered.
    flushed_bytes: u64,
    latest: [HistoryBuf<Sample, LATENCY_SAMPLES>; KINDS],
}

struct Sample {
    taken_at_s: u32,
    latency_us: u32,
}

impl LatencySampler {
    #[inline(always)]
    fn wants(&self, kind: Kind) -> bool {
        self.candidates[kind as usize].load(Relaxed) > 0
    }

    #[inline(always)]
    pub fn note_completions(&self, completions: &[Completion]) {
        if self.is_timing.load(Relaxed) {
            self.finish_timing(completions);
        }
    }

    #[cold]
    #[inline(never)]
    fn finish_timing(&self, completions: &[Completion]) {
        let mut samples = self.samples.lock();
        if let Some((tag, kind, started_at)) = samples.timed
            && let Some(done) = completions.iter().find(|it| it.tag == tag)
        {
            self.is_timing.store(false, Relaxed);
            if done.result.is_ok() {
                let latency_us = time::microseconds(time::now().since(started_at));
                samples.latest[kind as usize].write(Sample {
                    taken_at_s: now_s(),
                    latency_us: latency_us.try_into().unwrap_or(u32::MAX),
                });
            }
        }
    }

    /// The driver has dropped all its requests.
    pub fn note_fault(&self) {
        self.is_timing.store(false, Relaxed);
    }

    fn summary(&self, kind: Kind) -> Latency {
        let latest = &self.samples.lock().latest[kind as usize];
        let latencies = || latest.iter().map(|it| it.latency_us);
        // For so few values this is much less code than a sort.
        let at_rank = |rank| {
            let reaches_rank = |value: &u32| latencies().filter(|it| it <= value).count() > rank;
            latencies().filter(reaches_rank).min().unwrap_or(0)
        };
        Latency {
            samples: latest.len() as u8,
            age_s: latest
                .oldest()
                .map_or(0, |it| now_s().saturating_sub(it.taken_at_s)),
            median_us: at_rank(latest.len().saturating_sub(1) / 2),
            fast_us: at_rank(latest.len() / 10),
        }
    }
}

fn now_s() -> u32 {
    (time::now_micros().0 / 1_000_000) as u32
}

impl<D: DiskDriver> BoardDisk<D> {
    /// Allows one more sample of each kind.
    pub(crate) fn start_sampling_period(&self) {
        let _driver = self.driver.lock();
        for left in &self.latency.candidates {
            left.store(CANDIDATES, Relaxed);
        }
    }

    /// Considers timing a transfer that `driver` has just accepted.
    #[inline(always)]
    pub(super) fn sample_transfer(
        &self,
        driver: &D,
        tag: Tag,
        operation: Operation,
        data: &[Segment],
    ) {
        let kind = match operation {
            Operation::Read => Kind::Read,
            Operation::Write => Kind::Write,
        };
        if self.latency.wants(kind) {
            self.consider(
                driver,
                tag,
                kind,
                data.iter().map(|it| u64::from(it.bytes)).sum(),
            );
        }
    }

    /// The same for a flush that is in flight.
    #[inline(always)]
    pub(super) fn sample_flush(&self, driver: &D, tag: Tag) {
        if self.latency.wants(Kind::Flush) {
            self.consider(driver, tag, Kind::Flush, 0);
        }
    }

    #[cold]
    #[inline(never)]
    fn consider(&self, driver: &D, tag: Tag, kind: Kind, bytes: u64) {
        let mut samples = self.latency.samples.lock();
        let is_small = match kind {
            Kind::Read | Kind::Write => bytes <= MAX_TRANSFER_BYTES,
            Kind::Flush => {
                let written = self.written_bytes();
                let before = core::mem::replace(&mut samples.flushed_bytes, written);
                (1..=MAX_FLUSHED_BYTES).contains(&written.saturating_sub(before))
            }
        };
        let left = &self.latency.candidates[kind as usize];
        if is_small && driver.room() + 1 == self.depth {
            samples.timed = Some((tag, kind, time::now()));
            self.latency.is_timing.store(true, Relaxed);
            left.store(0, Relaxed);
        } else {
            left.fetch_sub(1, Relaxed);
        }
    }

    /// The disk's latency and written bytes, for tools.
    pub(crate) fn activity(&self) -> DiskActivity {
        let [read, write, flush] =
            [Kind::Read, Kind::Write, Kind::Flush].map(|it| self.latency.summary(it));
        DiskActivity {
            is_sd_card: self.driver.lock().is_sd_card(),
            written_bytes: self.written_bytes(),
            read,
            write,
            flush,
        }
    }
}

#[cfg(test)]
mod tests {
    use el2_hyp::volume::table::DATA_START;

    use super::*;
    use crate::disk::{BoardIo, DmaBuffer};
    use crate::testing::{FakeDisk, advance_us};

    const SMALL: usize = 4 << 10;
    const LARGE: usize = 128 << 10;

    fn complete_after(disk: &BoardDisk<FakeDisk>, us: u64) {
        advance_us(us);
        disk.poll(|_, _| ()).unwrap();
    }

    /// Submits writes of these lengths together.
    fn write(disk: &BoardDisk<FakeDisk>, lengths: &[usize], us: u64) {
        let mut buffer = DmaBuffer::new(LARGE as u32).unwrap();
        for (user, length) in BoardIo::ALL.into_iter().zip(lengths) {
            disk.transfer(user, Operation::Write, DATA_START, &mut buffer, *length)
                .unwrap();
        }
        complete_after(disk, us);
        buffer.free();
    }

    #[test]
    fn large_queued_and_failed_writes_are_counted_but_not_timed() {
        let medium = FakeDisk::formatted();
        let disk = medium.boot();
        disk.start_sampling_period();
        write(disk, &[LARGE, SMALL], 9_000);
        medium.state().failures = 1;
        write(disk, &[SMALL], 9_000);
        assert_eq!(
            disk.activity(),
            DiskActivity {
                written_bytes: (LARGE + 2 * SMALL) as u64,
                ..DiskActivity::default()
            }
        );
    }

    #[test]
    fn the_latest_periods_give_one_sample_each_and_outliers_do_not_show() {
        let disk = FakeDisk::formatted().boot();
        for us in [&[50_000; 20][..], &[100, 1_000, 8_000_000], &[2_000; 13]].concat() {
            disk.start_sampling_period();
            write(disk, &[SMALL], us);
            write(disk, &[SMALL], 10);
        }
        let Latency {
            samples,
            age_s,
            median_us,
            fast_us,
        } = disk.activity().write;
        assert_eq!((samples, median_us / 100, fast_us / 100), (16, 20, 10));
        assert!((8..=9).contains(&age_s));
    }

    #[test]
    fn only_a_flush_of_little_data_is_timed() {
        let disk = FakeDisk::formatted().boot();
        disk.start_sampling_period();
        for (lengths, us) in [(&[LARGE][..], 90_000), (&[], 10), (&[SMALL], 3_000)] {
            write(disk, lengths, 100);
            disk.flush(BoardIo::Journal).unwrap();
            complete_after(disk, us);
        }
        let flush = disk.activity().flush;
        assert_eq!((flush.samples, flush.median_us / 100), (1, 30));
    }
}
