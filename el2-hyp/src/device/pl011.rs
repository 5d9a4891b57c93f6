//! The guest's console: an Arm PL011 (DDI 0183, revision r1p5), as far as its drivers use one.
//!
//! The FIFOs are always on. What is sent leaves at once to a [`Sink`], which may be slow: the last bytes that it has
//! taken and that wait there stand for those in the transmit FIFO. So the device holds no output of its own that would
//! have to move with a guest. Modem lines, DMA and the line's speed are registers without effect.
//!
//! **The transmit interrupt** comes when the FIFO has drained to its trigger level, and goes when it is filled above
//! that or the interrupt is cleared. Linux' driver relies on it: each time it writes half a FIFO without looking at the
//! flags.

mod record;

use heapless::Deque;

/// Bytes that wait for the guest to read them: more than the 32 of the device, so that pasted text arrives whole.
pub const RECEIVE_FIFO: usize = 1024;
/// Bytes from which the receive interrupt comes, not only the timeout.
const RECEIVE_LEVEL: usize = 16;

/// Bytes of the transmit FIFO, as that revision of the device has them.
pub const TRANSMIT_FIFO: usize = 32;

/// Where the guest's output goes.
pub trait Sink {
    /// Takes a byte. Called also when it [is full](Self::is_full), by a guest that does not look: it may be dropped
    /// then.
    fn put(&mut self, byte: u8);
    /// How many bytes wait beyond what the guest may be ahead of the line: those that fill its transmit FIFO.
    fn waiting(&self) -> usize;
    /// Whether the guest should wait.
    fn is_full(&self) -> bool {
        self.waiting() >= TRANSMIT_FIFO
    }
}

mod offset {
    pub const DR: u64 = 0x000;
    pub const RSR: u64 = 0x004;
    pub const FR: u64 = 0x018;
    pub const ILPR: u64 = 0x020;
    pub const IBRD: u64 = 0x024;
    pub const FBRD: u64 = 0x028;
    pub const LCR_H: u64 = 0x02c;
    pub const CR: u64 = 0x030;
    pub const IFLS: u64 = 0x034;
    pub const IMSC: u64 = 0x038;
    pub const RIS: u64 = 0x03c;
    pub const MIS: u64 = 0x040;
    pub const ICR: u64 = 0x044;
    pub const DMACR: u64 = 0x048;
    pub const ID: u64 = 0xfe0;
}

/// UARTFR: busy sending, receive FIFO empty, transmit FIFO full, receive FIFO full, transmit FIFO empty.
const FR_BUSY: u32 = 1 << 3;
const FR_RXFE: u32 = 1 << 4;
const FR_TXFF: u32 = 1 << 5;
const FR_RXFF: u32 = 1 << 6;
const FR_TXFE: u32 = 1 << 7;

/// UARTRIS: receive, transmit, receive timeout.
const INT_RX: u32 = 1 << 4;
const INT_TX: u32 = 1 << 5;
const INT_RT: u32 = 1 << 6;
const INT_ALL: u32 = 0x7ff;

/// UARTPeriphID0 to 3, UARTPCellID0 to 3: PL011 r1p5.
const IDENTIFICATION: [u8; 8] = [0x11, 0x10, 0x34, 0x00, 0x0d, 0xf0, 0x05, 0xb1];

/// UARTCR after reset: transmit and receive enabled.
const CR_RESET: u32 = 0x300;
/// UARTIFLS after reset: both FIFOs at half.
const IFLS_RESET: u32 = 0x12;
/// Bytes in the transmit FIFO at which its interrupt comes, by UARTIFLS.TXIFLSEL; what is reserved counts as the last.
const TRANSMIT_LEVELS: [usize; 8] = [4, 8, 16, 24, 28, 28, 28, 28];

/// The device.
pub struct Pl011 {
    received: Deque<u8, RECEIVE_FIFO>,
    raw: u32,
    mask: u32,
    control: u32,
    line_control: u32,
    levels: u32,
    baud_integer: u32,
    baud_fraction: u32,
    low_power: u32,
    dma: u32,
    /// The transmit FIFO is filled above its trigger level: the interrupt comes when it has drained.
    is_filled: bool,
    /// The line as it was last told.
    told: bool,
}

impl Default for Pl011 {
    fn default() -> Self {
        Self::new()
    }
}

impl Pl011 {
    /// The device after reset.
    pub const fn new() -> Self {
        Self {
            received: Deque::new(),
            raw: 0,
            mask: 0,
            control: CR_RESET,
            line_control: 0,
            levels: IFLS_RESET,
            baud_integer: 0,
            baud_fraction: 0,
            low_power: 0,
            dma: 0,
            is_filled: false,
            told: false,
        }
    }

    /// The state of the interrupt line.
    pub fn line(&self) -> bool {
        self.raw & self.mask != 0
    }

    /// The new state of the line, if it has changed since this was last asked.
    #[inline]
    pub fn take_line_change(&mut self) -> Option<bool> {
        let line = self.line();
        (line != self.told).then(|| {
            self.told = line;
            line
        })
    }

