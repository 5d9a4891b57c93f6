//! What the line shows, and where its input goes.
//!
//! With [`Mode::All`] every guest's output is shown in whole lines behind its name. With [`Mode::Focus`] one guest has
//! the line for itself, byte by byte, and what the others say is kept for when they are looked at. The escape key is
//! Ctrl-], unless the board's description has another.
//!
//! What a guest says stays in its [`Backlog`] until the line has room for it. So a guest that is shown can be
//! [ahead](MAX_AHEAD_BYTES) of the line, and when the line turns away from it, nothing of what waits is lost. The queue
//! holds what is about to leave, and the board's own words.

use core::fmt;

use alloc::boxed::Box;
use alloc::string::String;
use heapless::Deque;

use super::backlog::{BACKLOG_BYTES, Backlog};
use super::command::Command;

/// Guests that have a place, at most.
pub const MAX_GUESTS: usize = 64;
/// What is about to leave: the last words of a guest that is gone, and some of the board's own.
const QUEUE_BYTES: usize = BACKLOG_BYTES + (8 << 10);
/// So far may a guest that is shown be ahead of the line before its transmit FIFO fills, bytes.
const MAX_AHEAD_BYTES: u64 = 4 << 10;
/// Bytes of a guest's record that stay free when it is looked at: a driver that was just told that there is room writes
/// without looking.
const MARGIN_BYTES: u64 = 256;
/// Bytes of the guest in focus that are put into the queue at once: the board's own words come behind them.
const REFILL_BYTES: u64 = 64;
/// A line that is longer is shown in pieces.
const MAX_LINE_BYTES: u64 = 240;
const _: () = assert!(
    MAX_LINE_BYTES < MAX_AHEAD_BYTES && MAX_AHEAD_BYTES + MARGIN_BYTES < BACKLOG_BYTES as u64
);

/// Ctrl-], the escape key unless [another](Mux::set_escape) was chosen.
const ESCAPE: u8 = 0x1d;

/// How guests share the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// One guest's output as it is.
    Focus,
    /// Lines of all, each behind its guest's name.
    All,
}

struct Guest {
    name: String,
    backlog: Backlog,
    /// Up to where it was shown.
    shown: u64,
    /// Up to where its lines were shown among those of all.
    listed: u64,
    /// Where its last whole line ends.
    line_end: u64,
}

impl Guest {
    /// Whether a line, or a piece of a long one, can be shown among those of all.
    fn has_line(&self) -> bool {
        // A long one may end right behind its first piece, with two bytes.
        self.line_end > self.listed || self.backlog.released() - self.listed > MAX_LINE_BYTES + 1
    }

    /// Where it is gone on with when it is looked at.
    fn resumes_at(&self) -> u64 {
        let fits = (self.backlog.released() + self.backlog.withheld() + MARGIN_BYTES)
            .saturating_sub(BACKLOG_BYTES as u64);
        self.shown.max(fits).min(self.backlog.released())
    }
}

/// The state of the line. In the beginning it is all zeros, so that the image has no room for it.
pub struct Mux {
    queue: Deque<u8, QUEUE_BYTES>,
    guests: [Option<Box<Guest>>; MAX_GUESTS],
    /// Guests that have a line to show among those of all, a bit each, and whose was shown last.
    ready_guests: u64,
    last_listed: usize,
    mode: Mode,
    focus: usize,
    /// The escape key, if it is not the usual one.
    escape: Option<u8>,
    escaped: bool,
    /// The next key names a step.
    awaits_step_key: bool,
    /// The line has something on it that was not ended.
    is_mid_line: bool,
}

impl Mux {
    pub const fn new() -> Self {
        Self {
            queue: Deque::new(),
            guests: [const { None }; MAX_GUESTS],
            ready_guests: 0,
            last_listed: 0,
            mode: Mode::Focus,
            focus: 0,
            escape: None,
            escaped: false,
            awaits_step_key: false,
            is_mid_line: false,
        }
    }

