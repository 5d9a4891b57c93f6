//! A guest becomes a record: pages and blocks while it runs, in rounds, and then, when little is left, the rest while
//! it is still.

use core::fmt;

use super::devices::{self, Pass};
use super::disks::BLOCKS_PER_STEP;
use super::log::{DirtyLogging, NoTables};
use super::{Migratable, clean_page, sections, tlb};
use crate::addr::PAGE_SIZE;
use crate::arch::timer::{self, microseconds};
use crate::memory::GuestMemory;
use crate::memory::dirty::PAGES_PER_WORD;
use crate::record::content::write_pages;
use crate::record::precopy::{Divergence, Limits, Next, Precopy, Round, Stop};
use crate::record::{NoRoom, Writer};
use crate::stage2::dirty::HARVEST_WORDS;

/// Bytes that a page takes of a record, with its number and form.
const PAGE_BYTES: u64 = PAGE_SIZE + 5;
/// Pages that a step looks at.
pub(crate) const PAGES_PER_STEP: usize = 64;
/// Empty words of the log that a step skips, at most: those of 1 GiB.
const SKIPPED_WORDS: usize = 4096;
/// Bytes of a guest's state besides memory and disks, at most: of each vCPU and device, and of what it has once.
const STATE_BYTES: u64 = 2048;
/// What a stop takes whatever is left, by estimate: to bring vCPUs off their cores, and to begin elsewhere.
const STOP_US: u64 = 1000;
/// Percent of its speed that a guest has which nobody slows.
pub(crate) const FULL_SPEED: u8 = 100;

/// Why a guest is not sent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// What it writes cannot be logged.
    NoTables(NoTables),
    /// It writes faster than it can be sent.
    Diverges(Divergence),
    /// The board's disk takes too long to end what the guest has asked of it.
    DiskSlow,
    /// A part of it fits no section.
    NoRoom,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTables(NoTables) => {
                f.write_str("no frames are left for the log of what it writes")
            }
            Self::Diverges(Divergence::TooFast) => {
                f.write_str("it writes its memory faster than that can be copied")
            }
            Self::Diverges(Divergence::Downtime(least)) => {
                write!(f, "it would be still for {least} us at the least")
            }
            Self::Diverges(Divergence::Rounds) => f.write_str("it took too many rounds"),
            Self::DiskSlow => {
                f.write_str("its volumes take too long to end what it has asked of them")
            }
            Self::NoRoom => f.write_str("a part of it fits no section"),
        }
    }
}

/// What a step has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do.
    More,
    /// A section of so many bytes is in the buffer.
    Section(usize),
    /// All of the guest was sent, and it is still.
    End,
}

/// How a guest was sent. Times are by the counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// When it began.
    pub begun: u64,
    /// Rounds while the guest ran.
    pub rounds: u32,
    /// Bytes of the record.
    pub sent: u64,
    /// When the guest was ordered to be still.
    pub frozen_at: u64,
    /// When it was.
    pub still_at: u64,
    /// When the last of it was sent.
    pub copied_at: u64,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// The log begins.
    Logging,
    /// The header is next.
    Header,
    /// The digests of its images are.
    Images,
    /// The disk in this slot, from this block on, counts as changed where it differs from its image.
    Marking(usize, u32),
    /// Pages from this word of the log on.
    Pages(usize),
    /// Blocks of its disks, and connections of its NICs.
    Blocks(Pass),
    /// What follows the round that has just been read is to be decided.
    RoundOver,
    /// The guest is to come to a stop.
    Stopping,
    /// This section of its state.
    State(usize),
    /// The last section.
    Ending,
    /// All was sent.
    Ended,
    /// The log ends.
    Aborting,
}

/// How far a round has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundProgress {
    /// Bytes that have gone in it.
    pub sent: u64,
    /// Bytes that it had to send, as was known when it began.
    pub due: u64,
    /// Those of them that were not looked at yet.
    pub left: u64,
    /// When it began, by the counter.
    pub began: u64,
}

