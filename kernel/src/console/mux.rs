//! What the line shows, and where its input goes.
//!
//! With [`Mode::All`] every guest's output is shown in whole lines behind its name. With [`Mode::Focus`] one guest has the line for itself, byte by
//! byte, and what the others say is kept for when they are looked at. The escape key is Ctrl-], unless the board's description has another.
//!
//! What a guest says stays in its [`Record`] until the line has room for it. So a guest that is shown can be [ahead](AHEAD) of the line, and when the line
//! turns away from it, nothing of what waits is lost. The queue holds what is about to leave, and the board's own words.

use core::fmt;

use alloc::boxed::Box;
use alloc::string::String;
use heapless::Deque;

use super::command::Command;
use super::record::{RECORD, Record};

/// Guests that have a place, at most.
pub const GUESTS: usize = 64;
/// What is about to leave: the last words of a guest that is gone, and some of the board's own.
const QUEUE: usize = RECORD + (8 << 10);
/// So far may a guest that is shown be ahead of the line before its transmit FIFO fills, bytes.
const AHEAD: u64 = 4 << 10;
/// Bytes of a guest's record that stay free when it is looked at: a driver that was just told that there is room writes without looking.
const MARGIN: u64 = 256;
/// Bytes of the guest in focus that are put into the queue at once: the board's own words come behind them.
const PIECE: u64 = 64;
/// A line that is longer is shown in pieces.
const LINE: u64 = 240;
const _: () = assert!(LINE < AHEAD && AHEAD + MARGIN < RECORD as u64);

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
    record: Record,
    /// Up to where it was shown.
    shown: u64,
    /// Up to where its lines were shown among those of all.
    listed: u64,
    /// Where its last whole line ends.
    ended: u64,
}

impl Guest {
    /// Whether a line, or a piece of a long one, can be shown among those of all.
    fn has_line(&self) -> bool {
        // A long one may end right behind its first piece, with two bytes.
        self.ended > self.listed || self.record.said() - self.listed > LINE + 1
    }

    /// Where it is gone on with when it is looked at.
    fn resumes_at(&self) -> u64 {
        let fits =
            (self.record.said() + self.record.withheld() + MARGIN).saturating_sub(RECORD as u64);
        self.shown.max(fits).min(self.record.said())
    }
}

/// The state of the line. In the beginning it is all zeros, so that the image has no room for it.
pub struct Mux {
    queue: Deque<u8, QUEUE>,
    guests: [Option<Box<Guest>>; GUESTS],
    /// Guests that have a line to show among those of all, a bit each, and whose was shown last.
    lines: u64,
    turn: usize,
    mode: Mode,
    focus: usize,
    /// The escape key, if it is not the usual one.
    escape: Option<u8>,
    escaped: bool,
    /// The next key names a step.
    names_step: bool,
    /// The line has something on it that was not ended.
    is_begun: bool,
}

impl Mux {
    pub const fn new() -> Self {
        Self {
            queue: Deque::new(),
            guests: [const { None }; GUESTS],
            lines: 0,
            turn: 0,
            mode: Mode::Focus,
            focus: 0,
            escape: None,
            escaped: false,
            names_step: false,
            is_begun: false,
        }
    }