    /// The next byte for the line.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        if self.queue.is_empty() {
            match self.mode {
                Mode::Focus => self.queue_focused(REFILL_BYTES),
                Mode::All => self.queue_next_line(),
            }
        }
        self.queue.front().copied()
    }

    /// Takes up what the guest in focus said next, so many bytes at most.
    fn queue_focused(&mut self, count: u64) {
        let Some(mut guest) = self.guests[self.focus].take() else {
            return;
        };
        let end = guest.backlog.released().min(guest.shown + count);
        for position in guest.shown..end {
            self.push(guest.backlog.byte(position));
        }
        guest.shown = end;
        self.guests[self.focus] = Some(guest);
    }

    /// Takes up a line of the next guest that has one.
    fn queue_next_line(&mut self) {
        if self.ready_guests == 0 {
            return;
        }
        let behind = self.ready_guests.rotate_right(self.last_listed as u32 + 1);
        self.last_listed = (self.last_listed + 1 + behind.trailing_zeros() as usize) % MAX_GUESTS;
        self.queue_line(self.last_listed);
    }

    /// The byte that [`peek`](Self::peek) gave has left.
    #[inline]
    pub fn advance(&mut self) {
        self.queue.pop_front();
    }

    fn push(&mut self, byte: u8) {
        push_overwriting(&mut self.queue, byte);
        self.is_mid_line = byte != b'\n';
    }

    fn push_text(&mut self, text: &[u8]) {
        for &byte in text {
            if byte == b'\n' {
                self.push(b'\r');
            }
            self.push(byte);
        }
    }

    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
    }

    pub fn set_escape(&mut self, key: u8) {
        self.escape = Some(key);
    }

    pub fn add_guest(&mut self, guest: usize, name: &str) {
        self.guests[guest] = Some(Box::new(Guest {
            name: name.into(),
            backlog: Backlog::new(),
            shown: 0,
            listed: 0,
            line_end: 0,
        }));
    }

    /// Takes a guest's place away. If it is shown, what it has said still is; also of a line that it did not end.
    pub fn remove_guest(&mut self, guest: usize) {
        match self.mode {
            Mode::Focus if guest == self.focus => {
                while self.unshown(guest) > 0 {
                    self.queue_focused(REFILL_BYTES);
                }
            }
            Mode::Focus => {}
            Mode::All => {
                while self.unshown(guest) > 0 {
                    self.queue_line(guest);
                }
            }
        }
        self.ready_guests &= !(1 << guest);
        self.guests[guest] = None;
    }

    /// What is at one place goes on at another, with all that it said.
    pub fn move_guest(&mut self, from: usize, to: usize) {
        self.guests[to] = self.guests[from].take();
        let has_line = self.ready_guests >> from & 1;
        self.ready_guests = self.ready_guests & !(1 << from | 1 << to) | has_line << to;
        if self.focus == from {
            self.focus = to;
        }
    }

    /// The board's own voice. It begins a line of its own, behind the one that the guest in focus is saying, as far as
    /// that has come.
    pub fn board_writer(&mut self) -> BoardWriter<'_> {
        let mut left = MAX_LINE_BYTES;
        while self.is_mid_line
            && left > 0
            && self.mode == Mode::Focus
            && self.unshown(self.focus) > 0
        {
            self.queue_focused(1);
            left -= 1;
        }
        if self.is_mid_line {
            self.push_text(b"\n");
        }
        BoardWriter(self)
    }

    /// Whether a guest's next byte can leave before it is [noted](Self::note_sent): it has the line, and nothing waits.
    #[inline]
    pub fn can_send_directly(&self, guest: usize) -> bool {
        self.mode == Mode::Focus
            && guest == self.focus
            && self.queue.is_empty()
            && self.unshown(guest) == 0
    }

    /// A byte that a guest says has left.
    #[inline]
    pub fn note_sent(&mut self, guest: usize, byte: u8) {
        self.is_mid_line = byte != b'\n';
        if let Some(guest) = &mut self.guests[guest] {
            guest.backlog.push(byte);
            guest.shown = guest.backlog.released();
            if byte == b'\n' {
                guest.line_end = guest.shown;
            }
        }
    }

    /// A byte that a guest says. One that does not fit any more before what waits is lost: the guest did not look.
    #[inline]
    pub fn put(&mut self, index: usize, byte: u8) {
        if self.unshown(index) >= BACKLOG_BYTES as u64 {
            return;
        }
        let Some(guest) = &mut self.guests[index] else {
            return;
        };
        guest.backlog.push(byte);
        if byte == b'\n' {
            guest.line_end = guest.backlog.released();
        }
        if self.mode == Mode::All && guest.has_line() {
            self.ready_guests |= 1 << index;
        }
    }

    /// As [`put`](Self::put), of a byte that nobody sees before it is [revealed](Self::release).
    pub fn withhold(&mut self, index: usize, byte: u8) {
        let fits = MAX_AHEAD_BYTES + self.waiting(index) < BACKLOG_BYTES as u64;
        if let Some(guest) = self.guests[index].as_mut().filter(|_| fits) {
            guest.backlog.withhold(byte);
        }
    }

    /// What a guest has said before position `end` is withheld no longer.
    pub fn release(&mut self, index: usize, end: u64) {
        let Some(guest) = &mut self.guests[index] else {
            return;
        };
        let mut revealed = guest.backlog.release(end);
        if let Some(last) = revealed.rfind(|at| guest.backlog.byte(*at) == b'\n') {
            guest.line_end = last + 1;
        }
        if self.mode == Mode::All && guest.has_line() {
            self.ready_guests |= 1 << index;
        }
    }

    /// How much of what a guest said waits for the line; nothing if it is not shown.
    #[inline]
    fn unshown(&self, index: usize) -> u64 {
        match (&self.guests[index], self.mode) {
            (Some(guest), Mode::Focus) if index == self.focus => {
                guest.backlog.released() - guest.shown
            }
            (Some(guest), Mode::All) => guest.backlog.released() - guest.listed,
            _ => 0,
        }
    }

    /// How many bytes of a guest wait beyond what it may be ahead of the line.
    #[inline]
    pub fn waiting(&self, guest: usize) -> u64 {
        let withheld = self.backlog(guest).map_or(0, Backlog::withheld);
        (self.unshown(guest) + withheld).saturating_sub(MAX_AHEAD_BYTES)
    }

    /// Puts the next line of a guest into the queue, or what there is of it.
    fn queue_line(&mut self, index: usize) {
        // Taken out while it is shown, so that the queue can be written.
        let Some(mut guest) = self.guests[index].take() else {
            return;
        };
        if self.is_mid_line {
            self.push_text(b"\n");
        }
        self.push(b'[');
        self.push_text(guest.name.as_bytes());
        self.push_text(b"] ");
        let mut length = 0;
        while guest.listed < guest.backlog.released() {
            match guest.backlog.byte(guest.listed) {
                b'\r' => {}
                b'\n' => {
                    guest.listed += 1;
                    break;
                }
                _ if length == MAX_LINE_BYTES => break,
                byte => {
                    self.push(byte);
                    length += 1;
                }
            }
            guest.listed += 1;
        }
        self.push_text(b"\n");
        guest.shown = guest.shown.max(guest.listed);
        if !guest.has_line() {
            self.ready_guests &= !(1 << index);
        }
        self.guests[index] = Some(guest);
    }

    /// What a guest has said.
    pub fn backlog(&self, guest: usize) -> Option<&Backlog> {
        Some(&self.guests.get(guest)?.as_ref()?.backlog)
    }

    /// A guest that has come said this elsewhere, from byte `from` on; it was shown there.
    pub fn restore(&mut self, guest: usize, from: u64, said: &[u8]) {
        if let Some(guest) = &mut self.guests[guest] {
            guest.backlog.restore(from, said);
            let said = guest.backlog.released();
            (guest.shown, guest.listed, guest.line_end) = (said, said, said);
        }
    }

    /// A byte that came in.
    pub fn input(&mut self, byte: u8) -> Option<Command> {
        if core::mem::take(&mut self.awaits_step_key) {
            return Some(Command::Hold { step: byte });
        }
        let escape = self.escape.unwrap_or(ESCAPE);
        if !self.escaped {
            self.escaped = byte == escape;
            return (byte != escape).then_some(Command::Input {
                guest: self.focus,
                byte,
            });
        }
        self.escaped = false;
        match byte {
            _ if byte == escape => {
                return Some(Command::Input {
                    guest: self.focus,
                    byte,
                });
            }
            b'1'..=b'9' => self.focus_on(usize::from(byte - b'1')),
            b'n' => self.focus_next(),
            b'a' => self.show_all(),
            b'f' => return Some(Command::Freeze { guest: self.focus }),
            b'r' => return Some(Command::Restart { guest: self.focus }),
            b'm' => return Some(Command::Migrate { guest: self.focus }),
            b'c' => return Some(Command::Protect { guest: self.focus }),
            b'w' | b'W' => {
                let (guest, every_ms) = (self.focus, if byte == b'w' { 100 } else { 25 });
                return Some(Command::MeasureDirtyRate { guest, every_ms });
            }
            b'h' => self.awaits_step_key = true,
            b'p' => return Some(Command::MeasureCompression { guest: self.focus }),
            b't' => return Some(Command::History),
            b's' => return Some(Command::Status),
            b'q' => return Some(Command::PowerOff),
            b'b' => return Some(Command::Reboot),
            _ => {
                self.push_text(b"\n[Ctrl-");
                // The letter that goes with Ctrl.
                self.push(escape | 0x40);
                self.push_text(HELP);
            }
        }
        None
    }

    fn focus_next(&mut self) {
        let next = (1..=MAX_GUESTS)
            .map(|n| (self.focus + n) % MAX_GUESTS)
            .find(|&n| self.guests[n].is_some());
        if let Some(next) = next {
            self.focus_on(next);
        }
    }

    fn focus_on(&mut self, index: usize) {
        let Some(guest) = &mut self.guests[index] else {
            return self.push_text(b"\n[no such guest]\n");
        };
        guest.shown = guest.resumes_at();
        let name = guest.name.clone();
        self.mode = Mode::Focus;
        self.focus = index;
        self.push_text(b"\n[");
        self.push_text(name.as_bytes());
        self.push_text(b"]\n");
    }

    /// Shows the lines of all from here on, and the rest of what the guest in focus has to say.
    fn show_all(&mut self) {
        if self.mode == Mode::All {
            return;
        }
        self.mode = Mode::All;
        self.ready_guests = 0;
        for (index, guest) in self.guests.iter_mut().enumerate() {
            let Some(guest) = guest else { continue };
            guest.listed = if index == self.focus {
                guest.shown
            } else {
                // Of a line that it has begun, as much as there is room for.
                guest
                    .line_end
                    .max(guest.backlog.released().saturating_sub(MAX_LINE_BYTES))
            };
            if guest.has_line() {
                self.ready_guests |= 1 << index;
            }
        }
        self.push_text(b"\n[all guests]\n");
    }
}

/// What the escape key offers.
const HELP: &[u8] = b" 1..9: that guest's console, n: the next one's, a: all at once, f: freeze it or let it go on, r: make it anew, m: move it to another place of this board, c: send checkpoints there or end that, w, W: measure how much it writes in 100 ms, in 25, p: measure what packing its pages would bring, t: the course of the newest move, h and a step: hold the next move there, s: status, b: restart the board, q: turn it off]\n";

/// A queue that drops its oldest when full.
#[inline]
fn push_overwriting<const N: usize>(queue: &mut Deque<u8, N>, byte: u8) {
    if queue.is_full() {
        queue.pop_front();
    }
    // There is room now.
    let _ = queue.push_back(byte);
}

/// Writes the board's own lines.
pub struct BoardWriter<'a>(&'a mut Mux);

impl fmt::Write for BoardWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_text(text.as_bytes());
        Ok(())
    }
}
