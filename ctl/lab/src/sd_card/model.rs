//! How long the commands of the model SD card take. It is pure logic, for labs and for benchmarks without a board.
//!
//! The figures come from the minimum rates of the A1 class and from the High Speed bus. They are no measurement of a
//! card.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::switch::random::Seed;

const BYTES_PER_SECOND: u64 = 23_000_000;
/// What a command costs beside the transfer of its data.
const READ: Duration = Duration::from_micros(500);
const SEQUENTIAL_WRITE: Duration = Duration::from_micros(500);
const RANDOM_WRITE: Duration = Duration::from_micros(1800);
const DISCARD: Duration = RANDOM_WRITE;
/// A write is sequential if it starts where one of this many latest writes ended.
const OPEN_STREAMS: usize = 2;
/// On average, one write in this many stalls.
const WRITES_PER_STALL: u64 = 2000;
const TYPICAL_STALL_MS: RangeInclusive<u64> = 250..=2000;
const WORN_STALL_MS: RangeInclusive<u64> = 250..=8000;
/// The least time that any write to a slow card takes.
const SLOW_WRITE: Duration = Duration::from_millis(100);

/// How a [`ModelSdCard`] stalls by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum SdCardKind {
    /// It never stalls.
    Steady,
    /// One write in 2,000 takes 0.25 to 2 s.
    Typical,
    /// One write in 2,000 takes 0.25 to 8 s.
    Worn,
    /// Every write takes 0.1 s.
    Slow,
}

impl fmt::Display for SdCardKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Steady => "steady",
            Self::Typical => "typical",
            Self::Worn => "worn",
            Self::Slow => "slow",
        })
    }
}

/// When a write completes, and whether it has stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SdCardWrite {
    /// The time of its completion.
    pub done: Duration,
    /// The length of its stall.
    pub stall: Option<Duration>,
}

/// The timing of an SD card that runs one command at a time and has no cache.
///
/// Times count from any origin that the caller chooses. Each method takes the time at which a command arrives, queues
/// it behind the earlier ones, and returns the time at which it completes. Which writes stall, and for how long,
/// depends only on the seed and on the number of earlier writes.
#[derive(Clone, Debug)]
pub struct ModelSdCard {
    kind: SdCardKind,
    seed: Seed,
    writes: u64,
    /// The offsets at which the latest writes ended, newest first.
    write_ends: [Option<u64>; OPEN_STREAMS],
    busy_until: Duration,
    service_time: Duration,
}

impl ModelSdCard {
    /// An idle card.
    pub fn new(kind: SdCardKind, seed: u64) -> Self {
        Self {
            kind,
            seed: Seed(seed),
            writes: 0,
            write_ends: [None; OPEN_STREAMS],
            busy_until: Duration::ZERO,
            service_time: Duration::ZERO,
        }
    }

    /// How it stalls by itself.
    pub fn kind(&self) -> SdCardKind {
        self.kind
    }

    /// Changes how later writes stall.
    pub fn set_kind(&mut self, kind: SdCardKind) {
        self.kind = kind;
    }

    /// The sum of the times that its commands take, without their waits for each other.
    pub fn service_time(&self) -> Duration {
        self.service_time
    }

    /// Reads `bytes` from anywhere.
    pub fn read(&mut self, now: Duration, bytes: u64) -> Duration {
        self.occupy(now, READ + transfer_time(bytes))
    }

    /// Writes `bytes` at the byte `offset`.
    pub fn write(&mut self, now: Duration, offset: u64, bytes: u64) -> SdCardWrite {
        let overhead = match self.write_ends.contains(&Some(offset)) {
            _ if self.kind == SdCardKind::Slow => SLOW_WRITE,
            true => SEQUENTIAL_WRITE,
            false => RANDOM_WRITE,
        };
        self.write_ends.rotate_right(1);
        self.write_ends[0] = offset.checked_add(bytes);
        let stall = self.draw_stall();
        let time = (overhead + transfer_time(bytes)).max(stall.unwrap_or_default());
        SdCardWrite {
            done: self.occupy(now, time),
            stall,
        }
    }

    /// Discards a range of any length.
    pub fn discard(&mut self, now: Duration) -> Duration {
        self.occupy(now, DISCARD)
    }

    /// Waits for the earlier commands. There is no cache, so it costs nothing more.
    pub fn flush(&mut self, now: Duration) -> Duration {
        self.occupy(now, Duration::ZERO)
    }