    /// A byte from the other end; handed back when the FIFO is full.
    pub fn receive(&mut self, byte: u8) -> Result<(), u8> {
        self.received.push_back(byte)?;
        // The timeout interrupt stands for the time that would pass before the driver heard of a single byte.
        self.raw |= INT_RT;
        if self.received.len() >= RECEIVE_LEVEL {
            self.raw |= INT_RX;
        }
        Ok(())
    }

    /// Takes note of how far the sink has got.
    #[inline]
    pub fn follow(&mut self, sink: &impl Sink) {
        if sink.waiting() > TRANSMIT_LEVELS[(self.levels & 7) as usize] {
            self.is_filled = true;
            self.raw &= !INT_TX;
        } else if self.is_filled {
            self.is_filled = false;
            self.raw |= INT_TX;
        }
    }

    /// A read of the register at `offset`, of any width up to 32 bits.
    #[inline]
    pub fn read(&mut self, offset: u64, sink: &impl Sink) -> u32 {
        match offset {
            offset::FR => self.flags(sink),
            offset::DR => self.take(),
            offset::RSR => 0,
            offset::ILPR => self.low_power,
            offset::IBRD => self.baud_integer,
            offset::FBRD => self.baud_fraction,
            offset::LCR_H => self.line_control,
            offset::CR => self.control,
            offset::IFLS => self.levels,
            offset::IMSC => self.mask,
            offset::RIS => {
                self.follow(sink);
                self.raw
            }
            offset::MIS => {
                self.follow(sink);
                self.raw & self.mask
            }
            offset::DMACR => self.dma,
            offset::ID..=0xffc if offset.is_multiple_of(4) => {
                u32::from(IDENTIFICATION[((offset - offset::ID) / 4) as usize])
            }
            _ => 0,
        }
    }

    /// A write of the register at `offset`.
    #[inline]
    pub fn write(&mut self, offset: u64, value: u32, sink: &mut impl Sink) {
        match offset {
            offset::DR => {
                sink.put(value as u8);
                // The FIFO has drained as soon as the byte is gone.
                self.raw |= INT_TX;
                self.follow(sink);
            }
            offset::ILPR => self.low_power = value & 0xff,
            offset::IBRD => self.baud_integer = value & 0xffff,
            offset::FBRD => self.baud_fraction = value & 0x3f,
            offset::LCR_H => self.line_control = value & 0xff,
            offset::CR => self.control = value & 0xffff,
            offset::IFLS => self.levels = value & 0x3f,
            offset::IMSC => self.mask = value & INT_ALL,
            offset::ICR => self.raw &= !value,
            offset::DMACR => self.dma = value & 7,
            _ => {}
        }
    }

    fn flags(&self, sink: &impl Sink) -> u32 {
        let receive = if self.received.is_empty() {
            FR_RXFE
        } else if self.received.is_full() {
            FR_RXFF
        } else {
            0
        };
        receive
            | match sink.waiting() {
                0 => FR_TXFE,
                1..TRANSMIT_FIFO => FR_BUSY,
                _ => FR_BUSY | FR_TXFF,
            }
    }

