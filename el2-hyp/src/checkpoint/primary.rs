//! Captures and encodes checkpoints on the board where the guest runs.
//!
//! The first checkpoint starts like a live migration: all memory is pre-copied while the guest runs. Each later one
//! holds the pages and disk blocks written since the previous pause, and the state of the vCPUs and devices.
//!
//! The caller pauses the guest, calls [`Primary::begin`], and steps until [`Step::Taken`]. It then resumes the guest,
//! keeps stepping until [`Step::Idle`], and meanwhile sends the bytes from the [spool](Primary::spool).

use super::Buffer;
use super::cache::{Cache, MAX_PAGES};
use super::spool::Spool;
use crate::migration::devices::Pass;
use crate::migration::sender::{self, FULL_SPEED, PAGES_PER_STEP, SendError, Sender};
use crate::migration::{Migratable, clean_page, sections, tlb};
use crate::record::precopy::{Divergence, Limits};
use crate::record::{Kind, MAX_SECTION, NoRoom, Writer};
use crate::volume::SECTOR_BYTES;

/// The initial copy ends after this many rounds, unless more than [`MANY_PAGES`] are dirty.
const INITIAL_ROUNDS: u32 = 4;
/// The initial copy ends early when no more than this many pages are dirty.
const FEW_PAGES: u64 = 256;
/// With more dirty pages the guest is throttled rather than paused. They take half a second on a gigabit link.
const MANY_PAGES: u64 = 2 * MAX_PAGES as u64;
/// The most bytes that one pause may put into the spool. They are mainly writes to ephemeral (RAM-backed) disks.
const MAX_SPOOLED: usize = 8 << 20;
/// The page cache is at most the guest's memory divided by this.
const CACHE_SHARE: usize = 8;

/// The result of [`Primary::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do.
    More,
    /// The spool is full, and some of it has to be sent first.
    Full,
    /// The checkpoint has been captured, with this many pages. The guest may resume.
    Taken(u32),
    /// The whole checkpoint has been encoded. The next one may [begin](Primary::begin).
    Idle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Running: all memory is pre-copied.
    InitialCopy,
    Idle,
    /// Waiting for the vCPUs to leave their cores.
    Stopping,
    /// Paused: dirty pages are copied to the cache. Holds the index and the remaining bits of a word of the dirty
    /// bitmap.
    Pages(usize, u64),
    /// Paused: changed blocks of ephemeral disks and load-balanced connections are encoded.
    Blocks(Pass),
    /// Paused: this section of the vCPU and device state is encoded.
    State(usize),
    /// Running: the changes of the cached pages are encoded.
    Changes,
    /// Running: the next record's header and image digests are encoded in advance, to shorten its pause.
    Header,
    Images,
}

/// The checkpoint encoder of one guest.
pub struct Primary<P: Migratable, B> {
    /// Encoded bytes for the caller to send.
    pub spool: Spool<B>,
    /// Makes the initial copy, and keeps dirty logging on until protection ends.
    initial_copy: Sender<P>,
    cache: Cache<B>,
    writer: Writer,
    phase: Phase,
    /// The number of pages captured in the current pause.
    pages: u32,
    /// The number of bytes that the guest had written to its console at the last checkpoint.
    console_position: u64,
    /// The number of sectors that it had written to its disks by then.
    sectors: u64,
}

impl<P: Migratable, B: Buffer> Primary<P, B> {
    /// Creates an encoder with a cache of at most `limit` pages. Returns `None` if the board is out of memory.
    pub fn new(slot: &P, limit: usize) -> Option<Self> {
        Some(Self {
            spool: Spool::new()?,
            initial_copy: Sender::new(Limits::NONE),
            cache: Cache::new(limit.min(slot.guest().header().pages() as usize / CACHE_SHARE))?,
            writer: Writer::new(),
            phase: Phase::InitialCopy,
            pages: 0,
            console_position: 0,
            sectors: 0,
        })
    }

    /// An upper bound on the bytes left in the current round of the initial copy, or `None` after that copy.
    pub fn initial_copy_left(&self) -> Option<u64> {
        (self.phase == Phase::InitialCopy).then(|| self.initial_copy.current_round().left)
    }

    /// True if the guest has written so much that it must be paused. The standby has to stage a whole checkpoint, so
    /// its size must be bounded.
    pub fn is_overdue(&self, slot: &P) -> bool {
        let sectors = slot.guest().disk_counters().sectors_written - self.sectors;
        dirty_pages(slot) >= self.cache.capacity() as u64
            || sectors * SECTOR_BYTES >= MAX_SPOOLED as u64
    }

    /// The number of bytes that the guest had written to its console at the last checkpoint.
    pub fn console_position(&self) -> u64 {
        self.console_position
    }

    /// Begins a checkpoint. The caller has asked the vCPUs to stop and has [paused](crate::guest::Guest::pause) the
    /// devices.
    ///
    /// # Panics
    /// Unless the last step was [`Step::Idle`].
    pub fn begin(&mut self) {
        assert!(self.phase == Phase::Idle, "one checkpoint at a time");
        self.phase = Phase::Stopping;
    }

