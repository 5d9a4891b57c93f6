//! What checkpoints cost, for whoever asks.
//!
//! **Locks.** The table's is the last of all.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

use cluster_proto::ids::GuestId;
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::service::checkpoints::{BoardCheckpoints, Checkpoints};
use el2_hyp::arch::timer::{self, microseconds};
use el2_hyp::lock::Mutex;

use crate::migration::progress::saturate;
use crate::{guests, info};

/// A tool is told of the last so many microseconds at least, and of about twice as many at most.
const WINDOW_US: u64 = 2_000_000;

/// Sums over checkpoints. Times are in ticks.
#[derive(Clone, Copy, Default)]
pub(super) struct Sums {
    count: u64,
    pub pages: u64,
    pub bytes: u64,
    pub still: u64,
    pub throttled: u64,
    pub work: u64,
    /// Checkpoints for which output waited, and how long the first of it did.
    pub delayed: u64,
    pub delay: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    place: usize,
    guest: GuestId,
    first_left: u64,
    /// When the guest stopped for the newest checkpoint that is safe, by the counter.
    safe: Option<u64>,
    /// Of all checkpoints but the first.
    all: Sums,
    /// What that was when the last two windows began, and when they did.
    windows: [(u64, Sums); 2],
}

static TABLE: Mutex<Vec<Entry>> = Mutex::new(Vec::new());
/// Ticks for which cores have worked for the copies of other boards' guests.
static STANDBY_WORK: AtomicU64 = AtomicU64::new(0);

pub(super) fn begin(place: usize, guest: GuestId) {
    TABLE.lock().push(Entry {
        place,
        guest,
        first_left: 0,
        safe: None,
        all: Sums::default(),
        windows: Default::default(),
    });
}

pub(super) fn end(place: usize) {
    TABLE.lock().retain(|it| it.place != place);
}

/// So many bytes are left of the first copy.
pub(super) fn note_first(place: usize, left: u64) {
    if let Some(entry) = TABLE.lock().iter_mut().find(|it| it.place == place) {
        entry.first_left = left;
    }
}

/// A checkpoint is safe.
pub(super) fn count(place: usize, its: &Sums, stopped_at: u64) {
    let (mut table, now) = (TABLE.lock(), timer::now());
    let Some(entry) = table.iter_mut().find(|it| it.place == place) else {
        return;
    };
    let all = &mut entry.all;
    if entry.safe.replace(stopped_at).is_none() {
        (entry.first_left, entry.windows) = (0, [(now, *all); 2]);
        return;
    }
    all.count += 1;
    all.pages += its.pages;
    all.bytes += its.bytes;
    all.still += its.still;
    all.throttled += its.throttled;
    all.work += its.work;
    all.delayed += its.delayed;
    all.delay += its.delay;
    if now - entry.windows[1].0 >= timer::ticks(WINDOW_US) {
        entry.windows = [entry.windows[1], (now, *all)];
    }
}

pub(super) fn count_standby(ticks: u64) {
    STANDBY_WORK.fetch_add(ticks, Ordering::Relaxed);
}

/// What a tool is told.
pub fn recent() -> BoardCheckpoints {
    let (table, now) = (TABLE.lock(), timer::now());
    let us = |ticks| saturate(microseconds(ticks));
    let told = table.iter().take(BOARD_STANDBYS).map(|entry| {
        let (all, (since, then)) = (&entry.all, &entry.windows[0]);
        Checkpoints {
            guest: entry.guest,
            first_left: entry.first_left,
            lag_us: entry.safe.map_or(0, |at| us(now.saturating_sub(at))),
            window_ms: entry
                .safe
                .map_or(0, |_| us(now.saturating_sub(*since)) / 1000),
            count: saturate(all.count - then.count),
            pages: saturate(all.pages - then.pages),
            bytes: all.bytes - then.bytes,
            still_us: us(all.still - then.still),
            throttled_us: us(all.throttled - then.throttled),
            delay_us: us((all.delay - then.delay) / (all.delayed - then.delayed).max(1)),
            work_us: us(all.work - then.work),
        }
    });
    told.collect()
}

/// Tells the operator at the console of all checkpoints so far.
pub fn print_status() {
    let table = TABLE.lock().clone();
    for Entry { place, all, .. } in &table {
        let Some(slot) = guests::find(*place) else {
            continue;
        };
        info!(
            "status: checkpoints of guest {}: {} with {} pages in {} bytes; still for {} us, work for {} us",
            slot.guest.name,
            all.count,
            all.pages,
            all.bytes,
            microseconds(all.still),
            microseconds(all.work),
        );
    }
    let work = microseconds(STANDBY_WORK.load(Ordering::Relaxed));
    if work > 0 {
        info!("status: backups here have taken {work} us");
    }
}
