//! The board's one line, shared by its own messages and the consoles of its guests.
//!
//! [`mux`] decides what is shown and where input goes; it is plain logic over queues. Here it meets the UART: bytes
//! leave while the line takes them. Once it has no room, all that is said waits for its interrupt, which core 0 sees
//! to: it sends what there is room for, and then has each guest's consoles look how far they have got. Nobody else
//! sends meanwhile, since a guest that waits would not hear of it.
//!
//! [`remote`] keeps the board's own messages for tools on the network.
//!
//! A core that faults cannot wait for a lock: [`emergency`] writes past all of this.

mod backlog;
mod command;
mod mux;
pub mod remote;
mod throttle;

use core::fmt::{self, Write};
use core::sync::atomic::{AtomicU16, Ordering};

use el2_hyp::arch::timer;
use el2_hyp::gate::Cleared;
use el2_hyp::lock::Mutex;
use platform::tree::Tree;
use platform::uart;
use spin::Once;

pub use command::Command;
pub use mux::Mode;

struct Line {
    uart: Option<uart::Console>,
    /// A speed of its own, slower than the UART's.
    pace: Option<throttle::Throttle>,
    mux: mux::Mux,
    waiting_for_room: bool,
}

static LINE: Mutex<Line> = Mutex::new(Line {
    uart: None,
    pace: None,
    mux: mux::Mux::new(),
    waiting_for_room: false,
});

/// How many bytes of each guest fill its transmit FIFO, for guests that look without the lock.
static WAITING: [AtomicU16; mux::MAX_GUESTS] = [const { AtomicU16::new(0) }; mux::MAX_GUESTS];

/// The way for a core that must speak whoever holds the lock.
static EMERGENCY: Once<uart::Emergency> = Once::new();

/// Starts to use the UART that the tree calls the console.
pub fn initialise(tree: &Tree) {
    let Some(console) = tree.console else { return };
    let description = &tree.uarts[console.uart];
    // SAFETY: the final map holds the UART as device memory, and this is its only driver but `emergency`.
    let uart = unsafe { uart::Console::new(description, console.baud) };
    // SAFETY: as above; the board is stopping when it is used.
    EMERGENCY.call_once(|| unsafe { uart::Emergency::new(description) });
    let mut line = LINE.lock();
    line.uart = uart;
    line.pace = throttle::Throttle::asked_for(&tree.bootargs);
    line.drain();
}

/// When core 0 is to look at the line though no interrupt comes, by the counter.
pub fn next_due() -> u64 {
    throttle::DUE.load(Ordering::Relaxed)
}

impl Line {
    /// Sends a byte if the line takes one now.
    #[inline]
    fn try_send(&mut self, byte: u8) -> bool {
        if let Some(pace) = &mut self.pace
            && !pace.takes_one(timer::now())
        {
            return false;
        }
        self.uart.as_mut().is_some_and(|uart| uart.try_send(byte))
    }

    /// Sends what the line takes now, unless that is left to its interrupt.
    fn drain(&mut self) {
        if !self.waiting_for_room {
            self.send();
        }
    }

    /// Sends what the line takes now. If that is not all, its interrupt says when it takes more.
    fn send(&mut self) {
        while let Some(byte) = self.mux.peek() {
            if !self.try_send(byte) {
                break;
            }
            self.mux.advance();
        }
        let waiting = self.uart.is_some() && self.mux.peek().is_some();
        if let Some(pace) = &self.pace {
            pace.notify_room(waiting);
        }
        if waiting != self.waiting_for_room
            && let Some(uart) = &mut self.uart
        {
            uart.set_transmit_interrupt(waiting);
            self.waiting_for_room = waiting;
        }
    }

    /// Whether bytes that were sent are still on their way.
    fn is_busy(&self) -> bool {
        self.uart.as_ref().is_some_and(uart::Console::is_busy)
    }

    /// Lets a guest see how much waits.
    fn publish(&self, guest: usize) {
        let waiting = self.mux.waiting(guest).min(u16::MAX.into());
        WAITING[guest].store(waiting as u16, Ordering::Relaxed);
    }

    fn publish_all(&self) {
        (0..mux::MAX_GUESTS).for_each(|guest| self.publish(guest));
    }
}

/// Says how guests' output is shown.
pub fn set_mode(mode: Mode) {
    LINE.lock().mux.set_mode(mode);
}

/// Chooses the escape key, as the byte that a terminal sends for it.
pub fn set_escape(key: u8) {
    LINE.lock().mux.set_escape(key);
}

/// Gives a guest a place on the line.
pub fn add_guest(guest: usize, name: &str) {
    LINE.lock().mux.add_guest(guest, name);
}

/// A guest is gone, and its place on the line free.
pub fn remove_guest(guest: usize) {
    let mut line = LINE.lock();
    line.mux.remove_guest(guest);
    line.drain();
    line.publish(guest);
}