    /// Starts no command that arrives from now on before `length` has passed. Stalls that overlap do not add up.
    pub fn stall(&mut self, now: Duration, length: Duration) {
        self.busy_until = self.busy_until.max(now + length);
    }

    /// Forgets the queued commands and ends a stall, as a power cut does.
    pub fn power_off(&mut self) {
        self.busy_until = Duration::ZERO;
        self.write_ends = [None; OPEN_STREAMS];
    }

    fn occupy(&mut self, now: Duration, time: Duration) -> Duration {
        self.service_time += time;
        self.busy_until = self.busy_until.max(now) + time;
        self.busy_until
    }

    fn draw_stall(&mut self) -> Option<Duration> {
        let mut dice = self.seed.dice(self.writes);
        self.writes += 1;
        let range = match self.kind {
            SdCardKind::Steady | SdCardKind::Slow => return None,
            SdCardKind::Typical => TYPICAL_STALL_MS,
            SdCardKind::Worn => WORN_STALL_MS,
        };
        (dice.below(WRITES_PER_STALL) == 0).then(|| {
            Duration::from_millis(range.start() + dice.below(range.end() - range.start() + 1))
        })
    }
}

fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;
    const BLOCK: u64 = 4096;

    /// How many commands a steady card completes in its first second.
    fn per_second(mut command: impl FnMut(&mut ModelSdCard, u64) -> Duration) -> usize {
        let mut card = ModelSdCard::new(SdCardKind::Steady, 1);
        (0..)
            .take_while(|n| command(&mut card, *n) <= Duration::from_secs(1))
            .count()
    }

    /// The stalls of 400,000 writes, each with the number of its write.
    fn stalls(kind: SdCardKind, seed: u64) -> Vec<(u64, Duration)> {
        let mut card = ModelSdCard::new(kind, seed);
        let stall = |n| Some((n, card.write(NOW, 0, BLOCK).stall?));
        (0..400_000).filter_map(stall).collect()
    }

    #[test]
    fn its_service_time_leaves_out_idle_time_and_queueing() {
        let mut card = ModelSdCard::new(SdCardKind::Steady, 1);
        card.write(NOW, 0, 23_000);
        card.read(NOW, 23_000);
        card.discard(Duration::from_secs(9));
        assert_eq!(card.service_time().as_micros(), 2800 + 1500 + 1800);
    }

    #[test]
    fn its_rates_are_those_of_the_a1_class() {
        let writes = |offset: fn(u64) -> u64, bytes| {
            per_second(|card, n| card.write(NOW, offset(n), bytes).done)
        };
        assert_eq!(per_second(|card, _| card.read(NOW, BLOCK)), 1474);
        assert_eq!(writes(|n| 2 * n * BLOCK, BLOCK), 505);
        assert_eq!(writes(|n| n * 1_000_000, 1_000_000), 22);
        // Two interleaved streams are sequential, and three are not.
        assert_eq!(writes(|n| ((n % 2) << 30) + n / 2 * BLOCK, BLOCK), 1470);
        assert_eq!(writes(|n| ((n % 3) << 30) + n / 3 * BLOCK, BLOCK), 505);
    }

    #[test]
    fn stalls_follow_the_seed_and_the_kind() {
        assert_eq!(stalls(SdCardKind::Steady, 1), []);
        for (kind, longest) in [(SdCardKind::Typical, 2.0), (SdCardKind::Worn, 8.0)] {
            let drawn = stalls(kind, 1);
            assert!((150..250).contains(&drawn.len()), "{}", drawn.len());
            let seconds = || drawn.iter().map(|it| it.1.as_secs_f64());
            assert!(seconds().all(|it| (0.25..=longest).contains(&it)));
            assert!(seconds().any(|it| it > 0.9 * longest));
            assert_eq!(drawn, stalls(kind, 1));
            assert_ne!(drawn, stalls(kind, 2));
        }
    }

    #[test]
    fn a_stall_delays_every_command_until_it_ends_or_the_power_fails() {
        let [one, five] = [1, 5].map(Duration::from_secs);
        let mut card = ModelSdCard::new(SdCardKind::Steady, 1);
        card.stall(NOW, five);
        card.stall(one, one);
        assert_eq!(card.flush(one), five);
        assert_eq!(card.read(one, 0), five + READ);
        card.power_off();
        assert_eq!(card.flush(one), one);
    }
}
