//! Serialises a running guest by pre-copy.
//!
//! The first round sends all pages and ephemeral disk blocks, and each later round those that were written meanwhile.
//! After each round [`Precopy`] decides whether to continue, throttle the guest, give up, or pause the guest and send
//! the remainder with the state of its vCPUs and devices.

use core::fmt;

use super::devices::{self, Pass};
use super::disks::BLOCKS_PER_STEP;
use super::log::{DirtyLogging, NoTables};
use super::{Migratable, clean_page, sections, tlb};
use crate::addr::PAGE_SIZE;
use crate::arch::timer::{self, microseconds};
use crate::memory::dirty::PAGES_PER_WORD;
use crate::record::content::write_pages;
use crate::record::precopy::{Divergence, Limits, Next, Precopy, Round, Stop};
use crate::record::{NoRoom, Writer};
use crate::stage2::dirty::HARVEST_WORDS;

/// The size of a page in a record, including its number and encoding.
const PAGE_BYTES: u64 = PAGE_SIZE + 5;
/// The number of pages that one step examines.
pub(crate) const PAGES_PER_STEP: usize = 64;
/// The most empty words of the dirty bitmap that one step skips. They cover 1 GiB.
const SKIPPED_WORDS: usize = 4096;
/// An upper bound on one section of vCPU or device state, for the downtime estimate.
const STATE_BYTES: u64 = 2048;
/// The estimated fixed part of the downtime: taking the vCPUs off their cores, and resuming them at the destination.
const STOP_US: u64 = 1000;
/// The speed of an unthrottled guest, in percent.
pub(crate) const FULL_SPEED: u8 = 100;

/// Why a guest cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// Dirty logging could not be turned on.
    NoTables(NoTables),
    /// Pre-copy does not converge within the limits.
    Diverges(Divergence),
    /// The guest's disk requests in flight did not complete within the allowed downtime.
    DiskSlow,
    /// Part of the guest's state is too large for a section.
    NoRoom,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTables(NoTables) => f.write_str("no memory is left for its dirty log"),
            Self::Diverges(Divergence::TooFast) => {
                f.write_str("it writes its memory faster than that can be copied")
            }
            Self::Diverges(Divergence::Downtime(least)) => {
                write!(f, "its downtime would be at least {least} us")
            }
            Self::Diverges(Divergence::Rounds) => f.write_str("it took too many rounds"),
            Self::DiskSlow => f.write_str("its disk requests take too long to complete"),
            Self::NoRoom => f.write_str("part of its state is too large for a record section"),
        }
    }
}

/// The result of [`Sender::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do.
    More,
    /// The buffer holds a section of this length.
    Section(usize),
    /// The record is complete and the guest is paused. After [`Sender::abort`]: dirty logging is off.
    End,
}

/// The figures of a migration. Times are values of the physical counter, and zero until they are reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// When the migration began.
    pub begun: u64,
    /// Rounds while the guest ran.
    pub rounds: u32,
    /// Bytes of the record.
    pub sent: u64,
    /// When the guest was asked to pause. The downtime starts here.
    pub frozen_at: u64,
    /// When its vCPUs and disk requests had stopped.
    pub still_at: u64,
    /// When the caller had taken the last section.
    pub copied_at: u64,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Dirty logging is being turned on.
    Logging,
    /// The header is next.
    Header,
    /// The digests of the boot images are next.
    Images,
    /// Blocks that differ from their disk's image are being marked as changed. Holds a virtio slot and a block number.
    Marking(usize, u32),
    /// Dirty pages are being sent, from this word of the dirty bitmap on.
    Pages(usize),
    /// Changed disk blocks and load-balanced connections are being sent.
    Blocks(Pass),
    /// A round has been read, and the next step decides what follows.
    RoundOver,
    /// Waiting for the vCPUs and the disk requests to stop.
    Stopping,
    /// This section of the vCPU and device state is next.
    State(usize),
    /// The end marker is next.
    Ending,
    /// The record is complete.
    Ended,
    /// Dirty logging is being turned off.
    Aborting,
}

/// The progress of a pre-copy round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundProgress {
    /// The bytes sent in this round.
    pub sent: u64,
    /// The bytes that were dirty when the round began.
    pub due: u64,
    /// The part of `due` that has not been harvested yet.
    pub left: u64,
    /// The physical count at which the round began.
    pub began: u64,
}