/// A guest goes on at another place.
pub fn move_guest(from: usize, to: usize) {
    let mut line = LINE.lock();
    line.mux.move_guest(from, to);
    line.publish_all();
}

/// A byte of a guest's output.
#[inline]
pub fn put(guest: usize, byte: u8, _: &Cleared) {
    let mut line = LINE.lock();
    if line.mux.can_send_directly(guest) && line.try_send(byte) {
        line.mux.note_sent(guest, byte);
    } else {
        line.mux.put(guest, byte);
        line.drain();
        line.publish(guest);
    }
}

/// A byte of a guest's output that waits for a checkpoint.
pub fn withhold(guest: usize, byte: u8) {
    let mut line = LINE.lock();
    line.mux.withhold(guest, byte);
    line.publish(guest);
}

/// What a guest has said before byte `end` of its life's waits no longer.
pub fn release(guest: usize, end: u64, _: &Cleared) {
    reveal(guest, end);
}

/// A guest has ended by itself, so that no checkpoint comes for its last words.
pub fn release_all(guest: usize) {
    reveal(guest, u64::MAX);
}

fn reveal(guest: usize, end: u64) {
    let mut line = LINE.lock();
    line.mux.release(guest, end);
    line.drain();
    line.publish(guest);
}

/// What a guest said from byte `from` of its life's on, into `to`: the position of the first byte, and how many there
/// are. None if it has no place.
pub fn read(guest: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
    Some(LINE.lock().mux.backlog(guest)?.read(from, false, to))
}

/// As [`read`], with what is withheld: for the guest's record.
pub fn read_with_withheld(guest: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
    Some(LINE.lock().mux.backlog(guest)?.read(from, true, to))
}

/// How many bytes a guest has said in its life.
pub fn output_position(guest: usize) -> u64 {
    LINE.lock()
        .mux
        .backlog(guest)
        .map_or(0, backlog::Backlog::released)
}

/// A guest that has come said this elsewhere, from byte `from` of its life's on: all of it, or as much as is kept.
pub fn restore(guest: usize, from: u64, said: &[u8]) {
    LINE.lock().mux.restore(guest, from, said);
}

/// How many bytes of a guest wait beyond what it may be ahead of the line.
#[inline]
pub fn waiting(guest: usize) -> usize {
    WAITING[guest].load(Ordering::Relaxed).into()
}

/// The line's interrupt: sends what waits, and gives each byte that came in, or the command that it completes, to
/// `act`. The lock is not held meanwhile. After it every guest is to look how much of it [waits](waiting).
pub fn interrupt(mut act: impl FnMut(Command)) {
    {
        let mut line = LINE.lock();
        if let Some(uart) = &mut line.uart {
            uart.clear_interrupt();
        }
        line.send();
    }
    loop {
        let mut line = LINE.lock();
        let Some(byte) = line.uart.as_mut().and_then(uart::Console::receive) else {
            return line.publish_all();
        };
        let command = line.mux.input(byte);
        line.drain();
        drop(line);
        if let Some(command) = command {
            act(command);
        }
    }
}

/// A message of the board, one line. Use [`crate::info!`] and [`crate::warn!`].
pub fn print_line(arguments: fmt::Arguments<'_>) {
    let mut line = LINE.lock();
    // The queue takes everything, or drops what is oldest.
    let _ = writeln!(line.mux.board_writer(), "hearth: {arguments}");
    line.drain();
    remote::log(arguments);
}

/// Waits until everything said has left, or the line has taken nothing for a second: before the board stops.
pub fn flush() {
    let mut deadline = timer::now() + timer::frequency();
    loop {
        let mut line = LINE.lock();
        let Some(byte) = line.mux.peek() else {
            if !line.is_busy() || timer::now() > deadline {
                return;
            }
            continue;
        };
        if line.try_send(byte) {
            line.mux.advance();
            deadline = timer::now() + timer::frequency();
        } else if timer::now() > deadline {
            return;
        }
    }
}

/// Writes straight to the UART, whoever holds the lock.
pub struct Emergency;

/// The way out for a core that faults.
pub fn emergency() -> Emergency {
    Emergency
}

impl Write for Emergency {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let Some(line) = EMERGENCY.get() else {
            return Ok(());
        };
        for byte in text.bytes() {
            if byte == b'\n' {
                line.send(b'\r');
            }
            line.send(byte);
        }
        Ok(())
    }
}

/// Tells the operator what happens.
#[macro_export]
macro_rules! info {
    ($($argument:tt)*) => { $crate::console::print_line(format_args!($($argument)*)) };
}

/// Tells the operator what is not well.
#[macro_export]
macro_rules! warn {
    ($($argument:tt)*) => { $crate::console::print_line(format_args!("warning: {}", format_args!($($argument)*))) };
}
