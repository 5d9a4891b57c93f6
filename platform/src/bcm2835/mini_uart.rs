//! The mini UART, which a Raspberry Pi has on its pins.
//!
//! Sources: "BCM2835 ARM Peripherals", section 2.2, and what is known to be wrong there (the interrupt's bits, eight
//! data bits); Linux' driver `8250_bcm2835aux`.

use tock_registers::{LocalRegisterCopy, register_bitfields};

use crate::device::Host;

/// Where its registers are.
mod offset {
    /// The next byte, either way.
    pub const DATA: usize = 0x00;
    /// Which interrupts there are.
    pub const INTERRUPTS: usize = 0x04;
    /// How a byte looks on the line.
    pub const FORMAT: usize = 0x0c;
    /// How the line is.
    pub const STATE: usize = 0x14;
    /// What works.
    pub const CONTROL: usize = 0x20;
    /// The speed.
    pub const DIVISOR: usize = 0x28;
}

register_bitfields! { u32,
    INTERRUPTS [
        RECEIVED OFFSET(0) NUMBITS(1) [],
        ROOM OFFSET(1) NUMBITS(1) [],
        /// None comes for what was received without these.
        ALWAYS OFFSET(2) NUMBITS(2) [Set = 3]
    ],
    FORMAT [
        DATA_BITS OFFSET(0) NUMBITS(2) [Eight = 3]
    ],
    STATE [
        RECEIVED OFFSET(0) NUMBITS(1) [],
        ROOM OFFSET(5) NUMBITS(1) [],
        /// All that was sent has left.
        IDLE OFFSET(6) NUMBITS(1) []
    ],
    CONTROL [
        RECEIVES OFFSET(0) NUMBITS(1) [],
        SENDS OFFSET(1) NUMBITS(1) []
    ]
}

/// Ticks of its clock for a bit, at the divisor's least.
const TICKS: u32 = 8;

/// The line.
pub struct MiniUart<H> {
    host: H,
}

impl<H: Host> MiniUart<H> {
    /// A line that somebody has set up.
    pub const fn over(host: H) -> Self {
        Self { host }
    }

    /// The line with these registers, 8N1. Its speed stays as the loader left it unless `clock` (Hz) is known, which
    /// this chip's loaders change.
    pub fn new(host: H, clock: Option<u32>, baud: u32) -> Self {
        let line = Self { host };
        line.set_transmit_interrupt(false);
        let divisor = clock.and_then(|clock| (clock / TICKS).checked_div(baud));
        if let Some(divisor @ 1..=0x1_0000) = divisor {
            line.host.write(offset::DIVISOR, divisor - 1);
        }
        line.host
            .write(offset::FORMAT, FORMAT::DATA_BITS::Eight.value);
        let works = CONTROL::RECEIVES::SET + CONTROL::SENDS::SET;
        line.host.write(offset::CONTROL, works.value);
        line
    }

    fn state(&self) -> LocalRegisterCopy<u32, STATE::Register> {
        LocalRegisterCopy::new(self.host.read(offset::STATE))
    }

    /// A byte that came in.
    pub fn receive(&self) -> Option<u8> {
        let waits = self.state().is_set(STATE::RECEIVED);
        waits.then(|| self.host.read(offset::DATA) as u8)
    }

    /// Sends a byte if the line takes one now. It takes no lock, so that a core that has failed can speak.
    pub fn try_send(&self, byte: u8) -> bool {
        let room = self.state().is_set(STATE::ROOM);
        if room {
            self.host.write(offset::DATA, byte.into());
        }
        room
    }

    /// Whether bytes that were sent are still on their way.
    pub fn is_busy(&self) -> bool {
        !self.state().is_set(STATE::IDLE)
    }

    /// Whether the line's interrupt is to come also when it takes bytes again. It lasts for as long as there is a
    /// reason.
    pub fn set_transmit_interrupt(&self, notify: bool) {
        let causes = INTERRUPTS::RECEIVED::SET + INTERRUPTS::ALWAYS::Set;
        let room = INTERRUPTS::ROOM.val(notify.into());
        self.host.write(offset::INTERRUPTS, (causes + room).value);
    }
}
