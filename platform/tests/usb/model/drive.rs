//! A SCSI drive with a volatile write cache (SPC-4 and SBC-3).
//!
//! Like the worst bridges, it denies having a cache, ignores FUA, and advertises an UNMAP that must not be trusted.

use std::collections::BTreeMap;
use std::ops::Range;

use super::device::{Answer, Refusal, require};

/// The response code, the sense key, and the additional sense code with its qualifier.
pub type Sense = [u8; 4];
const NO_SENSE: Sense = [0x70, 0, 0, 0];
pub const BECOMING_READY: Sense = [0x70, 2, 0x04, 1];
const NEEDS_START: Sense = [0x70, 2, 0x04, 2];
const NO_MEDIUM: Sense = [0x70, 2, 0x3a, 0];
pub const MEDIUM_ERROR: Sense = [0x70, 3, 0x0c, 0];
/// An earlier write, which had completed, could not be written back.
pub const DEFERRED_ERROR: Sense = [0x71, 3, 0x0c, 0];
pub const INVALID_OPCODE: Sense = [0x70, 5, 0x20, 0];
const OUT_OF_RANGE: Sense = [0x70, 5, 0x21, 0];
const INVALID_FIELD: Sense = [0x70, 5, 0x24, 0];
pub const POWER_ON: Sense = [0x70, 6, 0x29, 0];
const WRITE_PROTECTED: Sense = [0x70, 7, 0x27, 0];
pub const ABORTED: Sense = [0x70, 11, 0x47, 0];

const TEST_UNIT_READY: u8 = 0x00;
const REQUEST_SENSE: u8 = 0x03;
const INQUIRY: u8 = 0x12;
pub const MODE_SENSE: u8 = 0x1a;
const START_STOP_UNIT: u8 = 0x1b;
const READ_CAPACITY_10: u8 = 0x25;
const READ_10: u8 = 0x28;
const WRITE_10: u8 = 0x2a;
pub const SYNCHRONIZE_CACHE: u8 = 0x35;
const UNMAP: u8 = 0x42;
pub const READ_16: u8 = 0x88;
pub const WRITE_16: u8 = 0x8a;
pub const READ_CAPACITY_16: u8 = 0x9e;

pub const MAX_UNMAP_SECTORS: u32 = 0xffff;

pub fn accesses_medium(opcode: u8) -> bool {
    matches!(
        opcode,
        READ_10 | READ_16 | WRITE_10 | WRITE_16 | SYNCHRONIZE_CACHE
    )
}

pub struct Drive {
    /// Zero means that there is no medium.
    pub sectors: u64,
    pub sector_bytes: usize,
    pub medium: BTreeMap<u64, Vec<u8>>,
    pub cache: BTreeMap<u64, Vec<u8>>,
    pub ready_at: u64,
    pub is_stopped: bool,
    pub is_read_only: bool,
    /// READ CAPACITY(10) drops the upper bits instead of saturating.
    pub wraps_capacity: bool,
    pub has_descriptor_sense: bool,
    /// The opcodes that it rejects. Without SYNCHRONIZE CACHE it has no cache.
    pub unsupported: &'static [u8],
    /// The operator has asked for UNMAP.
    pub allows_unmap: bool,
    pub unmapped: Vec<Range<u64>>,
    pub sense: Sense,
    has_attention: bool,
}

impl Default for Drive {
    fn default() -> Self {
        Self {
            sectors: 500_118_192,
            sector_bytes: 512,
            medium: BTreeMap::new(),
            cache: BTreeMap::new(),
            ready_at: 0,
            is_stopped: false,
            is_read_only: false,
            wraps_capacity: false,
            has_descriptor_sense: false,
            unsupported: &[],
            allows_unmap: false,
            unmapped: Vec::new(),
            sense: NO_SENSE,
            has_attention: true,
        }
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, &byte| number << 8 | u64::from(byte))
}

/// The first sector and the count in a command block.
fn extent(block: &[u8]) -> (u64, u64) {
    match block.len() {
        10 => (number(&block[2..6]), number(&block[7..9])),
        _ => (number(&block[2..10]), number(&block[10..14])),
    }
}

impl Drive {
    pub fn restart(&mut self) {
        self.cache.clear();
        (self.sense, self.has_attention) = (NO_SENSE, true);
    }

