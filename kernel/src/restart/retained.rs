//! A log in RAM that outlives a reset.
//!
//! A Raspberry Pi 4 does not refresh its RAM during a reset, and several bits of a word may flip. So everything is
//! stored [`COPIES`] times, and each bit is read back by majority. A checksum would not do: it cannot be kept current
//! up to the moment of a hang, and it would only say that the log is lost.

use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use platform::tree::Region;

/// Where the log usually lies, from the start of RAM. Linux keeps its own crash log there on a Raspberry Pi, so the
/// firmware is known to leave it alone.
const USUAL_OFFSET: u64 = 176 << 20;
/// The largest boot package that fits below that together with any image. The firmware reads the package into low
/// memory and may then move it, so a larger one overwrites the log even if the device tree shows it elsewhere.
const MAX_PACKAGE_BYTES_BELOW: u64 = 128 << 20;

/// With this number, the majority is the top bit of a five-bit count.
const COPIES: usize = 31;
const COPY_WORDS: usize = 1024;
/// The words of a copy. The rest is a ring of text.
const MAGIC_AT: usize = 0;
const ENDING_AT: usize = 1;
/// The position at which the [`Ending`] was recorded, and the one after the last whole line.
const MARK_AT: usize = 2;
const END_AT: usize = 3;
const PHASE_AT: usize = 4;
const TEXT_AT: usize = 5;
const TEXT_WORDS: u64 = (COPY_WORDS - TEXT_AT) as u64;
/// The word that is being filled has lost its old bytes.
const KEPT_BYTES: u64 = (TEXT_WORDS - 1) * 8;
/// The next image may be of another release, so another layout needs another number.
const MAGIC: u64 = u64::from_le_bytes(*b"HEARTHL2");
/// If more of the magic number's bits have flipped, which is one in eight, the majority is no longer reliable.
const MAX_FLIPPED_BITS: u32 = COPIES as u32 * u64::BITS / 8;

/// How a boot has ended, as far as the board itself knew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It was still running.
    None = 0,
    /// It restarted because it was asked to, or for an upgrade.
    Restart = 1,
    /// It turned itself off.
    PowerOff = 2,
    /// It found that it cannot run guests.
    FailedBoot = 3,
    /// EL2 panicked.
    Panic = 4,
    /// EL2 took an exception from itself.
    Fault = 5,
}

impl Ending {
    const ALL: [Self; 6] = [
        Self::None,
        Self::Restart,
        Self::PowerOff,
        Self::FailedBoot,
        Self::Panic,
        Self::Fault,
    ];
}

/// What a boot is doing, where that matters to the next one however this one ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It does none of the following.
    Normal = 0,
    /// It writes the previous boot's crash report to the SD card.
    SavingReport = 1,
    /// It has asked the boot loader to try another image next.
    TrialRequested = 2,
    /// The SD card has the report of a recent crash, so another one now is part of a crash loop.
    Reported = 3,
}

impl Phase {
    const ALL: [Self; 4] = [
        Self::Normal,
        Self::SavingReport,
        Self::TrialRequested,
        Self::Reported,
    ];
}

/// What the previous boot has left.
pub struct Remains {
    pub(super) ending: Ending,
    pub(super) phase: Phase,
    /// The end of its log, and how many bytes came before.
    pub(super) text: Vec<u8>,
    pub(super) dropped: u64,
    /// Where in `text` the ending was recorded, if that is still there.
    pub(super) mark: Option<usize>,
}

/// The writing side. It takes no lock, so that a core that has faulted can use it. Writers that do not take turns only
/// garble the text.
pub struct RetainedLog {
    copies: &'static [[AtomicU64; COPY_WORDS]; COPIES],
    /// The bytes that were written, and those of them that do not fill a word yet.
    end: AtomicU64,
    partial: AtomicU64,
}

impl RetainedLog {
    /// The memory that it needs.
    pub const BYTES: usize = COPIES * COPY_WORDS * size_of::<u64>();

    /// The most text that it keeps.
    pub(crate) const TEXT_BYTES: usize = KEPT_BYTES as usize;