/// A guest that is sent.
pub struct Sender<P: Migratable> {
    log: DirtyLogging<P>,
    phase: Phase,
    writer: Writer,
    precopy: Precopy,
    /// Pages of the log that were taken and not sent yet: the first word, and those words.
    taken: (usize, [u64; HARVEST_WORDS]),
    /// Bytes that went in this round, and those of them that were disks'.
    round: (u64, u64),
    /// Bytes that the round has to send, as was known when it began, and those of its pages that were not looked at
    /// yet.
    due: (u64, u64),
    round_began: u64,
    /// The last that is over.
    last: Round,
    /// What the hand-over takes, by estimate, where the guest may not be still for longer than was said, microseconds.
    handover_us: u64,
    /// It is held still by us.
    is_paused: bool,
    /// Percent of its speed that we leave it.
    speed: u8,
    report: Report,
}

impl<P: Migratable> Sender<P> {
    /// A guest that is to be sent within `limits`.
    pub fn new(limits: Limits) -> Self {
        Self {
            log: DirtyLogging::new(),
            phase: Phase::Logging,
            writer: Writer::new(),
            precopy: Precopy::new(limits),
            taken: (0, [0; HARVEST_WORDS]),
            round: (0, 0),
            due: (0, 0),
            round_began: 0,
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

    /// How it went so far.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// The last round that is over, if any is.
    pub fn last_round(&self) -> &Round {
        &self.last
    }

    /// The round that is under way.
    pub fn current_round(&self) -> RoundProgress {
        RoundProgress {
            sent: self.round.0,
            due: self.due.0,
            left: self.due.1,
            began: self.round_began,
        }
    }

    /// Percent of its speed that the guest has.
    pub fn speed(&self) -> u8 {
        self.speed
    }

    /// Whether it was ordered to be still.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The hand-over takes so long, by estimate, and counts as a part of the stop from now on, microseconds.
    pub fn set_handover_estimate(&mut self, took: u64) {
        self.handover_us = took;
    }

    /// The receiver has begun to take the guest: how fast that goes is measured from now on.
    pub fn restart_round_timer(&mut self) {
        self.round_began = timer::now();
    }

    /// Whether the next step decides what follows a round. It goes by how long that took, and may stop the guest: the
    /// receiver is to have taken all of it before.
    pub fn is_round_over(&self) -> bool {
        matches!(self.phase, Phase::RoundOver)
    }

    /// When a round [is over](Self::is_round_over), the caller decides instead: another follows, of so many pages. How
    /// many rounds there were.
    pub(crate) fn another_round(&mut self, pages: u64) -> u32 {
        self.due = (pages * PAGE_BYTES, pages * PAGE_BYTES);
        self.phase = Phase::Pages(0);
        self.report.rounds += 1;
        self.report.rounds
    }

    /// The caller writes the rest of the record. The log stays on until this is [given up](Self::abort).
    pub(crate) fn take_writer(&mut self) -> Writer {
        core::mem::take(&mut self.writer)
    }

    /// Goes on by a step of bounded length. A section is written to `buffer`.
    ///
    /// # Errors
    /// [`SendError`]: the caller [gives up](Self::abort).
    pub fn step(&mut self, slot: &P, buffer: &mut [u8]) -> Result<Step, SendError> {
        let step = self.take_step(slot, buffer)?;
        if let Step::Section(length) = step {
            self.round.0 += length as u64;
            self.report.sent += length as u64;
        }
        Ok(step)
    }

    fn take_step(&mut self, slot: &P, buffer: &mut [u8]) -> Result<Step, SendError> {
        let guest = slot.guest();
        match self.phase {
            Phase::Logging => {
                if self.log.begin(slot).map_err(SendError::NoTables)? {
                    let log = guest.memory.dirty();
                    let due = log.count(0..log.words()) * PAGE_BYTES;
                    self.due = (due, due);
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
                self.round_began = timer::now();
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

    /// The next blocks of a disk that differ from its image are to be sent.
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

    /// A section of the pages that were taken from the log, or else the next that are to be taken.
    fn send_pages(&mut self, slot: &P, word: usize, buffer: &mut [u8]) -> Result<Step, SendError> {
        let (first, words) = &mut self.taken;
        if words.iter().any(|word| *word != 0) {
            let memory = &slot.guest().memory;
            // The receiver's memory is clear when it begins.
            let is_clear = self.report.rounds == 0 && !self.is_paused;
            let mut pages = (0..PAGES_PER_STEP).map_while(|_| next_page(*first, words));
            let next = || {
                pages.find(|page| {
                    // The page is closed: what is written from here on is written again in the log.
                    clean_page(memory, *page);
                    !(is_clear && is_zero(memory, *page))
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
        self.due.1 = self.due.1.saturating_sub(u64::from(pages) * PAGE_BYTES);
        self.phase = Phase::Pages(word + count);
        Ok(Step::More)
    }

    /// A section of the blocks that were changed.
    fn send_blocks(&mut self, slot: &P, pass: Pass, buffer: &mut [u8]) -> Result<Step, SendError> {
        let step = pass.step(slot, &mut self.writer, buffer);
        let (length, next) = step.map_err(|_| SendError::NoRoom)?;
        self.round.1 += length as u64;
        self.phase = match next {
            Some(pass) => Phase::Blocks(pass),
            None if self.is_paused => Phase::State(0),
            None => Phase::RoundOver,
        };
        section(Ok(length))
    }

    /// A round is over: another, or the guest is to be still.
    fn end_round(&mut self, slot: &P) -> Result<(), SendError> {
        let (now, log) = (timer::now(), slot.guest().memory.dirty());
        let (sent, disks) = core::mem::take(&mut self.round);
        let round = Round {
            sent,
            took: microseconds(now - core::mem::replace(&mut self.round_began, now)).max(1),
            // What the disks had in this round they may have again.
            left: log.count(0..log.words()) * PAGE_BYTES
                + if self.report.rounds == 0 { 0 } else { disks },
        };
        self.report.rounds += 1;
        self.due = (round.left, round.left);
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
                // If it goes on here after all, that is at full speed.
                self.throttle(slot, FULL_SPEED);
                self.is_paused = true;
                self.phase = Phase::Stopping;
            }
        }
        Ok(())
    }

    /// Whether the guest has been still for as long as it may be, and its disks are not.
    fn has_disk_timed_out(&self) -> bool {
        microseconds(timer::now() - self.report.frozen_at) >= self.precopy.limits().at_worst
    }

    /// Leaves the guest so many percent of its speed.
    pub(crate) fn throttle(&mut self, slot: &P, speed: u8) {
        if core::mem::replace(&mut self.speed, speed) == speed {
            return;
        }
        slot.slow((speed < FULL_SPEED).then_some(speed));
    }

    /// The guest goes on where it is. Further steps end its log, up to [`Step::End`].
    pub fn abort(&mut self, slot: &P) {
        if core::mem::take(&mut self.is_paused) {
            slot.go_on();
        }
        self.throttle(slot, FULL_SPEED);
        devices::forget_sent(slot);
        self.phase = Phase::Aborting;
    }
}

/// The lowest page that is set in `words`, which begin with word `first` of the log; it is cleared.
fn next_page(first: usize, words: &mut [u64; HARVEST_WORDS]) -> Option<u32> {
    let (at, word) = words.iter_mut().enumerate().find(|(_, word)| **word != 0)?;
    let page = (first + at) as u64 * PAGES_PER_WORD + u64::from(word.trailing_zeros());
    *word &= *word - 1;
    Some(page as u32)
}

fn is_zero(memory: &GuestMemory, page: u32) -> bool {
    memory.is_zero(memory.page(page), PAGE_SIZE as usize) == Ok(true)
}

/// What was written, if it was something.
fn section(length: Result<usize, NoRoom>) -> Result<Step, SendError> {
    match length {
        Ok(0) => Ok(Step::More),
        Ok(length) => Ok(Step::Section(length)),
        Err(_) => Err(SendError::NoRoom),
    }
}