    /// Checks that a command is safe to send, and that its wrapper announces the right data stage.
    pub fn check(&self, block: &[u8], length: usize, is_in: bool) -> Answer<()> {
        let expected = match (block[0], block.len()) {
            (TEST_UNIT_READY | START_STOP_UNIT, 6) => 0,
            (REQUEST_SENSE | MODE_SENSE, 6) => block[4].into(),
            (INQUIRY, 6) if block[1..5] == [0, 0, 0, 36] => 36,
            (INQUIRY, 6) if block[1] == 1 && self.allows_unmap => number(&block[3..5]),
            (READ_CAPACITY_10, 10) => 8,
            (READ_CAPACITY_16, 16) if block[1] == 0x10 => extent(block).1,
            (READ_10 | WRITE_10, 10) | (READ_16 | WRITE_16, 16) => {
                extent(block).1 * self.sector_bytes as u64
            }
            (SYNCHRONIZE_CACHE, 10) if block[1..] == [0; 9] => 0,
            (UNMAP, 10) if self.allows_unmap => extent(block).1,
            _ => return Err(Refusal::Violation("this command crashes some bridges")),
        };
        require(length as u64 == expected, "the CBW has the wrong length")?;
        let is_out = matches!(block[0], WRITE_10 | WRITE_16 | UNMAP);
        require(
            length == 0 || is_in != is_out,
            "the CBW has the wrong direction",
        )
    }

    fn range(&self, (first, count): (u64, u64)) -> Result<Range<u64>, Sense> {
        let end = first.checked_add(count).filter(|&end| end <= self.sectors);
        Ok(first..end.ok_or(OUT_OF_RANGE)?)
    }

    pub fn execute(&mut self, now: u64, block: &[u8], data: &[u8]) -> Result<Vec<u8>, Sense> {
        let [response, key, code, qualifier] = std::mem::replace(&mut self.sense, NO_SENSE);
        let (last, size) = (self.sectors.wrapping_sub(1), self.sector_bytes as u32);
        let mut reply = Vec::new();
        match block[0] {
            REQUEST_SENSE if self.has_descriptor_sense => {
                reply.extend([response + 2, key, code, qualifier, 0, 0, 0, 0])
            }
            REQUEST_SENSE => {
                reply.extend([response, 0, key, 0, 0, 0, 0, 10]);
                reply.extend([0, 0, 0, 0, code, qualifier, 0, 0, 0, 0]);
            }
            INQUIRY => return inquiry(block),
            _ if std::mem::take(&mut self.has_attention) => return Err(POWER_ON),
            opcode if self.unsupported.contains(&opcode) => return Err(INVALID_OPCODE),
            START_STOP_UNIT => self.is_stopped = block[4] & 1 == 0,
            _ if self.sectors == 0 => return Err(NO_MEDIUM),
            _ if self.is_stopped => return Err(NEEDS_START),
            _ if now < self.ready_at => return Err(BECOMING_READY),
            MODE_SENSE => reply.extend([3, 0, u8::from(self.is_read_only) << 7, 0]),
            READ_CAPACITY_10 => {
                let overflow = if self.wraps_capacity {
                    last as u32
                } else {
                    u32::MAX
                };
                reply = [last.try_into().unwrap_or(overflow), size]
                    .map(u32::to_be_bytes)
                    .concat();
            }
            READ_CAPACITY_16 => {
                reply = [
                    &last.to_be_bytes()[..],
                    &size.to_be_bytes(),
                    &[0, 0, 0x80],
                    &[0; 17],
                ]
                .concat()
            }
            READ_10 | READ_16 => {
                let blank = vec![0; self.sector_bytes];
                for sector in self.range(extent(block))? {
                    reply.extend(
                        self.cache
                            .get(&sector)
                            .or(self.medium.get(&sector))
                            .unwrap_or(&blank),
                    );
                }
            }
            WRITE_10 | WRITE_16 | UNMAP if self.is_read_only => return Err(WRITE_PROTECTED),
            WRITE_10 | WRITE_16 => {
                let contents = data.chunks_exact(self.sector_bytes).map(Vec::from);
                self.cache.extend(self.range(extent(block))?.zip(contents));
                if self.unsupported.contains(&SYNCHRONIZE_CACHE) {
                    self.medium.append(&mut self.cache);
                }
            }
            SYNCHRONIZE_CACHE => self.medium.extend(std::mem::take(&mut self.cache)),
            UNMAP => {
                let count = number(&data[16..20]);
                if data[..4] != [0, 22, 0, 16] || count > MAX_UNMAP_SECTORS.into() {
                    return Err(INVALID_FIELD);
                }
                self.unmapped
                    .push(self.range((number(&data[8..16]), count))?);
            }
            _ => {}
        }
        Ok(reply)
    }
}

fn inquiry(block: &[u8]) -> Result<Vec<u8>, Sense> {
    let limits = [MAX_UNMAP_SECTORS, 1].map(u32::to_be_bytes).concat();
    Ok(match block[1..3] {
        [0, 0] => [
            &[0, 0, 6, 2, 31, 0, 0, 0][..],
            b"Model   Portable SSD    1.00",
        ]
        .concat(),
        [1, 0] => vec![0, 0, 0, 3, 0, 0xb0, 0xb2],
        [1, 0xb0] => [&[0, 0xb0, 0, 60][..], &[0; 16], &limits, &[0; 36]].concat(),
        [1, 0xb2] => vec![0, 0xb2, 0, 4, 0, 0x80, 0, 0],
        _ => return Err(INVALID_FIELD),
    })
}
