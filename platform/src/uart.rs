//! The board's console line: a PL011, or a Raspberry Pi's mini UART.

use core::ptr::NonNull;

use arm_pl011_uart::{DataBits, Interrupts, LineConfig, PL011Registers, Parity, StopBits, Uart};
use safe_mmio::UniqueMmioPointer;

use crate::bcm2835::mini_uart::MiniUart;
use crate::device::BoardHost;
use crate::mmio::Mmio;
use crate::tree::{self, UartKind};

/// The registers of a PL011 that are used past its driver.
mod pl011 {
    pub const DATA: usize = 0x000;
    pub const FLAGS: usize = 0x018;
    /// Of the driver shows no more than on and off at a given speed.
    pub const CONTROL: usize = 0x030;
    /// UARTFR.TXFF: there is no room.
    pub const FULL: u32 = 1 << 5;
}

/// The line's speed where the device tree names none, in bits per second.
const BAUD: u32 = 115_200;

/// What a PL011 always interrupts for.
const RECEIVED: Interrupts = Interrupts::RXI.union(Interrupts::RTI);

/// The line. Where the tree tells its clock it is set up, 8N1; elsewhere the speed stays as the loader left it.
pub enum Console {
    /// Over a PL011.
    Pl011(Uart<'static>),
    /// Over a mini UART.
    Mini(MiniUart<BoardHost>),
}

impl Console {
    /// The line.
    ///
    /// # Safety
    /// The registers of `description` are mapped as device memory, and nobody else drives them.
    pub unsafe fn new(description: &tree::Uart, baud: Option<u32>) -> Option<Self> {
        // SAFETY: the caller's promise.
        let block = unsafe { Mmio::new(description.region) };
        let baud = baud.unwrap_or(BAUD);
        if description.kind == UartKind::Mini {
            let uart = MiniUart::new(below(block), description.clock, baud);
            return Some(Self::Mini(uart));
        }
        let registers = NonNull::new(description.region.base() as *mut PL011Registers)?;
        // A loader that said nothing may have left it off: UARTCR.UARTEN, TXE, RXE.
        let control = block.read(pl011::CONTROL) | 1 << 0 | 1 << 8 | 1 << 9;
        block.write(pl011::CONTROL, control);
        // SAFETY: the caller's promise.
        let mut uart = Uart::new(unsafe { UniqueMmioPointer::new(registers) });
        if let Some(clock) = description.clock {
            let line = LineConfig {
                data_bits: DataBits::Bits8,
                parity: Parity::None,
                stop_bits: StopBits::One,
            };
            // A speed that the clock cannot make leaves the line as it is.
            let _ = uart.enable(line, baud, clock);
        }
        uart.set_interrupt_masks(RECEIVED);
        Some(Self::Pl011(uart))
    }

    /// A byte that came in. Bytes that came in damaged are dropped.
    pub fn receive(&mut self) -> Option<u8> {
        let uart = match self {
            Self::Pl011(uart) => uart,
            Self::Mini(uart) => return uart.receive(),
        };
        loop {
            match uart.read_word() {
                Ok(byte) => return byte,
                Err(_) => continue,
            }
        }
    }

    /// Sends a byte if the line takes one now.
    #[inline]
    pub fn try_send(&mut self, byte: u8) -> bool {
        match self {
            Self::Pl011(uart) if uart.is_tx_fifo_full() => false,
            Self::Pl011(uart) => {
                uart.write_word(byte);
                true
            }
            Self::Mini(uart) => uart.try_send(byte),
        }
    }

    /// Whether bytes that were sent are still on their way.
    pub fn is_busy(&self) -> bool {
        match self {
            Self::Pl011(uart) => uart.is_busy(),
            Self::Mini(uart) => uart.is_busy(),
        }
    }

    /// Whether the line's interrupt is to come also when it takes bytes again.
    pub fn set_transmit_interrupt(&mut self, notify: bool) {
        match self {
            Self::Pl011(uart) if notify => uart.set_interrupt_masks(RECEIVED | Interrupts::TXI),
            Self::Pl011(uart) => uart.set_interrupt_masks(RECEIVED),
            Self::Mini(uart) => uart.set_transmit_interrupt(notify),
        }
    }

    /// Ends the line's interrupt. That of a mini UART ends with its reason.
    pub fn clear_interrupt(&mut self) {
        if let Self::Pl011(uart) = self {
            uart.clear_interrupts(RECEIVED | Interrupts::TXI);
        }
    }
}

fn below(registers: Mmio) -> BoardHost {
    // It neither reads memory nor waits.
    BoardHost::new(registers, true, || 0)
}

/// The line for a core that has failed, whoever drives it otherwise.
#[derive(Clone, Copy)]
pub struct Emergency {
    registers: Mmio,
    kind: UartKind,
}

impl Emergency {
    /// The way past a [`Console`].
    ///
    /// # Safety
    /// `description` is that of the console, mapped as device memory. Its bytes may mix with these.
    pub const unsafe fn new(description: &tree::Uart) -> Self {
        Self {
            // SAFETY: the caller's promise.
            registers: unsafe { Mmio::new(description.region) },
            kind: description.kind,
        }
    }

    /// Sends a byte, as soon as there is room.
    pub fn send(&self, byte: u8) {
        match self.kind {
            UartKind::Pl011 => {
                while self.registers.read(pl011::FLAGS) & pl011::FULL != 0 {}
                self.registers.write(pl011::DATA, byte.into());
            }
            UartKind::Mini => while !MiniUart::over(below(self.registers)).try_send(byte) {},
        }
    }
}