    /// Does a bounded amount of work.
    ///
    /// # Errors
    /// If the guest cannot be checkpointed. The caller must then call [`end`](Self::end).
    pub fn step(&mut self, slot: &P) -> Result<Step, SendError> {
        let limit = match self.phase {
            Phase::Idle => return Ok(Step::Idle),
            Phase::Stopping => {
                if slot.is_at_rest() {
                    self.phase = harvest(slot, 0);
                }
                return Ok(Step::More);
            }
            Phase::Pages(..) if self.cache.waiting() < self.cache.capacity() => {
                self.capture_pages(slot);
                return Ok(Step::More);
            }
            Phase::InitialCopy | Phase::Changes => MAX_SECTION,
            _ => MAX_SPOOLED,
        };
        if self.spool.waiting() >= limit {
            return Ok(Step::Full);
        }
        self.write(slot)
    }

    /// Runs one step of turning dirty logging off. Returns true when it is off.
    pub fn end(&mut self, slot: &P) -> bool {
        self.initial_copy.abort(slot);
        self.initial_copy.step(slot, &mut []) != Ok(sender::Step::More)
    }

    fn capture_pages(&mut self, slot: &P) {
        let memory = &slot.guest().memory;
        for _ in 0..PAGES_PER_STEP.min(self.cache.capacity() - self.cache.waiting()) {
            let Phase::Pages(word, left) = self.phase else {
                return;
            };
            let page = word as u32 * u64::BITS + left.trailing_zeros();
            clean_page(memory, page);
            self.cache.put(memory, page);
            self.pages += 1;
            self.phase = match left & (left - 1) {
                0 => harvest(slot, word + 1),
                left => Phase::Pages(word, left),
            };
        }
    }

    /// Encodes at most one section into the spool.
    fn write(&mut self, slot: &P) -> Result<Step, SendError> {
        let Some(buffer) = self.spool.reserve() else {
            return Ok(Step::Full);
        };
        let (guest, writer) = (slot.guest(), &mut self.writer);
        let mut step = Step::More;
        let length = match self.phase {
            Phase::Idle | Phase::Stopping => Ok(0),
            Phase::InitialCopy if self.initial_copy.is_round_over() => {
                if ends_initial_copy(&mut self.initial_copy, slot)? {
                    (*writer, self.phase) = (self.initial_copy.take_writer(), Phase::Idle);
                }
                Ok(0)
            }
            Phase::InitialCopy => match self.initial_copy.step(slot, buffer)? {
                sender::Step::Section(length) => Ok(length),
                sender::Step::More | sender::Step::End => Ok(0),
            },
            Phase::Blocks(pass) => pass.step(slot, writer, buffer).map(|(length, next)| {
                self.phase = next.map_or(Phase::State(0), Phase::Blocks);
                length
            }),
            Phase::State(at) if at < guest.state_sections() => {
                self.phase = Phase::State(at + 1);
                let written = guest.write_state(at, |port| slot.behind(port), writer, buffer);
                written.map_err(|_| NoRoom)
            }
            Phase::State(_) => {
                self.phase = Phase::Changes;
                step = Step::Taken(core::mem::take(&mut self.pages));
                self.sectors = guest.disk_counters().sectors_written;
                let said = slot.said(u64::MAX, &mut []).map_or(0, |(end, _)| end);
                match core::mem::replace(&mut self.console_position, said) == said {
                    true => Ok(0),
                    false => sections::backlog(slot, writer, buffer),
                }
            }
            Phase::Changes if self.cache.waiting() == 0 => {
                self.phase = Phase::Header;
                core::mem::take(writer).end(buffer)
            }
            Phase::Changes | Phase::Pages(..) => writer.section(buffer, Kind::Changes, 0, |to| {
                self.cache.drain(PAGES_PER_STEP, to);
            }),
            Phase::Header => {
                self.phase = Phase::Images;
                sections::header(slot, writer, buffer)
            }
            Phase::Images => {
                self.phase = Phase::Idle;
                sections::images(slot, writer, buffer)
            }
        };
        self.spool
            .commit(length.map_err(|NoRoom| SendError::NoRoom)?);
        Ok(step)
    }
}

/// Decides whether the round that has just ended was the last of the initial copy. A guest that dirties memory too fast
/// has its speed halved for each further round.
fn ends_initial_copy<P: Migratable>(first: &mut Sender<P>, slot: &P) -> Result<bool, SendError> {
    let left = dirty_pages(slot);
    let rounds = first.another_round(left);
    let is_last = left <= FEW_PAGES || rounds >= INITIAL_ROUNDS && left <= MANY_PAGES;
    match first.speed() / 2 {
        _ if is_last => first.throttle(slot, FULL_SPEED),
        _ if rounds == 1 || left <= MANY_PAGES => {}
        0 => return Err(SendError::Diverges(Divergence::TooFast)),
        speed => first.throttle(slot, speed),
    }
    Ok(is_last)
}

/// The number of pages written since they were last harvested.
fn dirty_pages(slot: &impl Migratable) -> u64 {
    let log = slot.guest().memory.dirty();
    log.count(0..log.words())
}

/// Takes the first non-zero word of the dirty bitmap at or after `from`, and write-protects its pages again. Returns
/// the next phase.
fn harvest(slot: &impl Migratable, from: usize) -> Phase {
    let log = slot.guest().memory.dirty();
    let Some(word) = log.next_word(from) else {
        return Phase::Blocks(Pass::START);
    };
    let (mut taken, tlb) = ([0], &mut tlb(slot.guest()));
    let pages = slot.stage2().lock().harvest(log, word, &mut taken, tlb);
    assert!(pages > 0, "the log is on, and nobody else takes from it");
    Phase::Pages(word, taken[0])
}