    /// The places for it in the lowest bank of RAM, the best first. The caller takes the first that is free. They do
    /// not depend on the image, so that the log survives an upgrade.
    pub fn places(ram: Region, package_bytes: u64) -> impl Iterator<Item = Region> {
        let bytes = Self::BYTES as u64;
        let usual = (package_bytes <= MAX_PACKAGE_BYTES_BELOW).then_some(USUAL_OFFSET);
        let offsets = usual.into_iter().chain(ram.size().checked_sub(bytes));
        offsets
            .filter_map(move |offset| Region::new(ram.base().checked_add(offset)?, bytes))
            .filter(move |it| it.end() <= ram.end() && it.base().is_multiple_of(8))
    }

    /// Reads what the previous boot has left in `memory`, and starts an empty log there. Stores to it must reach the
    /// RAM without cache maintenance. Returns `None` if it is smaller than [`BYTES`](Self::BYTES).
    pub fn open(memory: &'static [AtomicU64]) -> Option<(Self, Option<Remains>)> {
        let log = Self {
            copies: memory.as_chunks().0.first_chunk()?,
            end: AtomicU64::new(0),
            partial: AtomicU64::new(0),
        };
        let remains = log.recover();
        log.store(END_AT, 0);
        log.record(Ending::None);
        log.enter(Phase::Normal);
        log.store(MAGIC_AT, MAGIC);
        Some((log, remains))
    }

    /// Records how this boot ends. What is written afterwards is the report on that.
    pub fn record(&self, ending: Ending) {
        self.store(MARK_AT, self.end.load(Relaxed));
        self.store(ENDING_AT, ending as u64);
    }

    /// Records what this boot is doing.
    pub fn enter(&self, phase: Phase) {
        self.store(PHASE_AT, phase as u64);
    }

    #[inline(never)]
    fn store(&self, at: usize, value: u64) {
        for copy in self.copies {
            copy[at].store(value, Relaxed);
        }
    }

    /// Counts the ones in all 64 positions at once: `counts[n]` has bit `n` of each position's count.
    #[inline(never)]
    fn majority(&self, at: usize) -> u64 {
        let mut counts = [0; 5];
        for copy in self.copies {
            let mut carry = copy[at].load(Relaxed);
            for count in &mut counts {
                (*count, carry) = (*count ^ carry, *count & carry);
            }
        }
        counts[4]
    }

    fn recover(&self) -> Option<Remains> {
        let flipped = |copy: &[AtomicU64; _]| (copy[MAGIC_AT].load(Relaxed) ^ MAGIC).count_ones();
        let flipped: u32 = self.copies.iter().map(flipped).sum();
        if flipped > MAX_FLIPPED_BITS || self.majority(MAGIC_AT) != MAGIC {
            return None;
        }
        let ending = *Ending::ALL.get(self.majority(ENDING_AT) as usize)?;
        // The upper half of the positions is for asking for this text.
        let end = Some(self.majority(END_AT)).filter(|end| *end < u64::MAX / 2)?;
        let dropped = end.saturating_sub(KEPT_BYTES).next_multiple_of(8);
        let mut text = Vec::with_capacity(KEPT_BYTES as usize);
        for position in (dropped..end).step_by(8) {
            text.extend_from_slice(&self.majority(word_of(position)).to_le_bytes());
        }
        text.truncate((end - dropped) as usize);
        // After an image that keeps no such log, the memory may have been a guest's.
        for byte in &mut text {
            if !matches!(*byte, b'\n' | b' '..=b'~') {
                *byte = b'?';
            }
        }
        let mark = Some(self.majority(MARK_AT)).filter(|mark| (dropped..=end).contains(mark));
        Some(Remains {
            ending,
            phase: *Phase::ALL.get(self.majority(PHASE_AT) as usize)?,
            text,
            dropped,
            mark: mark.map(|mark| (mark - dropped) as usize),
        })
    }
}

fn word_of(position: u64) -> usize {
    TEXT_AT + (position / 8 % TEXT_WORDS) as usize
}

/// Writing never fails. A line counts once it has ended.
impl fmt::Write for &RetainedLog {
    #[inline(never)]
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let (mut end, mut partial) = (self.end.load(Relaxed), self.partial.load(Relaxed));
        for byte in text.bytes() {
            partial |= u64::from(byte) << (end % 8 * 8);
            let is_full = end % 8 == 7;
            if is_full || byte == b'\n' {
                self.store(word_of(end), partial);
            }
            if is_full {
                partial = 0;
            }
            end += 1;
            if byte == b'\n' {
                self.store(END_AT, end);
            }
        }
        self.end.store(end, Relaxed);
        self.partial.store(partial, Relaxed);
        Ok(())
    }
}
