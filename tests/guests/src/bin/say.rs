//! `say`: says numbered lines of 64 bytes as fast as its console takes them, half of them as Linux' driver does it:
//! when the transmit interrupt comes it writes half a FIFO without looking at the flags.
//!
//! Parameters: `lines=` (512); `late=` microseconds that it lets an interrupt wait (0); `after=` seconds in which it
//! waits before it says anything (0); `mute=1`: it spins for ever, and says nothing. Output: the lines
//! `SAY number text`, and `PASS say`.
#![no_std]
#![no_main]

use core::fmt::{self, Write};

use guest::{Machine, console, exception, gic, mmio, report, timer};

/// The console's interrupt.
const INTID: u32 = 33;
/// The virtual timer's.
const TIMER: u32 = 27;
/// Half of the transmit FIFO.
const HALF: usize = 16;
const TEXT: &str = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMN";

guest::entry!(main);

fn main(machine: &'static Machine) {
    let lines = machine.number("lines", 512);
    let late = machine.number("late", 0);
    while machine.number("mute", 0) != 0 {
        core::hint::spin_loop();
    }
    wait(machine.number("after", 0));
    for line in 1..=lines / 2 {
        say(&mut Looking, line);
    }
    gic::set_priority(INTID, 0x80);
    gic::enable(INTID);
    let mut trusting = Trusting { room: 0, late };
    mmio::write32(console::UART + console::IMSC, console::TX_INTERRUPT);
    for line in lines / 2 + 1..=lines {
        say(&mut trusting, line);
    }
    mmio::write32(console::UART + console::IMSC, 0);
    report::conclude("say");
}

/// Waits without a word.
fn wait(seconds: u64) {
    let due = timer::now() + seconds * timer::frequency();
    gic::set_priority(TIMER, 0x80);
    gic::enable(TIMER);
    timer::arm_virtual(due);
    exception::park_until(|| timer::now() >= due);
    timer::disarm_virtual();
    gic::disable(TIMER);
}

fn say(to: &mut impl Write, line: u64) {
    // Neither refuses.
    let _ = write!(to, "SAY {line:07} {TEXT}\r\n");
}

/// Looks at the flags before each byte.
struct Looking;

impl Write for Looking {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.bytes().for_each(console::put);
        Ok(())
    }
}

/// Looks at nothing but the interrupt, which stays masked at the processor: it ends the wait all the same.
struct Trusting {
    /// Bytes that may be written until it is waited for again.
    room: usize,
    late: u64,
}

impl Write for Trusting {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            if self.room == 0 {
                while mmio::read32(console::UART + console::RIS) & console::TX_INTERRUPT == 0 {
                    exception::park();
                }
                timer::delay(self.late);
                self.room = HALF;
            }
            mmio::write8(console::UART + console::DR, byte);
            self.room -= 1;
        }
        Ok(())
    }
}