/// The sending end of one record.
pub struct Sender<P: Migratable> {
    log: DirtyLogging<P>,
    phase: Phase,
    writer: Writer,
    precopy: Precopy,
    /// Words of the dirty bitmap whose pages have been harvested but not sent, and the index of the first.
    harvested: [u64; HARVEST_WORDS],
    harvested_from: usize,
    /// The part of this round's bytes that were disk blocks and connections.
    device_bytes: u64,
    /// The current round.
    round: RoundProgress,
    /// The last completed round.
    last: Round,
    /// The estimated handover time, if it counts against the downtime limit.
    handover_us: u64,
    /// This sender has paused the guest.
    is_paused: bool,
    /// The guest's speed, in percent.
    speed: u8,
    report: Report,
}

impl<P: Migratable> Sender<P> {
    /// Prepares to send a guest within `limits`.
    pub fn new(limits: Limits) -> Self {
        Self {
            log: DirtyLogging::new(),
            phase: Phase::Logging,
            writer: Writer::new(),
            precopy: Precopy::new(limits),
            harvested: [0; HARVEST_WORDS],
            harvested_from: 0,
            device_bytes: 0,
            round: RoundProgress {
                sent: 0,
                due: 0,
                left: 0,
                began: 0,
            },
            last: Round {
                sent: 0,
                took: 0,
                left: 0,
            },
            handover_us: 0,
            is_paused: false,
            speed: FULL_SPEED,
            report: Report {
                begun: timer::now(),
                ..Report::default()
            },
        }
    }

    /// The figures so far.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// The last completed round. It is all zeros during the first.
    pub fn last_round(&self) -> &Round {
        &self.last
    }

    /// The progress of the current round.
    pub fn current_round(&self) -> RoundProgress {
        self.round
    }

    /// The speed to which the guest is throttled, in percent.
    pub fn speed(&self) -> u8 {
        self.speed
    }

    /// True if the guest has been asked to pause for the final copy.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Counts a handover of `took` microseconds as part of the expected downtime.
    pub fn set_handover_estimate(&mut self, took: u64) {
        self.handover_us = took;
    }

    /// Measures the round's bandwidth from now on. Call it when the receiver has accepted the stream.
    pub fn restart_round_timer(&mut self) {
        self.round.began = timer::now();
    }

    /// Leaves `ticks` in which the network was down out of the round's duration.
    pub fn discount_stall(&mut self, ticks: u64) {
        self.round.began = (self.round.began + ticks).min(timer::now());
    }

    /// True if the next step ends a round. That step measures the round's duration and may pause the guest, so the
    /// caller should first wait until the receiver has acknowledged everything.
    pub fn is_round_over(&self) -> bool {
        matches!(self.phase, Phase::RoundOver)
    }

    /// Starts another round of `pages` pages without consulting [`Precopy`]. Returns the number of completed rounds.
    pub(crate) fn another_round(&mut self, pages: u64) -> u32 {
        (self.round.due, self.round.left) = (pages * PAGE_BYTES, pages * PAGE_BYTES);
        self.phase = Phase::Pages(0);
        self.report.rounds += 1;
        self.report.rounds
    }

    /// Lets the caller write the rest of the record. Dirty logging stays on until [`abort`](Self::abort).
    pub(crate) fn take_writer(&mut self) -> Writer {
        core::mem::take(&mut self.writer)
    }

    /// Does a bounded amount of work, and writes at most one section to `buffer`.
    ///
    /// # Errors
    /// If the guest cannot be sent. The caller must then [`abort`](Self::abort), or after [`SendError::DiskSlow`]
    /// [`postpone_pause`](Self::postpone_pause).
    pub fn step(&mut self, slot: &P, buffer: &mut [u8]) -> Result<Step, SendError> {
        let step = self.take_step(slot, buffer)?;
        if let Step::Section(length) = step {
            self.round.sent += length as u64;
            self.report.sent += length as u64;
        }
        Ok(step)
    }

