//! The end at which the guest runs.
//!
//! The first record begins as a move's does, with all of the guest while it runs. From there on each is what the guest
//! has written since the last stop, and its state. The caller stops the guest, lets it go on, and takes the bytes from
//! the [spool](Primary::spool).

use super::Buffer;
use super::cache::{Cache, MAX_PAGES};
use super::spool::Spool;
use crate::migration::devices::Pass;
use crate::migration::sender::{self, FULL_SPEED, PAGES_PER_STEP, SendError, Sender};
use crate::migration::{Migratable, clean_page, sections, tlb};
use crate::record::precopy::{Divergence, Limits};
use crate::record::{Kind, MAX_SECTION, NoRoom, Writer};
use crate::volume::SECTOR_BYTES;

/// Rounds of the first copy after which the guest stops, unless very much is left.
const INITIAL_ROUNDS: u32 = 4;
/// With so few pages left the first copy needs no further round.
const FEW_PAGES: u64 = 256;
/// With more the guest is slowed down instead of stopped: half a second of a gigabit line.
const MANY_PAGES: u64 = 2 * MAX_PAGES as u64;
/// Bytes that a stop may leave in the spool: what the guest wrote to its ephemeral disks.
const MAX_SPOOLED: usize = 8 << 20;
/// The cache is one of so many parts of the guest's memory.
const CACHE_SHARE: usize = 8;

/// What a step has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do.
    More,
    /// Nothing, until some of the spool was sent.
    Full,
    /// The guest was copied aside, with so many pages, and may go on.
    Taken(u32),
    /// All is in the spool. The next checkpoint may [begin](Primary::begin).
    Idle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// All of the guest goes, while it runs.
    InitialCopy,
    Idle,
    /// It is to come to rest.
    Stopping,
    /// It rests, and its pages go aside: those of this word of the log that are left, and the words behind.
    Pages(usize, u64),
    /// It rests, and the blocks of its disks and the connections of its NICs go.
    Blocks(Pass),
    /// It rests, and this section of its state goes.
    State(usize),
    /// It runs, and what was copied aside goes.
    Changes,
    /// The next record begins ahead of its stop, which is the shorter for it.
    Header,
    Images,
}

/// A guest whose copy elsewhere is kept up to date.
pub struct Primary<P: Migratable, B> {
    /// What is to be sent.
    pub spool: Spool<B>,
    /// It has the log of what the guest writes to the end.
    initial_copy: Sender<P>,
    cache: Cache<B>,
    writer: Writer,
    phase: Phase,
    /// Pages that this stop has copied aside.
    pages: u32,
    /// How much the guest had said on its console at the last stop.
    console_position: u64,
    /// How many sectors it had written to its disks then.
    sectors: u64,
}

impl<P: Migratable, B: Buffer> Primary<P, B> {
    /// For the guest of a place, with a cache of `limit` pages at most; none if the board has no memory for it.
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

    /// Bytes that the round of the first copy has left, at most; none when that copy is over.
    pub fn initial_copy_left(&self) -> Option<u64> {
        (self.phase == Phase::InitialCopy).then(|| self.initial_copy.current_round().left)
    }

    /// Whether the guest has written so much since its last stop that it is to stop: the standby must have room for a
    /// whole checkpoint.
    pub fn is_overdue(&self, slot: &P) -> bool {
        let sectors = slot.guest().disk_counters().sectors_written - self.sectors;
        dirty_pages(slot) >= self.cache.capacity() as u64
            || sectors * SECTOR_BYTES >= MAX_SPOOLED as u64
    }

    /// How many bytes the guest had said on its console at the last stop.
    pub fn console_position(&self) -> u64 {
        self.console_position
    }

    /// A checkpoint begins. The guest was ordered to stop, and its devices are [paused](crate::guest::Guest::pause).
    ///
    /// # Panics
    /// Unless the last step was [`Step::Idle`].
    pub fn begin(&mut self) {
        assert!(self.phase == Phase::Idle, "one checkpoint at a time");
        self.phase = Phase::Stopping;
    }

    /// Goes on by a step of bounded length.
    ///
    /// # Errors
    /// [`SendError`]: the caller [ends](Self::end) it.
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
                self.copy_aside(slot);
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

    /// Goes on with ending the log of what the guest writes; whether it has ended.
    pub fn end(&mut self, slot: &P) -> bool {
        self.initial_copy.abort(slot);
        self.initial_copy.step(slot, &mut []) != Ok(sender::Step::More)
    }

    fn copy_aside(&mut self, slot: &P) {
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

    /// A step that may write a section.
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

/// A round of the first copy is over: whether it was the last. A guest that stays far ahead has half its speed for each
/// further one.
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

/// How many pages the guest has written since they were last taken.
fn dirty_pages(slot: &impl Migratable) -> u64 {
    let log = slot.guest().memory.dirty();
    log.count(0..log.words())
}

/// Takes the first word of the log from `from` on that has pages; what is to be done next.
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
