//! The Intel command set of the Common Flash Interface (JESD68), for two 16-bit chips side by side as on QEMU's `virt`.
//!
//! A command is the low byte of a store, and an answer appears in both halves of a word. Blocks are never locked.

use core::ops::Range;

use super::bank::{WORD_BYTES, WORDS};
use crate::exit::Width;
use crate::record::codec::{Decoder, Encoder, Malformed, require};

/// The size of an erase block.
pub const ERASE_BLOCK_BYTES: usize = 256 << 10;
const BLOCK_WORDS: usize = ERASE_BLOCK_BYTES / WORD_BYTES;
/// The capacity of the write buffer.
const BUFFER_WORDS: usize = 32;

mod command {
    pub const PROGRAM_ALTERNATE: u8 = 0x10;
    pub const ERASE: u8 = 0x20;
    pub const PROGRAM: u8 = 0x40;
    pub const CLEAR_STATUS: u8 = 0x50;
    pub const LOCK: u8 = 0x60;
    pub const READ_STATUS: u8 = 0x70;
    pub const READ_IDENTIFIER: u8 = 0x90;
    pub const QUERY: u8 = 0x98;
    pub const CONFIRM: u8 = 0xd0;
    pub const PROGRAM_BUFFER: u8 = 0xe8;
}

const STATUS_READY: u8 = 0x80;
/// The bits for a failed erase and a failed program.
const STATUS_ERRORS: u8 = 0x30;
/// The first words of each block in identifier mode: Intel, and a device code. The lock state that follows is zero.
const IDENTIFIER: [u8; 2] = [0x89, 0x18];
/// The word at which [`QUERY_TABLE`] begins.
const QUERY_START: usize = 0x10;
/// What one chip says about itself.
#[rustfmt::skip]
const QUERY_TABLE: &[u8] = &[
    b'Q', b'R', b'Y',
    // Command set 1, whose own table is at 0x31, and no second one.
    1, 0, 0x31, 0, 0, 0, 0, 0,
    // 2.7 to 3.6 V, and no programming voltage.
    0x27, 0x36, 0, 0,
    // Powers of two: typical times of a word (us), a buffer (us), an erase (ms) and a chip erase, then their factors.
    14, 14, 10, 0, 10, 10, 4, 0,
    // At most 2^19 bytes, 16 bits wide, with a buffer of 2^6 bytes.
    19, 1, 0, 6, 0,
    // One region: its number of blocks less one, and their size in units of 256 bytes.
    1, (WORDS / BLOCK_WORDS - 1) as u8, 0, 0, 2,
    // Version 1.0 of the command set, without optional features.
    b'P', b'R', b'I', b'1', b'0',
];

/// What a load returns, or what the next store means. The order is part of the record format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Array,
    Status,
    Identifier,
    Query,
    AwaitsLock,
    AwaitsEraseConfirm,
    AwaitsWord,
    AwaitsCount,
    /// Once the buffer is complete, the confirmation is next.
    FillsBuffer,
}

impl Mode {
    const ALL: [Self; 9] = [
        Self::Array,
        Self::Status,
        Self::Identifier,
        Self::Query,
        Self::AwaitsLock,
        Self::AwaitsEraseConfirm,
        Self::AwaitsWord,
        Self::AwaitsCount,
        Self::FillsBuffer,
    ];
}

/// What a complete command does to the bank. Positions count words, and lie within the bank.
pub enum Change<'a> {
    Erase(Range<usize>),
    Program { first: usize, words: &'a [u32] },
}

/// The command decoder.
#[derive(Clone, Debug, Default)]
pub struct Cfi {
    mode: Mode,
    has_error: bool,
    /// The number of words that the guest has announced for `buffer`.
    count: usize,
    /// Where `buffer` goes.
    first: usize,
    buffer: heapless::Vec<u32, BUFFER_WORDS>,
}

impl Cfi {
    pub fn is_in_array_mode(&self) -> bool {
        self.mode == Mode::Array
    }

    /// Ends the current command with an error, which the status shows until it is cleared.
    pub fn fail(&mut self) {
        (self.mode, self.has_error) = (Mode::Status, true);
    }

