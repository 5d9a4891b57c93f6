//! What checkpoints cost: totals for the board's console, and figures over the last few seconds for the tool.
//!
//! **Lock order.** Only the heap's lock is taken while the table is locked.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

use cluster_proto::ids::GuestId;
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::service::checkpoints::{BoardCheckpoints, Checkpoints};
use el2_hyp::lock::Mutex;

use crate::guests::Guests;
use crate::info;
use crate::stream::saturate;
use crate::time::{self, Ticks, microseconds};

/// The tool's figures cover between one and about two windows of this length.
const WINDOW_US: u64 = 2_000_000;

/// Sums over checkpoints.
#[derive(Clone, Copy)]
pub(super) struct Totals {
    count: u64,
    pub pages: u64,
    pub bytes: u64,
    /// How long the guest was paused.
    pub paused: Ticks,
    /// The part of `paused` that was spent waiting for the network.
    pub throttled: Ticks,
    /// How long the protector has run.
    pub cpu: Ticks,
    /// The number of checkpoints for which output was waiting.
    pub with_output: u64,
    /// How long the oldest output of each of those was held.
    pub output_delay: Ticks,
}

impl Totals {
    pub const ZERO: Self = Self {
        count: 0,
        pages: 0,
        bytes: 0,
        paused: Ticks(0),
        throttled: Ticks(0),
        cpu: Ticks(0),
        with_output: 0,
        output_delay: Ticks(0),
    };

    fn add_checkpoint(&mut self, cost: &Self) {
        self.count += 1;
        self.pages += cost.pages;
        self.bytes += cost.bytes;
        self.paused += cost.paused;
        self.throttled += cost.throttled;
        self.cpu += cost.cpu;
        self.with_output += cost.with_output;
        self.output_delay += cost.output_delay;
    }
}

/// The totals at the start of a window.
#[derive(Clone, Copy)]
struct Window {
    start: Ticks,
    totals: Totals,
}

#[derive(Clone, Copy)]
struct GuestStats {
    slot: usize,
    guest: GuestId,
    initial_bytes_left: u64,
    /// When the guest was paused for the latest acknowledged checkpoint. A failover would go back to this time.
    recovery_point: Option<Ticks>,
    /// Excludes the first checkpoint, which carries the whole guest.
    totals: Totals,
    previous: Window,
    current: Window,
}

impl GuestStats {
    fn recent(&self, now: Ticks) -> Checkpoints {
        let (new, old) = (&self.totals, &self.previous.totals);
        let us = |ticks| saturate(microseconds(ticks));
        let with_output = (new.with_output - old.with_output).max(1);
        Checkpoints {
            guest: self.guest,
            first_left: self.initial_bytes_left,
            lag_us: self.recovery_point.map_or(0, |at| us(now.since(at))),
            window_ms: self
                .recovery_point
                .map_or(0, |_| us(now.since(self.previous.start)) / 1000),
            count: saturate(new.count - old.count),
            pages: saturate(new.pages - old.pages),
            bytes: new.bytes - old.bytes,
            still_us: us(new.paused.since(old.paused)),
            throttled_us: us(new.throttled.since(old.throttled)),
            delay_us: saturate(
                microseconds(new.output_delay.since(old.output_delay)) / with_output,
            ),
            work_us: us(new.cpu.since(old.cpu)),
        }
    }
}

/// The checkpoint statistics of a board.
pub struct CheckpointStats {
    guests: Mutex<Vec<GuestStats>>,
    /// How long standby tasks have run on this board.
    standby_ticks: AtomicU64,
}

impl CheckpointStats {
    pub(super) const fn new() -> Self {
        Self {
            guests: Mutex::new(Vec::new()),
            standby_ticks: AtomicU64::new(0),
        }
    }

    pub(super) fn add_guest(&self, slot: usize, guest: GuestId) {
        let window = Window {
            start: time::now(),
            totals: Totals::ZERO,
        };
        self.guests.lock().push(GuestStats {
            slot,
            guest,
            initial_bytes_left: 0,
            recovery_point: None,
            totals: Totals::ZERO,
            previous: window,
            current: window,
        });
    }

    pub(super) fn remove_guest(&self, slot: usize) {
        self.guests.lock().retain(|stats| stats.slot != slot);
    }

    pub(super) fn note_initial_copy(&self, slot: usize, bytes_left: u64) {
        if let Some(stats) = self
            .guests
            .lock()
            .iter_mut()
            .find(|stats| stats.slot == slot)
        {
            stats.initial_bytes_left = bytes_left;
        }
    }

    /// Counts a checkpoint that the standby has acknowledged.
    pub(super) fn add_checkpoint(&self, slot: usize, cost: &Totals, paused_at: Ticks) {
        let (mut guests, now) = (self.guests.lock(), time::now());
        let Some(stats) = guests.iter_mut().find(|stats| stats.slot == slot) else {
            return;
        };
        if stats.recovery_point.replace(paused_at).is_none() {
            stats.initial_bytes_left = 0;
            (stats.previous.start, stats.current.start) = (now, now);
            return;
        }
        stats.totals.add_checkpoint(cost);
        if now.since(stats.current.start) >= time::ticks(WINDOW_US) {
            stats.previous = stats.current;
            stats.current = Window {
                start: now,
                totals: stats.totals,
            };
        }
    }

    pub(super) fn add_standby_time(&self, time: Ticks) {
        self.standby_ticks.fetch_add(time.0, Ordering::Relaxed);
    }

    /// The figures of each protected guest over the last few seconds.
    pub fn recent(&self) -> BoardCheckpoints {
        let (guests, now) = (self.guests.lock(), time::now());
        guests
            .iter()
            .take(BOARD_STANDBYS)
            .map(|stats| stats.recent(now))
            .collect()
    }

    /// Logs the totals, for the console's status command.
    pub fn log_status(&self, guests: &Guests) {
        let all = self.guests.lock().clone();
        for GuestStats { slot, totals, .. } in &all {
            let Some(slot) = guests.find(*slot) else {
                continue;
            };
            info!(
                "status: checkpoints of guest {}: {} with {} pages in {} bytes; paused for {} us, work for {} us",
                slot.guest.name,
                totals.count,
                totals.pages,
                totals.bytes,
                microseconds(totals.paused),
                microseconds(totals.cpu),
            );
        }
        let standby_us = microseconds(Ticks(self.standby_ticks.load(Ordering::Relaxed)));
        if standby_us > 0 {
            info!("status: standbys here have taken {standby_us} us");
        }
    }
}
