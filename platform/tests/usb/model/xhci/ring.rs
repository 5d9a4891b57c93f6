//! The controller's view of memory: DMA, TRBs, and the rings that it consumes and produces (xHCI 4.9).

use std::ops::Range;

use super::super::memory::Memory;
use super::super::{bit, bits, join};

pub const LINK: u32 = 6;
/// The VL805 reads this far beyond a TRB, and may later use what it read for another ring.
const PREFETCH_BYTES: u64 = 64;

/// Completion codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    Success = 1,
    Babble = 3,
    TransactionError = 4,
    Stall = 6,
    NoSlots = 9,
    ShortPacket = 13,
    ParameterError = 17,
    ContextStateError = 19,
    RingStopped = 24,
    Aborted = 25,
    Stopped = 26,
    StoppedLengthInvalid = 27,
}

/// Memory by bus address.
pub struct Dma {
    pub memory: Memory,
    /// The inbound window, while bus mastering is on.
    pub window: Option<Range<u64>>,
    /// The cores' addresses that the silicon can reach. The first stands for physical address 0.
    pub reach: Range<u64>,
}

impl Dma {
    fn translate(&self, at: u64, bytes: usize) -> u64 {
        let window = self.window.as_ref().expect("bus mastering is off");
        assert!(
            window.start <= at && at + bytes as u64 <= window.end,
            "DMA outside the window"
        );
        let address = at - window.start + self.reach.start;
        assert!(
            address + bytes as u64 <= self.reach.end,
            "DMA beyond the chip's limit"
        );
        address
    }

    pub fn read(&self, at: u64, bytes: usize) -> &[u8] {
        self.memory.read(self.translate(at, bytes), bytes)
    }

    pub fn write(&mut self, at: u64, bytes: &[u8]) {
        self.memory.write(self.translate(at, bytes.len()), bytes);
    }

    pub fn words<const N: usize>(&self, at: u64) -> [u32; N] {
        words(self.read(at, 4 * N))
    }

    pub fn write_words<const N: usize>(&mut self, at: u64, words: [u32; N]) {
        self.write(at, words.map(u32::to_le_bytes).as_flattened());
    }

    /// Reads the address of a structure of `bytes` bytes, which must be aligned and within a page.
    pub fn pointer(&self, at: u64, bytes: u64) -> u64 {
        let [low, high] = self.words(at);
        assert!(
            low.is_multiple_of(64) && u64::from(low) % 4096 + bytes <= 4096,
            "a misplaced structure"
        );
        join(low, high)
    }

    pub fn trb(&self, at: u64) -> Trb {
        let bytes = 16 + PREFETCH_BYTES as usize;
        let [low, high, status, control] =
            words(self.memory.peek(self.translate(at, bytes), bytes));
        Trb {
            at,
            parameter: join(low, high),
            status,
            control,
        }
    }
}

fn words<const N: usize>(bytes: &[u8]) -> [u32; N] {
    let (words, _) = bytes.as_chunks();
    std::array::from_fn(|index| u32::from_le_bytes(words[index]))
}

#[derive(Clone, Copy, Debug)]
pub struct Trb {
    pub at: u64,
    pub parameter: u64,
    pub status: u32,
    pub control: u32,
}

impl Trb {
    pub fn kind(&self) -> u32 {
        bits(self.control, 10, 6)
    }

    pub fn length(&self) -> usize {
        bits(self.status, 0, 17) as usize
    }

    pub fn is_chained(&self) -> bool {
        bit(self.control, 4)
    }
}

/// A consumer's position in a command or transfer ring.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dequeue {
    pub at: u64,
    pub cycle: bool,
}

impl Dequeue {
    pub fn new(pointer: u64) -> Self {
        Self {
            at: pointer & !0xf,
            cycle: pointer & 1 != 0,
        }
    }

    /// Takes the next TRB, if the driver has handed it over. `starts` are the first addresses of all rings.
    pub fn take(&mut self, dma: &Dma, starts: &[u64]) -> Option<Trb> {
        let trb = dma.trb(self.at);
        if bit(trb.control, 0) != self.cycle {
            return None;
        }
        self.at += 16;
        if trb.kind() == LINK {
            let prefetched = self.at..self.at + PREFETCH_BYTES;
            assert!(
                !starts.iter().any(|start| prefetched.contains(start)),
                "another ring was prefetched"
            );
            assert!(trb.parameter.is_multiple_of(16), "a misaligned link");
            (self.at, self.cycle) = (trb.parameter, self.cycle ^ bit(trb.control, 1));
        } else {
            assert!(
                !self.at.is_multiple_of(0x1_0000),
                "a ring crosses a 64 KiB boundary"
            );
        }
        Some(trb)
    }
}

/// The primary interrupter, with an event ring of one segment (xHCI 4.17).
#[derive(Default)]
pub struct Interrupter {
    segment: Range<u64>,
    enqueue: u64,
    cycle: bool,
    pub dequeue: u64,
    pub is_enabled: bool,
    pub is_pending: bool,
    pub is_handler_busy: bool,
    /// The ring holds an event that asked for an interrupt.
    wants_interrupt: bool,
}

impl Interrupter {
    pub fn set_table(&mut self, dma: &Dma, table: u64) {
        let [low, high, trbs] = dma.words(table);
        assert!(
            table.is_multiple_of(64) && low.is_multiple_of(64),
            "a misaligned event ring"
        );
        assert!(
            trbs >= 16 && low % 0x1_0000 + 16 * trbs <= 0x1_0000,
            "the event ring's size"
        );
        (self.enqueue, self.cycle) = (join(low, high), true);
        self.segment = self.enqueue..self.enqueue + u64::from(16 * trbs);
    }

    pub fn set_dequeue(&mut self, value: u64) {
        self.dequeue = value & !0xf;
        self.is_handler_busy &= value & 8 == 0;
        self.wants_interrupt &= self.dequeue != self.enqueue;
    }

    pub fn post(
        &mut self,
        dma: &mut Dma,
        parameter: u64,
        status: u32,
        control: u32,
        interrupts: bool,
    ) {
        assert!(
            self.segment.contains(&self.dequeue),
            "ERDP is outside the event ring"
        );
        let control = control | u32::from(self.cycle);
        dma.write_words(
            self.enqueue,
            [parameter as u32, (parameter >> 32) as u32, status, control],
        );
        self.enqueue += 16;
        if self.enqueue == self.segment.end {
            (self.enqueue, self.cycle) = (self.segment.start, !self.cycle);
        }
        assert_ne!(self.enqueue, self.dequeue, "the event ring is full");
        self.wants_interrupt |= interrupts;
    }

    /// Raises an interrupt if one is due, and returns true if it did.
    pub fn raise(&mut self) -> bool {
        let is_due = self.wants_interrupt && self.is_enabled && !self.is_handler_busy;
        self.is_pending |= is_due;
        self.is_handler_busy |= is_due;
        is_due
    }
}