    pub fn read(&self, offset: u32) -> u32 {
        let word = offset as usize / WORD_BYTES % BLOCK_WORDS;
        let byte = match self.mode {
            Mode::Identifier => IDENTIFIER.get(word).copied().unwrap_or(0),
            Mode::Query => QUERY_TABLE
                .get(word.wrapping_sub(QUERY_START))
                .copied()
                .unwrap_or(0),
            _ if self.has_error => STATUS_READY | STATUS_ERRORS,
            _ => STATUS_READY,
        };
        u32::from(byte) * 0x1_0001
    }

    pub fn write(&mut self, offset: u32, width: Width, value: u32) -> Option<Change<'_>> {
        let (word, byte) = (offset as usize / WORD_BYTES, value as u8);
        let is_data =
            word < WORDS && width == Width::Word && (offset as usize).is_multiple_of(WORD_BYTES);
        match core::mem::replace(&mut self.mode, Mode::Status) {
            Mode::Array | Mode::Status | Mode::Identifier | Mode::Query => self.begin(byte, width),
            Mode::AwaitsLock => {}
            Mode::AwaitsEraseConfirm if byte == command::CONFIRM && word < WORDS => {
                let first = word - word % BLOCK_WORDS;
                return Some(Change::Erase(first..first + BLOCK_WORDS));
            }
            Mode::AwaitsWord if is_data => {
                (self.first, self.buffer) = (word, [value].into());
                return Some(self.program());
            }
            Mode::AwaitsCount if usize::from(value as u16) < BUFFER_WORDS => {
                self.buffer.clear();
                (self.mode, self.count) = (Mode::FillsBuffer, usize::from(byte) + 1);
            }
            Mode::FillsBuffer if self.buffer.len() < self.count => {
                if is_data && self.buffer.is_empty() {
                    self.first = word;
                }
                match is_data
                    && word == self.first + self.buffer.len()
                    && self.buffer.push(value).is_ok()
                {
                    true => self.mode = Mode::FillsBuffer,
                    false => self.fail(),
                }
            }
            Mode::FillsBuffer if byte == command::CONFIRM => return Some(self.program()),
            _ => self.fail(),
        }
        None
    }

    fn begin(&mut self, command: u8, width: Width) {
        self.has_error &= command != command::CLEAR_STATUS;
        self.mode = match command {
            command::READ_STATUS => Mode::Status,
            command::READ_IDENTIFIER => Mode::Identifier,
            // U-Boot probes narrow accesses first, and would go on using the first width that gets an answer.
            command::QUERY if width == Width::Word => Mode::Query,
            command::LOCK => Mode::AwaitsLock,
            command::ERASE => Mode::AwaitsEraseConfirm,
            command::PROGRAM | command::PROGRAM_ALTERNATE => Mode::AwaitsWord,
            command::PROGRAM_BUFFER => Mode::AwaitsCount,
            // Besides 0xff, this takes the reset of AMD's command set, which drivers send while they probe.
            _ => Mode::Array,
        };
    }

    fn program(&self) -> Change<'_> {
        Change::Program {
            first: self.first,
            words: &self.buffer,
        }
    }

    pub fn to_record(&self, to: &mut Encoder<'_>) {
        to.u8(self.mode as u8);
        to.bool(self.has_error);
        if self.mode == Mode::FillsBuffer {
            to.u32(self.first as u32);
            to.u8(self.count as u8);
            to.u8(self.buffer.len() as u8);
            self.buffer.iter().for_each(|word| to.u32(*word));
        }
    }

    pub fn from_record(from: &mut Decoder<'_>) -> Result<Self, Malformed> {
        const WHAT: &str = "a flash command";
        let mut cfi = Self {
            mode: *Mode::ALL
                .get(usize::from(from.u8()?))
                .ok_or(Malformed::Value(WHAT))?,
            has_error: from.bool(WHAT)?,
            ..Self::default()
        };
        if cfi.mode == Mode::FillsBuffer {
            (cfi.first, cfi.count) = (from.u32()? as usize, from.u8()?.into());
            let filled = usize::from(from.u8()?);
            require(
                (filled.max(1)..=BUFFER_WORDS).contains(&cfi.count) && cfi.first <= WORDS - filled,
                WHAT,
            )?;
            for _ in 0..filled {
                require(cfi.buffer.push(from.u32()?).is_ok(), WHAT)?;
            }
        }
        Ok(cfi)
    }
}
