//! A console command that measures how fast a guest dirties its memory, which predicts whether a migration converges.
//!
//! A probe turns dirty logging on, and harvests the whole log at regular intervals. It is parked in between.

use alloc::boxed::Box;
use core::sync::atomic::Ordering;

use el2_hyp::lock::Mutex;
use el2_hyp::migration::log::DirtyLogging;
use el2_hyp::stage2::dirty::HARVEST_WORDS;
use heapless::Vec;

use super::MigrationHost;
use crate::cores::{self, HOUSEKEEPING_CORE};
use crate::guests::{CopyError, GuestSlot};
use crate::limits::MAX_BOARD_GUESTS;
use crate::stream::StreamedGuest;
use crate::time::{self, AT_ONCE, AtomicTicks, Ticks};
use crate::{info, warn};

/// The number of intervals that a probe measures.
const INTERVALS: u32 = 100;

/// The probes that wait for their next interval.
pub struct DirtyRateProbes {
    parked: Mutex<Vec<Box<DirtyRateProbe>, MAX_BOARD_GUESTS>>,
    next_due: AtomicTicks,
}

impl DirtyRateProbes {
    pub(super) const fn new() -> Self {
        Self {
            parked: Mutex::new(Vec::new()),
            next_due: AtomicTicks::new(Ticks::NEVER),
        }
    }

    /// When the first probe needs a core.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.next_due.load(Ordering::Relaxed)
    }

    /// Takes a probe that is due for the calling core.
    pub fn take_due(&self) -> Option<Box<DirtyRateProbe>> {
        let now = time::now();
        if self.next_due() > now {
            return None;
        }
        let mut parked = self.parked.lock();
        let index = parked.iter().position(|probe| probe.due <= now);
        let probe = index.map(|index| parked.swap_remove(index));
        self.update_due(&parked);
        probe
    }

    fn park(&self, probe: Box<DirtyRateProbe>) {
        let mut parked = self.parked.lock();
        assert!(parked.push(probe).is_ok(), "a guest has at most one probe");
        self.update_due(&parked);
        drop(parked);
        // That core's timer covers the deadlines.
        cores::reschedule(HOUSEKEEPING_CORE);
    }

    fn update_due(&self, parked: &[Box<DirtyRateProbe>]) {
        let first = parked.iter().map(|probe| probe.due).min();
        self.next_due
            .store(first.unwrap_or(Ticks::NEVER), Ordering::Relaxed);
    }
}

/// The measurement of one guest.
pub struct DirtyRateProbe {
    slot: usize,
    interval_ms: u64,
    logging: DirtyLogging<StreamedGuest>,
    /// The word of the dirty bitmap at which the current pass continues.
    next_word: usize,
    due: Ticks,
    /// Completed passes over the bitmap. The first one's pages are not counted, because all start out dirty.
    passes: u32,
    pages: u64,
}

impl DirtyRateProbe {
    /// Starts to measure the guest in `slot`. The result is logged.
    ///
    /// # Errors
    /// If the guest's dirty log is not available.
    pub fn start(
        host: &impl MigrationHost,
        slot: usize,
        interval_ms: u64,
    ) -> Result<(), CopyError> {
        host.guests().begin_copy(host, slot)?;
        let probe = Self {
            slot,
            interval_ms,
            logging: DirtyLogging::new(),
            next_word: 0,
            due: AT_ONCE,
            passes: 0,
            pages: 0,
        };
        host.migrations().probes.park(Box::new(probe));
        Ok(())
    }

    /// Runs one step. Returns the probe if the core should poll it again, and `None` if it is parked or has finished.
    pub fn poll(mut self: Box<Self>, host: &impl MigrationHost) -> Option<Box<Self>> {
        let guest = StreamedGuest::pinned(host, self.slot);
        if self.passes <= INTERVALS && host.guests().being_copied(self.slot).is_some() {
            self.measure(&guest);
        } else if self.logging.end(&guest) {
            let milliseconds = u64::from(self.passes.saturating_sub(1)) * self.interval_ms;
            info!(
                "guest {} wrote {} pages in {milliseconds} ms",
                guest.name(),
                self.pages
            );
            host.guests().end_copy(self.slot);
            return None;
        }
        if self.due > time::now() {
            host.migrations().probes.park(self);
            return None;
        }
        Some(self)
    }

    fn measure(&mut self, guest: &StreamedGuest) {
        match self.logging.begin(guest) {
            Ok(true) => self.harvest(guest.slot),
            Ok(false) => {}
            Err(_) => {
                warn!(
                    "no memory is left for the dirty log of guest {}",
                    guest.name()
                );
                self.passes = INTERVALS + 1;
            }
        }
    }

    fn harvest(&mut self, slot: &GuestSlot) {
        let (stage2, log, mut tlb) = slot.log();
        let count = HARVEST_WORDS.min(log.words() - self.next_word);
        let mut words = [0; HARVEST_WORDS];
        let pages = stage2
            .lock()
            .harvest(log, self.next_word, &mut words[..count], &mut tlb);
        if self.passes > 0 {
            self.pages += u64::from(pages);
        }
        self.next_word += count;
        if self.next_word == log.words() {
            self.next_word = 0;
            self.passes += 1;
            self.due = time::after_us(self.interval_ms * 1000);
        }
    }
}