    fn take(&mut self) -> u32 {
        let byte = self.received.pop_front().unwrap_or(0);
        if self.received.len() < RECEIVE_LEVEL {
            self.raw &= !INT_RX;
        }
        if self.received.is_empty() {
            self.raw &= !INT_RT;
        } else {
            // The timeout begins anew. A driver that cleared its interrupt, and read no more than a real FIFO holds,
            // hears of the rest.
            self.raw |= INT_RT;
        }
        u32::from(byte)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::vec::Vec;

    /// What it took, and how much of that waits.
    #[derive(Default)]
    struct Line(Vec<u8>, usize);

    impl Sink for Line {
        fn put(&mut self, byte: u8) {
            self.0.push(byte);
        }
        fn waiting(&self) -> usize {
            self.1
        }
    }

    /// A line that sends nothing by itself, and loses what does not fit the FIFO.
    #[derive(Default)]
    struct Slow {
        waiting: usize,
        taken: u32,
        lost: u32,
    }

    impl Sink for Slow {
        fn put(&mut self, _: u8) {
            if self.is_full() {
                self.lost += 1;
            } else {
                self.waiting += 1;
                self.taken += 1;
            }
        }
        fn waiting(&self) -> usize {
            self.waiting
        }
    }

    #[test]
    fn bytes_go_out() {
        let (mut uart, mut line) = (Pl011::new(), Line::default());
        assert_eq!(uart.read(offset::FR, &line), FR_RXFE | FR_TXFE);
        uart.write(offset::DR, 0x1_41, &mut line);
        assert_eq!(line.0, b"A");
        line.1 = 1;
        assert_eq!(uart.read(offset::FR, &line), FR_RXFE | FR_BUSY);
        line.1 = TRANSMIT_FIFO;
        assert_eq!(uart.read(offset::FR, &line), FR_RXFE | FR_BUSY | FR_TXFF);
    }

    #[test]
    fn the_transmit_interrupt_comes_when_the_fifo_has_drained_to_its_level() {
        let (mut uart, mut line) = (Pl011::new(), Line::default());
        uart.write(offset::IMSC, INT_TX, &mut line);
        line.1 = 17;
        uart.write(offset::DR, 1, &mut line);
        assert!(!uart.line());
        line.1 = 16;
        uart.follow(&line);
        assert!(uart.line());
        uart.write(offset::ICR, INT_TX, &mut line);
        uart.follow(&line);
        assert!(!uart.line(), "it comes once for each time");
        // An eighth: the level moves, and the interrupt with it.
        uart.write(offset::IFLS, 0, &mut line);
        assert_eq!(uart.read(offset::RIS, &line), 0);
        line.1 = 4;
        assert_eq!(uart.read(offset::RIS, &line), INT_TX);
    }

    #[test]
    fn what_waits_for_the_guest_is_told_again_when_it_reads_a_part() {
        let (mut uart, mut line) = (Pl011::new(), Line::default());
        uart.receive(b'x').unwrap();
        uart.receive(b'y').unwrap();
        uart.write(offset::ICR, INT_ALL, &mut line);
        uart.write(offset::IMSC, INT_RT, &mut line);
        assert!(!uart.line());
        uart.read(offset::DR, &line);
        assert!(uart.line());
        uart.read(offset::DR, &line);
        assert!(!uart.line());
    }

    #[test]
    fn bytes_come_in_with_an_interrupt_while_any_waits() {
        let (mut uart, mut line) = (Pl011::new(), Line::default());
        uart.write(offset::IMSC, INT_RX | INT_RT, &mut line);
        assert!(!uart.line());
        uart.receive(b'x').unwrap();
        uart.receive(b'y').unwrap();
        assert!(uart.line());
        assert_eq!(uart.read(offset::DR, &line), u32::from(b'x'));
        assert!(uart.line());
        assert_eq!(uart.read(offset::DR, &line), u32::from(b'y'));
        assert!(!uart.line());
    }

    #[test]
    fn a_full_fifo_hands_the_byte_back() {
        let mut uart = Pl011::new();
        for n in (0..RECEIVE_FIFO).map(|n| n as u8) {
            uart.receive(n).unwrap();
        }
        assert_eq!(uart.receive(99), Err(99));
        assert_eq!(uart.read(offset::FR, &Line::default()) & FR_RXFF, FR_RXFF);
    }

    #[test]
    fn the_transmit_interrupt_follows_its_mask_and_clear() {
        let (mut uart, mut line) = (Pl011::new(), Line::default());
        uart.write(offset::DR, 1, &mut line);
        assert!(!uart.line());
        uart.write(offset::IMSC, INT_TX, &mut line);
        assert!(uart.line());
        assert_eq!(uart.read(offset::MIS, &line), INT_TX);
        uart.write(offset::ICR, INT_TX, &mut line);
        assert!(!uart.line());
    }

    #[test]
    fn it_says_what_it_is() {
        let mut uart = Pl011::new();
        let id: Vec<u32> = (0..8)
            .map(|n| uart.read(offset::ID + 4 * n, &Line::default()))
            .collect();
        assert_eq!(id, [0x11, 0x10, 0x34, 0, 0x0d, 0xf0, 0x05, 0xb1]);
    }

    proptest! {
        /// As Linux does it: it fills the FIFO by looking at its flags, and writes half of one without looking each
        /// time the interrupt asks for it, however late it comes.
        #[test]
        fn a_driver_that_trusts_the_interrupt_loses_nothing(steps in prop::collection::vec((any::<bool>(), 0..40_usize), 1..200)) {
            let (mut uart, mut line, mut sent) = (Pl011::new(), Slow::default(), 0);
            uart.write(offset::IMSC, INT_TX, &mut line);
            for (drains, count) in steps {
                if drains {
                    line.waiting -= count.min(line.waiting);
                    uart.follow(&line);
                } else if uart.line() {
                    for _ in 0..TRANSMIT_FIFO / 2 {
                        uart.write(offset::DR, 0, &mut line);
                        sent += 1;
                    }
                } else {
                    while uart.read(offset::FR, &line) & FR_TXFF == 0 {
                        uart.write(offset::DR, 0, &mut line);
                        sent += 1;
                    }
                }
                prop_assert_eq!((line.taken, line.lost), (sent, 0));
            }
            line.waiting = 0;
            uart.follow(&line);
            prop_assert!(sent == 0 || uart.line(), "it would wait for ever");
        }

        #[test]
        fn no_access_harms(accesses: Vec<(bool, u64, u32)>) {
            let (mut uart, mut line) = (Pl011::new(), Line::default());
            for (write, offset, value) in accesses {
                let offset = offset % 0x1000;
                if write { uart.write(offset, value, &mut line) } else { uart.read(offset, &line); }
            }
        }
    }
}