    fn take_step(&mut self, slot: &P, buffer: &mut [u8]) -> Result<Step, SendError> {
        let guest = slot.guest();
        match self.phase {
            Phase::Logging => {
                if self.log.begin(slot).map_err(SendError::NoTables)? {
                    self.count_dirty(slot);
                    devices::forget_sent(slot);
                    self.phase = Phase::Header;
                }
            }
            Phase::Header => {
                let length = sections::header(slot, &mut self.writer, buffer);
                self.phase = Phase::Images;
                return section(length);
            }
            Phase::Images => {
                let length = sections::images(slot, &mut self.writer, buffer);
                self.phase = Phase::Marking(0, 0);
                self.round.began = timer::now();
                return section(length);
            }
            Phase::Marking(disk, from) => self.mark(slot, disk, from),
            Phase::Pages(word) => return self.send_pages(slot, word, buffer),
            Phase::Blocks(pass) => return self.send_blocks(slot, pass, buffer),
            Phase::RoundOver => self.end_round(slot)?,
            Phase::Stopping => {
                if slot.is_at_rest() && guest.in_flight() == 0 {
                    self.report.still_at = timer::now();
                    self.phase = Phase::Pages(0);
                } else if guest.in_flight() > 0 && self.has_disk_timed_out() {
                    return Err(SendError::DiskSlow);
                }
            }
            Phase::State(step) if step == guest.state_sections() => {
                self.phase = Phase::Ending;
                return section(sections::backlog(slot, &mut self.writer, buffer));
            }
            Phase::State(step) => {
                let length =
                    guest.write_state(step, |port| slot.behind(port), &mut self.writer, buffer);
                self.phase = Phase::State(step + 1);
                return length.map(Step::Section).map_err(|_| SendError::NoRoom);
            }
            Phase::Ending => {
                self.phase = Phase::Ended;
                return section(self.writer.end(buffer));
            }
            Phase::Ended => {
                self.report.copied_at = timer::now();
                return Ok(Step::End);
            }
            Phase::Aborting => {
                if self.log.end(slot) {
                    return Ok(Step::End);
                }
            }
        }
        Ok(Step::More)
    }

    /// Marks the next blocks that differ from the disk's image as changed, so that the first round sends them.
    fn mark(&mut self, slot: &P, disk: usize, from: u32) {
        let guest = slot.guest();
        self.phase = match guest.disk_blocks(disk) {
            Some(blocks) if from < blocks => {
                let end = blocks.min(from + BLOCKS_PER_STEP);
                guest.change_blocks(disk, from..end);
                Phase::Marking(disk, end)
            }
            _ if disk + 1 < usize::from(guest.slots()) => Phase::Marking(disk + 1, 0),
            _ => Phase::Pages(0),
        };
    }

    /// Writes a section of harvested pages, or harvests more if there are none.
    fn send_pages(&mut self, slot: &P, word: usize, buffer: &mut [u8]) -> Result<Step, SendError> {
        let (first, words) = (&mut self.harvested_from, &mut self.harvested);
        if words.iter().any(|word| *word != 0) {
            let memory = &slot.guest().memory;
            // The receiver's memory starts out zeroed, so the first round skips zero pages.
            let is_clear = self.report.rounds == 0 && !self.is_paused;
            let mut pages = (0..PAGES_PER_STEP).map_while(|_| next_page(*first, words));
            let next = || {
                pages.find(|page| {
                    // The page is write-protected again, so any later write marks it dirty.
                    clean_page(memory, *page);
                    !(is_clear && memory.is_page_zero(*page))
                })
            };
            let written = write_pages(&mut self.writer, buffer, memory, next, None);
            return section(written.map(|written| written.bytes));
        }
        let log = slot.guest().memory.dirty();
        // The guest is paused for the last round, which would otherwise take a step for each clean MiB.
        let word = log.skip_empty(word, SKIPPED_WORDS);
        let count = HARVEST_WORDS.min(log.words() - word);
        if count == 0 {
            self.phase = Phase::Blocks(Pass::START);
            return Ok(Step::More);
        }
        *first = word;
        let taken = &mut words[..count];
        let tlb = &mut tlb(slot.guest());
        let pages = slot.stage2().lock().harvest(log, word, taken, tlb);
        self.round.left = self
            .round
            .left
            .saturating_sub(u64::from(pages) * PAGE_BYTES);
        self.phase = Phase::Pages(word + count);
        Ok(Step::More)
    }

    /// Writes a section of changed disk blocks or connections.
    fn send_blocks(&mut self, slot: &P, pass: Pass, buffer: &mut [u8]) -> Result<Step, SendError> {
        let step = pass.step(slot, &mut self.writer, buffer);
        let (length, next) = step.map_err(|_| SendError::NoRoom)?;
        self.device_bytes += length as u64;
        self.phase = match next {
            Some(pass) => Phase::Blocks(pass),
            None if self.is_paused => Phase::State(0),
            None => Phase::RoundOver,
        };
        section(Ok(length))
    }

