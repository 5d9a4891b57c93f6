//! The board's serial line, shared by its own messages and its guests' consoles.
//!
//! - `backlog`: a guest's recent output, including what is withheld until a checkpoint is acknowledged.
//! - `mux`: decides which output is shown and which guest gets the input; `command` lists what the keys ask for.
//! - `throttle`: slows an emulated UART down, for tests.
//! - `remote`: the board's messages and alerts, kept for tools on the network.
//!
//! [`Console`] connects the multiplexer to the UART. Any core sends while the transmit FIFO has space. Once it is full,
//! only the interrupt handler sends, because it also resumes the guests that wait for the line. If another core drained
//! the queue instead, those guests would never be woken.
//!
//! Output is addressed by *position*: the number of bytes that the guest wrote before it, on whatever board.

mod backlog;
mod command;
mod mux;
mod remote;
#[cfg(test)]
mod tests;
mod throttle;

use core::fmt::{self, Write as _};
use core::sync::atomic::{AtomicU16, Ordering};

use el2_hyp::gate::Cleared;
use el2_hyp::lock::Mutex;

use crate::time::{self, Ticks};
use backlog::Backlog;
pub use command::Command;
pub use mux::Mode;
use mux::{MAX_GUESTS, Mux};
pub use remote::RemoteLog;
use throttle::{Alarm, Throttle};

/// How long [`Console::flush`] waits for a UART that makes no progress.
const FLUSH_TIMEOUT_US: u64 = 1_000_000;

/// A UART driver. No method blocks.
pub trait Uart {
    /// Queues a byte. Returns false if the transmit FIFO is full.
    fn try_send(&mut self, byte: u8) -> bool;
    /// Takes a received byte.
    fn receive(&mut self) -> Option<u8>;
    /// Returns true while queued bytes are still being transmitted.
    fn is_busy(&self) -> bool;
    /// Enables or disables the interrupt for space in the transmit FIFO.
    fn set_transmit_interrupt(&mut self, is_enabled: bool);
    /// Acknowledges the UART's interrupt.
    fn clear_interrupt(&mut self);
}

/// The serial line. Guests are named by their slots.
pub struct Console<U> {
    line: Mutex<Line<U>>,
    /// Each guest's [`waiting`](Self::waiting) bytes, which its UART reads without the lock.
    waiting: [AtomicU16; MAX_GUESTS],
    alarm: Alarm,
}

struct Line<U> {
    uart: Option<U>,
    throttle: Option<Throttle>,
    mux: Mux,
    /// The FIFO was full, so sending is left to the interrupt handler.
    awaits_interrupt: bool,
}

impl<U: Uart> Line<U> {
    #[inline]
    fn try_send(&mut self, byte: u8) -> bool {
        if let Some(throttle) = &mut self.throttle
            && !throttle.admit_byte(time::now())
        {
            return false;
        }
        self.uart.as_mut().is_some_and(|uart| uart.try_send(byte))
    }
}

impl<U: Uart> Default for Console<U> {
    fn default() -> Self {
        Self::new()
    }
}

impl<U: Uart> Console<U> {
    /// Creates a console without a UART. Output is queued until [`attach`](Self::attach).
    pub const fn new() -> Self {
        Self {
            line: Mutex::new(Line {
                uart: None,
                throttle: None,
                mux: Mux::new(),
                awaits_interrupt: false,
            }),
            waiting: [const { AtomicU16::new(0) }; MAX_GUESTS],
            alarm: Alarm::new(),
        }
    }

    /// Starts using `uart`, throttled if the board's command line asks for that.
    pub fn attach(&self, uart: U, bootargs: &str) {
        let mut line = self.line.lock();
        line.uart = Some(uart);
        line.throttle = Throttle::from_bootargs(bootargs);
        self.drain(&mut line);
    }

    /// When [`interrupt`](Self::interrupt) must be called although the UART has not interrupted.
    #[inline]
    pub fn next_due(&self) -> Ticks {
        self.alarm.due()
    }

    fn drain(&self, line: &mut Line<U>) {
        if !line.awaits_interrupt {
            self.fill_fifo(line);
        }
    }

    /// Sends what fits, and enables the transmit interrupt if more is left.
    fn fill_fifo(&self, line: &mut Line<U>) {
        while let Some(byte) = line.mux.peek() {
            if !line.try_send(byte) {
                break;
            }
            line.mux.advance();
        }
        let has_more = line.uart.is_some() && line.mux.peek().is_some();
        if let Some(throttle) = &line.throttle {
            self.alarm.set(if has_more {
                throttle.half_empty_at()
            } else {
                Ticks::NEVER
            });
        }
        if has_more != line.awaits_interrupt
            && let Some(uart) = &mut line.uart
        {
            uart.set_transmit_interrupt(has_more);
            line.awaits_interrupt = has_more;
        }
    }

    fn publish_waiting(&self, line: &Line<U>, guest: usize) {
        let waiting = line.mux.waiting(guest).min(u16::MAX.into());
        self.waiting[guest].store(waiting as u16, Ordering::Relaxed);
    }

    fn publish_all_waiting(&self, line: &Line<U>) {
        (0..MAX_GUESTS).for_each(|guest| self.publish_waiting(line, guest));
    }

    /// Sets how the guests share the line.
    pub fn set_mode(&self, mode: Mode) {
        self.line.lock().mux.set_mode(mode);
    }

