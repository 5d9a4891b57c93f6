//! Ring 16 of a GENET, with all 256 descriptors of each direction. Descriptors are registers, so only frames are in
//! memory. Both sides count frames modulo 2^16.

use std::collections::VecDeque;

use super::{Decoder, RegisterAccess};
use crate::machine::Machine;
use crate::rules::dma::{Buffer, Handover};

pub const REGISTER_BYTES: u64 = 0x1_0000;
const RECEIVE: u64 = 0x2000;
const TRANSMIT: u64 = 0x4000;

const DESCRIPTORS: u16 = 256;
/// A descriptor is its length and status, and the two halves of its address.
const DESCRIPTOR_WORDS: usize = 3;
/// Offsets from a direction's base. The descriptors come first.
const DESCRIPTORS_END: u64 = 0xc00;
const DEVICE_INDEX: u64 = 0x1008;
const DRIVER_INDEX: u64 = 0x100c;
const SIZE: u64 = 0x1010;
const CONTROL: u64 = 0x1044;
const STATUS: u64 = 0x1048;
const ENABLED: u32 = 1;
const STOPPED: u32 = 1;

struct Ring {
    base: u64,
    descriptors: Vec<u32>,
    /// The length of a receive buffer.
    buffer_bytes: u16,
    is_enabled: bool,
    driver_index: u16,
    /// The buffers that the device has, and the number of the first.
    owned: VecDeque<Buffer>,
    first: u16,
}

impl Ring {
    fn new(base: u64) -> Self {
        Self {
            base,
            descriptors: vec![0; usize::from(DESCRIPTORS) * DESCRIPTOR_WORDS],
            buffer_bytes: 0,
            is_enabled: false,
            driver_index: 0,
            owned: VecDeque::new(),
            first: 0,
        }
    }

    fn buffer(&self, number: u16) -> Buffer {
        let words = &self.descriptors[usize::from(number % DESCRIPTORS) * DESCRIPTOR_WORDS..];
        let start = u64::from(words[2]) << 32 | u64::from(words[1]);
        let device_writes = self.base == RECEIVE;
        let bytes = match device_writes {
            true => self.buffer_bytes.into(),
            false => u64::from(words[0] >> 16 & 0xfff),
        };
        Buffer {
            range: start..start + bytes,
            device_writes,
        }
    }

    /// The transmitter has the buffers up to the driver's index, and the receiver a whole ring from there.
    fn give(&mut self) -> Vec<Handover> {
        let ahead = if self.base == RECEIVE { DESCRIPTORS } else { 0 };
        let count = self
            .driver_index
            .wrapping_add(ahead)
            .wrapping_sub(self.first);
        let mut given = Vec::new();
        while self.is_enabled && self.owned.len() < count.min(DESCRIPTORS).into() {
            let buffer = self.buffer(self.first.wrapping_add(self.owned.len() as u16));
            self.owned.push_back(buffer.clone());
            given.push(Handover::ToDevice(buffer));
        }
        given
    }

    fn take(&mut self, count: usize) -> Vec<Handover> {
        let taken = self.owned.drain(..count.min(self.owned.len()));
        taken.map(Handover::ToDriver).collect()
    }

    fn read(&mut self, offset: u64, value: u32) -> Vec<Handover> {
        match offset {
            DEVICE_INDEX => {
                let done = (value as u16).wrapping_sub(self.first);
                self.first = value as u16;
                self.take(done.into())
            }
            STATUS if !self.is_enabled && value & STOPPED != 0 => self.take(usize::MAX),
            _ => Vec::new(),
        }
    }

    fn write(&mut self, offset: u64, value: u32) -> Vec<Handover> {
        match offset {
            ..DESCRIPTORS_END => self.descriptors[offset as usize / 4] = value,
            SIZE => self.buffer_bytes = value as u16,
            DRIVER_INDEX => self.driver_index = value as u16,
            CONTROL => self.is_enabled = value & ENABLED != 0,
            _ => {}
        }
        match offset {
            DRIVER_INDEX | CONTROL => self.give(),
            _ => Vec::new(),
        }
    }
}

pub struct Genet([Ring; 2]);

impl Genet {
    pub fn new() -> Self {
        Self([TRANSMIT, RECEIVE].map(Ring::new))
    }
}

impl Decoder for Genet {
    fn decode(&mut self, access: RegisterAccess, _: &dyn Machine) -> Vec<Handover> {
        let (RegisterAccess::Read(offset, value) | RegisterAccess::Write(offset, value)) = access;
        let Some(ring) = self.0.iter_mut().find(|ring| ring.base <= offset) else {
            return Vec::new();
        };
        match access {
            RegisterAccess::Read(..) => ring.read(offset - ring.base, value),
            RegisterAccess::Write(..) => ring.write(offset - ring.base, value),
        }
    }
}