    /// Ends a round, and either starts the next or pauses the guest.
    fn end_round(&mut self, slot: &P) -> Result<(), SendError> {
        let (now, log) = (timer::now(), slot.guest().memory.dirty());
        let sent = core::mem::take(&mut self.round.sent);
        let disks = core::mem::take(&mut self.device_bytes);
        let round = Round {
            sent,
            took: microseconds(now - core::mem::replace(&mut self.round.began, now)).max(1),
            // Assume that the disks change as much in the next round as in this one.
            left: log.count(0..log.words()) * PAGE_BYTES
                + if self.report.rounds == 0 { 0 } else { disks },
        };
        self.report.rounds += 1;
        (self.round.due, self.round.left) = (round.left, round.left);
        self.last = round;
        let stop = Stop {
            state: STATE_BYTES * slot.guest().state_sections() as u64,
            fixed: STOP_US + self.handover_us,
        };
        self.phase = Phase::Pages(0);
        match self.precopy.round(round, stop) {
            Next::Again(speed) => self.throttle(slot, speed),
            Next::Never(why) => return Err(SendError::Diverges(why)),
            Next::Stop(_) => {
                self.report.frozen_at = timer::now();
                slot.stop();
                // If the migration fails, the guest resumes here at full speed.
                self.throttle(slot, FULL_SPEED);
                self.is_paused = true;
                self.phase = Phase::Stopping;
            }
        }
        Ok(())
    }

    /// True if waiting for disk requests has used up the allowed downtime.
    fn has_disk_timed_out(&self) -> bool {
        microseconds(timer::now() - self.report.frozen_at) >= self.precopy.limits().at_worst
    }

    /// Throttles the guest to `speed` percent.
    pub(crate) fn throttle(&mut self, slot: &P, speed: u8) {
        if core::mem::replace(&mut self.speed, speed) == speed {
            return;
        }
        slot.slow((speed < FULL_SPEED).then_some(speed));
    }

    /// Resumes the guest after [`SendError::DiskSlow`]. Nothing has been sent during the pause, so the migration can
    /// [go on](Self::resume_rounds) later.
    pub fn postpone_pause(&mut self, slot: &P) {
        debug_assert!(matches!(self.phase, Phase::Stopping));
        slot.go_on();
        self.is_paused = false;
        self.report.frozen_at = 0;
        self.phase = Phase::Pages(0);
    }

    /// Begins the round after [`postpone_pause`](Self::postpone_pause), at the speed at which the rounds had converged.
    pub fn resume_rounds(&mut self, slot: &P) {
        self.throttle(slot, self.precopy.status().speed);
        self.count_dirty(slot);
        self.restart_round_timer();
    }

    /// Makes all that is dirty the current round's work.
    fn count_dirty(&mut self, slot: &P) {
        let log = slot.guest().memory.dirty();
        let due = log.count(0..log.words()) * PAGE_BYTES;
        (self.round.due, self.round.left) = (due, due);
    }

    /// Lifts this sender's pause and throttle. Further steps turn dirty logging off, until [`Step::End`].
    pub fn abort(&mut self, slot: &P) {
        if core::mem::take(&mut self.is_paused) {
            slot.go_on();
        }
        self.throttle(slot, FULL_SPEED);
        devices::forget_sent(slot);
        self.phase = Phase::Aborting;
    }
}

/// Removes and returns the lowest page in `words`, which start at word `first` of the dirty bitmap.
#[inline]
fn next_page(first: usize, words: &mut [u64; HARVEST_WORDS]) -> Option<u32> {
    let (at, word) = words.iter_mut().enumerate().find(|(_, word)| **word != 0)?;
    let page = (first + at) as u64 * PAGES_PER_WORD + u64::from(word.trailing_zeros());
    *word &= *word - 1;
    Some(page as u32)
}

/// Converts the length of a section to a step's result. Zero means that none was written.
fn section(length: Result<usize, NoRoom>) -> Result<Step, SendError> {
    match length {
        Ok(0) => Ok(Step::More),
        Ok(length) => Ok(Step::Section(length)),
        Err(_) => Err(SendError::NoRoom),
    }
}
