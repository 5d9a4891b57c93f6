//! Samples the disk's latency, in a way that does not depend on its load.
//!
//! In each period one request of each kind is timed, a small one if possible. Its time begins when the requests ahead
//! of it have completed. Almost every request pays for only one test, and each batch of completions for another.
//!
//! **Lock order.** The driver, then the samples.

use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU8};

use cluster_proto::service::disk_activity::{DiskActivity, LATENCY_SAMPLES, Latency};
use el2_hyp::lock::Mutex;
use heapless::HistoryBuf;
use platform::disk::{Disk as _, Operation, Segment, Tag};

use super::{BoardDisk, Completion, DiskDriver, Resumable};
use crate::time::{self, Ticks};

/// A longer transfer counts with its time for this many bytes.
const SMALL_BYTES: u64 = 16 << 10;
/// A flush of more than this is not timed.
const MAX_FLUSHED_BYTES: u64 = 64 << 10;
/// So many requests are considered for one sample. The last may be large, since a slow disk's requests get merged.
const CANDIDATES: u8 = 8;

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
    /// How many more requests of each kind are considered for its next sample.
    candidates: [AtomicU8; KINDS],
    /// Whether [`Samples::timed`] has any request.
    is_timing: AtomicBool,
    samples: Mutex<Samples>,
}

#[derive(Default)]
struct Samples {
    timed: [Option<Timing>; KINDS],
    /// The disk's written bytes at the last flush that was considered.
    flushed_bytes: u64,
    latest: [HistoryBuf<Sample, LATENCY_SAMPLES>; KINDS],
}

struct Timing {
    tag: Tag,
    bytes: u64,
    /// How many requests have to complete before this one has its turn.
    ahead: usize,
    started_at: Ticks,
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
    pub fn is_timing(&self) -> bool {
        self.is_timing.load(Relaxed)
    }

    #[inline(always)]
    pub fn note_completions(&self, completions: &[Completion]) {
        if self.is_timing() {
            self.update_timings(completions);
        }
    }

    #[cold]
    #[inline(never)]
    fn update_timings(&self, completions: &[Completion]) {
        let (samples, now) = (&mut *self.samples.lock(), time::now());
        for (timed, latest) in samples.timed.iter_mut().zip(&mut samples.latest) {
            let Some(timing) = timed else { continue };
            if let Some(done) = completions.iter().find(|it| it.tag == timing.tag) {
                // If it has completed together with earlier requests, its own share of the time is unknown.
                if done.result.is_ok() && timing.ahead == 0 {
                    let us = time::microseconds(now.since(timing.started_at));
                    let us = us.saturating_mul(SMALL_BYTES) / timing.bytes.max(SMALL_BYTES);
                    latest.write(Sample {
                        taken_at_s: now_s(),
                        latency_us: us.try_into().unwrap_or(u32::MAX),
                    });
                }
                *timed = None;
            } else if timing.ahead > 0 {
                timing.ahead = timing.ahead.saturating_sub(completions.len());
                timing.started_at = now;
            }
        }
        self.is_timing
            .store(samples.timed.iter().any(Option::is_some), Relaxed);
    }

    /// The driver has dropped all its requests.
    #[cold]
    pub fn note_fault(&self) {
        self.samples.lock().timed = Default::default();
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
        let samples = self.latency.samples.lock();
        for (left, timed) in self.latency.candidates.iter().zip(&samples.timed) {
            if left.load(Relaxed) == 0 && timed.is_none() {
                left.store(CANDIDATES, Relaxed);
            }
        }
    }

    /// Considers timing a transfer that `driver` has just accepted.
    #[inline(always)]
    pub(super) fn sample_transfer(
        &self,
        driver: &Resumable<D>,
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
    pub(super) fn sample_flush(&self, driver: &Resumable<D>, tag: Tag) {
        if self.latency.wants(Kind::Flush) {
            self.consider(driver, tag, Kind::Flush, 0);
        }
    }

    #[cold]
    #[inline(never)]
    fn consider(&self, driver: &Resumable<D>, tag: Tag, kind: Kind, bytes: u64) {
        let mut samples = self.latency.samples.lock();
        let left = &self.latency.candidates[kind as usize];
        let is_last = left.fetch_sub(1, Relaxed) == 1;
        let is_suitable = match kind {
            Kind::Read | Kind::Write => bytes <= SMALL_BYTES || is_last,
            Kind::Flush => {
                let written = self.written_bytes();
                let before = core::mem::replace(&mut samples.flushed_bytes, written);
                (1..=MAX_FLUSHED_BYTES).contains(&written.saturating_sub(before))
            }
        };
        if is_suitable {
            samples.timed[kind as usize] = Some(Timing {
                tag,
                bytes,
                ahead: self.depth.saturating_sub(driver.room() + 1),
                started_at: time::now(),
            });
            self.latency.is_timing.store(true, Relaxed);
            left.store(0, Relaxed);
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
    use el2_hyp::volume::Sector;

    use super::*;
    use crate::disk::{BoardIo, DmaBuffer};
    use crate::testing::{FakeDisk, advance_us};

    const ANYWHERE: Sector = Sector(2048);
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
            disk.transfer(user, Operation::Write, ANYWHERE, &mut buffer, *length)
                .unwrap();
        }
        complete_after(disk, us);
        buffer.free();
    }

    #[test]
    fn writes_that_fail_or_complete_with_earlier_ones_are_counted_but_not_timed() {
        let medium = FakeDisk::default();
        let disk = medium.boot();
        disk.start_sampling_period();
        write(disk, &[LARGE, SMALL], 9_000);
        disk.start_sampling_period();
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
        let disk = FakeDisk::default().boot();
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
    fn the_time_in_the_queue_does_not_count() {
        let medium = FakeDisk::default();
        let (disk, mut buffer) = (medium.boot(), DmaBuffer::new(SMALL as u32).unwrap());
        medium.state().stalls.extend([500_000, 2_000]);
        disk.flush(BoardIo::Journal).unwrap();
        disk.start_sampling_period();
        disk.transfer(
            BoardIo::Upgrade,
            Operation::Read,
            ANYWHERE,
            &mut buffer,
            SMALL,
        )
        .unwrap();
        for us in [0, 500_010, 1_000, 1_010] {
            complete_after(disk, us);
        }
        assert_eq!(disk.activity().read.median_us / 100, 20);
    }

    #[test]
    fn a_disk_with_only_large_writes_is_timed_in_proportion() {
        let disk = FakeDisk::default().boot();
        for _ in 0..CANDIDATES {
            disk.start_sampling_period();
            write(disk, &[LARGE], 8_000);
        }
        let write = disk.activity().write;
        assert_eq!((write.samples, write.median_us / 100), (1, 10));
    }

    #[test]
    fn only_a_flush_of_little_data_is_timed() {
        let disk = FakeDisk::default().boot();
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