    /// The next byte for the line.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        if self.queue.is_empty() {
            match self.mode {
                Mode::Focus => self.take_up(PIECE),
                Mode::All => self.take_line(),
            }
        }
        self.queue.front().copied()
    }

    /// Takes up what the guest in focus said next, so many bytes at most.
    fn take_up(&mut self, count: u64) {
        let Some(mut guest) = self.guests[self.focus].take() else {
            return;
        };
        let end = guest.record.said().min(guest.shown + count);
        for position in guest.shown..end {
            self.push(guest.record.byte(position));
        }
        guest.shown = end;
        self.guests[self.focus] = Some(guest);
    }

    /// Takes up a line of the next guest that has one.
    fn take_line(&mut self) {
        if self.lines == 0 {
            return;
        }
        let behind = self.lines.rotate_right(self.turn as u32 + 1);
        self.turn = (self.turn + 1 + behind.trailing_zeros() as usize) % GUESTS;
        self.show_line(self.turn);
    }

    /// The byte that [`peek`](Self::peek) gave has left.
    #[inline]
    pub fn advance(&mut self) {
        self.queue.pop_front();
    }

    fn push(&mut self, byte: u8) {
        push_over(&mut self.queue, byte);
        self.is_begun = byte != b'\n';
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
            record: Record::new(),
            shown: 0,
            listed: 0,
            ended: 0,
        }));
    }

    /// Takes a guest's place away. If it is shown, what it has said still is; also of a line that it did not end.
    pub fn remove_guest(&mut self, guest: usize) {
        match self.mode {
            Mode::Focus if guest == self.focus => {
                while self.unshown(guest) > 0 {
                    self.take_up(PIECE);
                }
            }
            Mode::Focus => {}
            Mode::All => {
                while self.unshown(guest) > 0 {
                    self.show_line(guest);
                }
            }
        }
        self.lines &= !(1 << guest);
        self.guests[guest] = None;
    }

    /// What is at one place goes on at another, with all that it said.
    pub fn move_guest(&mut self, from: usize, to: usize) {
        self.guests[to] = self.guests[from].take();
        let has_line = self.lines >> from & 1;
        self.lines = self.lines & !(1 << from | 1 << to) | has_line << to;
        if self.focus == from {
            self.focus = to;
        }
    }

    /// The board's own voice. It begins a line of its own, behind the one that the guest in focus is saying, as far as that has come.
    pub fn board(&mut self) -> Board<'_> {
        let mut left = LINE;
        while self.is_begun && left > 0 && self.mode == Mode::Focus && self.unshown(self.focus) > 0
        {
            self.take_up(1);
            left -= 1;
        }
        if self.is_begun {
            self.push_text(b"\n");
        }
        Board(self)
    }

    /// Whether a guest's next byte can leave before it is [noted](Self::note_sent): it has the line, and nothing waits.
    #[inline]
    pub fn has_free_line(&self, guest: usize) -> bool {
        self.mode == Mode::Focus
            && guest == self.focus
            && self.queue.is_empty()
            && self.unshown(guest) == 0
    }

    /// A byte that a guest says has left.
    #[inline]
    pub fn note_sent(&mut self, guest: usize, byte: u8) {
        self.is_begun = byte != b'\n';
        if let Some(guest) = &mut self.guests[guest] {
            guest.record.push(byte);
            guest.shown = guest.record.said();
            if byte == b'\n' {
                guest.ended = guest.shown;
            }
        }
    }

    /// A byte that a guest says. One that does not fit any more before what waits is lost: the guest did not look.
    #[inline]
    pub fn put(&mut self, index: usize, byte: u8) {
        if self.unshown(index) >= RECORD as u64 {
            return;
        }
        let Some(guest) = &mut self.guests[index] else {
            return;
        };
        guest.record.push(byte);
        if byte == b'\n' {
            guest.ended = guest.record.said();
        }
        if self.mode == Mode::All && guest.has_line() {
            self.lines |= 1 << index;
        }
    }

    /// As [`put`](Self::put), of a byte that nobody sees before it is [revealed](Self::reveal).
    pub fn withhold(&mut self, index: usize, byte: u8) {
        let fits = AHEAD + self.waiting(index) < RECORD as u64;
        if let Some(guest) = self.guests[index].as_mut().filter(|_| fits) {
            guest.record.withhold(byte);
        }
    }

    /// What a guest has said before position `end` is withheld no longer.
    pub fn reveal(&mut self, index: usize, end: u64) {
        let Some(guest) = &mut self.guests[index] else {
            return;
        };
        let mut revealed = guest.record.reveal(end);
        if let Some(last) = revealed.rfind(|at| guest.record.byte(*at) == b'\n') {
            guest.ended = last + 1;
        }
        if self.mode == Mode::All && guest.has_line() {
            self.lines |= 1 << index;
        }
    }

    /// How much of what a guest said waits for the line; nothing if it is not shown.
    #[inline]
    fn unshown(&self, index: usize) -> u64 {
        match (&self.guests[index], self.mode) {
            (Some(guest), Mode::Focus) if index == self.focus => guest.record.said() - guest.shown,
            (Some(guest), Mode::All) => guest.record.said() - guest.listed,
            _ => 0,
        }
    }

    /// How many bytes of a guest wait beyond what it may be ahead of the line.
    #[inline]
    pub fn waiting(&self, guest: usize) -> u64 {
        let withheld = self.record(guest).map_or(0, Record::withheld);
        (self.unshown(guest) + withheld).saturating_sub(AHEAD)
    }

    /// Puts the next line of a guest into the queue, or what there is of it.
    fn show_line(&mut self, index: usize) {
        // Taken out while it is shown, so that the queue can be written.
        let Some(mut guest) = self.guests[index].take() else {
            return;
        };
        if self.is_begun {
            self.push_text(b"\n");
        }
        self.push(b'[');
        self.push_text(guest.name.as_bytes());
        self.push_text(b"] ");
        let mut length = 0;
        while guest.listed < guest.record.said() {
            match guest.record.byte(guest.listed) {
                b'\r' => {}
                b'\n' => {
                    guest.listed += 1;
                    break;
                }
                _ if length == LINE => break,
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
            self.lines &= !(1 << index);
        }
        self.guests[index] = Some(guest);
    }

    /// What a guest has said.
    pub fn record(&self, guest: usize) -> Option<&Record> {
        Some(&self.guests.get(guest)?.as_ref()?.record)
    }

    /// A guest that has come said this elsewhere, from byte `from` on; it was shown there.
    pub fn restore(&mut self, guest: usize, from: u64, said: &[u8]) {
        if let Some(guest) = &mut self.guests[guest] {
            guest.record.restore(from, said);
            let said = guest.record.said();
            (guest.shown, guest.listed, guest.ended) = (said, said, said);
        }
    }

    /// A byte that came in.
    pub fn input(&mut self, byte: u8) -> Option<Command> {
        if core::mem::take(&mut self.names_step) {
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
            b'1'..=b'9' => self.look_at(usize::from(byte - b'1')),
            b'n' => self.look_at_next(),
            b'a' => self.look_at_all(),
            b'f' => return Some(Command::Freeze { guest: self.focus }),
            b'r' => return Some(Command::Restart { guest: self.focus }),
            b'm' => return Some(Command::Move { guest: self.focus }),
            b'c' => return Some(Command::Protect { guest: self.focus }),
            b'w' | b'W' => {
                let (guest, every_ms) = (self.focus, if byte == b'w' { 100 } else { 25 });
                return Some(Command::Watch { guest, every_ms });
            }
            b'h' => self.names_step = true,
            b'p' => return Some(Command::Pack { guest: self.focus }),
            b't' => return Some(Command::Course),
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

    fn look_at_next(&mut self) {
        let next = (1..=GUESTS)
            .map(|n| (self.focus + n) % GUESTS)
            .find(|&n| self.guests[n].is_some());
        if let Some(next) = next {
            self.look_at(next);
        }
    }

    fn look_at(&mut self, index: usize) {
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
    fn look_at_all(&mut self) {
        if self.mode == Mode::All {
            return;
        }
        self.mode = Mode::All;
        self.lines = 0;
        for (index, guest) in self.guests.iter_mut().enumerate() {
            let Some(guest) = guest else { continue };
            guest.listed = if index == self.focus {
                guest.shown
            } else {
                // Of a line that it has begun, as much as there is room for.
                guest.ended.max(guest.record.said().saturating_sub(LINE))
            };
            if guest.has_line() {
                self.lines |= 1 << index;
            }
        }
        self.push_text(b"\n[all guests]\n");
    }
}

/// What the escape key offers.
const HELP: &[u8] = b" 1..9: that guest's console, n: the next one's, a: all at once, f: freeze it or let it go on, r: make it anew, m: move it to another place of this board, c: send checkpoints there or end that, w, W: measure how much it writes in 100 ms, in 25, p: measure what packing its pages would bring, t: the course of the newest move, h and a step: hold the next move there, s: status, b: restart the board, q: turn it off]\n";

/// A queue that drops its oldest when full.
#[inline]
fn push_over<const N: usize>(queue: &mut Deque<u8, N>, byte: u8) {
    if queue.is_full() {
        queue.pop_front();
    }
    // There is room now.
    let _ = queue.push_back(byte);
}

/// Writes the board's own lines.
pub struct Board<'a>(&'a mut Mux);

impl fmt::Write for Board<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.push_text(text.as_bytes());
        Ok(())
    }
}