    /// Sets the escape key, as the byte that a terminal sends for it.
    pub fn set_escape(&self, key: u8) {
        self.line.lock().mux.set_escape(key);
    }

    /// Gives a guest a console with an empty backlog.
    pub fn add_guest(&self, guest: usize, name: &str) {
        self.line.lock().mux.add_guest(guest, name);
    }

    /// Removes a guest's console. If it is being shown, its remaining output is still sent.
    pub fn remove_guest(&self, guest: usize) {
        let mut line = self.line.lock();
        line.mux.remove_guest(guest);
        self.drain(&mut line);
        self.publish_waiting(&line, guest);
    }

    /// Moves a console to another slot, with its backlog and the focus.
    pub fn move_guest(&self, from: usize, to: usize) {
        let mut line = self.line.lock();
        line.mux.move_guest(from, to);
        self.publish_all_waiting(&line);
    }

    /// Writes a byte of a guest's output.
    #[inline]
    pub fn put(&self, guest: usize, byte: u8, _: &Cleared) {
        let mut line = self.line.lock();
        if line.mux.can_send_directly(guest) && line.try_send(byte) {
            line.mux.note_sent(guest, byte);
        } else {
            line.mux.put(guest, byte);
            self.drain(&mut line);
            self.publish_waiting(&line, guest);
        }
    }

    /// Stores a byte of a protected guest's output. Nobody sees it before it is [released](Self::release).
    pub fn withhold(&self, guest: usize, byte: u8) {
        let mut line = self.line.lock();
        line.mux.withhold(guest, byte);
        self.publish_waiting(&line, guest);
    }

    /// Releases the withheld output before position `end`.
    pub fn release(&self, guest: usize, end: u64, _: &Cleared) {
        self.release_before(guest, end);
    }

    /// Releases all output of a guest that has stopped by itself, since no checkpoint will ever cover it.
    pub fn release_all(&self, guest: usize) {
        self.release_before(guest, u64::MAX);
    }

    fn release_before(&self, guest: usize, end: u64) {
        let mut line = self.line.lock();
        line.mux.release(guest, end);
        self.drain(&mut line);
        self.publish_waiting(&line, guest);
    }

    /// Copies released output into `to`, from position `from` or from the oldest byte that is still kept.
    ///
    /// Returns the position of the first byte and the number of bytes, or `None` if the slot has no console.
    pub fn read(&self, guest: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        let line = self.line.lock();
        let backlog = line.mux.backlog(guest)?;
        Some(backlog.read(from..backlog.released(), to))
    }

    /// Like [`read`](Self::read), but includes withheld output, as a checkpoint must.
    pub fn read_with_withheld(
        &self,
        guest: usize,
        from: u64,
        to: &mut [u8],
    ) -> Option<(u64, usize)> {
        let line = self.line.lock();
        let backlog = line.mux.backlog(guest)?;
        Some(backlog.read(from..backlog.end(), to))
    }

    /// The position after a guest's last released byte.
    pub fn output_position(&self, guest: usize) -> u64 {
        self.line
            .lock()
            .mux
            .backlog(guest)
            .map_or(0, Backlog::released)
    }

    /// Restores the backlog of a guest that has arrived. `output` starts at position `from`, and is not shown again.
    pub fn restore(&self, guest: usize, from: u64, output: &[u8]) {
        self.line.lock().mux.restore(guest, from, output);
    }

    /// The bytes that count against a guest's emulated transmit FIFO, because it is too far ahead of the line.
    #[inline]
    pub fn waiting(&self, guest: usize) -> usize {
        self.waiting[guest].load(Ordering::Relaxed).into()
    }

    /// Handles the UART's interrupt: sends queued output, and passes the input to `execute` with the lock released.
    ///
    /// Afterwards the caller must resume every guest's consoles, which may have been waiting for the line.
    pub fn interrupt(&self, mut execute: impl FnMut(Command)) {
        {
            let mut line = self.line.lock();
            if let Some(uart) = &mut line.uart {
                uart.clear_interrupt();
            }
            self.fill_fifo(&mut line);
        }
        loop {
            let mut line = self.line.lock();
            let Some(byte) = line.uart.as_mut().and_then(U::receive) else {
                return self.publish_all_waiting(&line);
            };
            let command = line.mux.input(byte);
            self.drain(&mut line);
            drop(line);
            if let Some(command) = command {
                execute(command);
            }
        }
    }

    /// Prints one of the board's own messages on a line of its own.
    pub fn print_line(&self, message: fmt::Arguments<'_>) {
        let mut line = self.line.lock();
        // This cannot fail: a full queue drops its oldest bytes.
        let _ = writeln!(line.mux.board_writer(), "hearth: {message}");
        self.drain(&mut line);
    }

    /// Waits until all output has left, or the UART has stalled for a second. Call it before the board stops.
    pub fn flush(&self) {
        let mut deadline = time::after_us(FLUSH_TIMEOUT_US);
        loop {
            let mut line = self.line.lock();
            match line.mux.peek() {
                Some(byte) if line.try_send(byte) => {
                    line.mux.advance();
                    deadline = time::after_us(FLUSH_TIMEOUT_US);
                }
                None if !line.uart.as_ref().is_some_and(U::is_busy) => return,
                _ if time::now() > deadline => return,
                _ => {}
            }
        }
    }
}
