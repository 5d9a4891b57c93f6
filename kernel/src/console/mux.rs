//! Decides what the serial line shows, and which guest gets its input.
//!
//! [`Mode::All`] shows every guest's output in whole lines, prefixed with its name. [`Mode::Focus`] passes one guest's
//! output through byte by byte, and keeps that of the others until they get the focus. The escape key, Ctrl-] by
//! default, switches between them and gives commands.
//!
//! Output stays in its guest's [`Backlog`] until the line can take it. So a guest can run ahead of the line, and loses
//! nothing when the focus moves away. The queue holds only what is about to leave, and the board's own messages.

use core::fmt;

use alloc::boxed::Box;
use alloc::string::String;
use heapless::Deque;

use super::backlog::{BACKLOG_BYTES, Backlog};
use super::command::Command;

/// The number of console slots.
pub const MAX_GUESTS: usize = 64;
/// Space for the whole backlog of a guest that is removed, and for some of the board's messages.
const QUEUE_BYTES: usize = BACKLOG_BYTES + (8 << 10);
/// How far a guest that is shown may run ahead of the line before its transmit FIFO starts to fill.
const MAX_AHEAD_BYTES: u64 = 4 << 10;
/// Space that is left free in a backlog when its guest gets the focus. A driver that has just seen an empty FIFO fills
/// it without checking again.
const MARGIN_BYTES: u64 = 256;
/// How much of the focused guest's output is queued at once. It is little, since the board's messages wait rotated it.
const REFILL_BYTES: u64 = 64;
/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 240;
const _: () = assert!(
    MAX_LINE_BYTES < MAX_AHEAD_BYTES && MAX_AHEAD_BYTES + MARGIN_BYTES < BACKLOG_BYTES as u64
);

/// Ctrl-], the default escape key.
const ESCAPE: u8 = 0x1d;

/// How guests share the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The output of one guest, unchanged.
    Focus,
    /// The lines of all guests, each prefixed with its guest's name.
    All,
}

struct Guest {
    name: String,
    backlog: Backlog,
    /// The position up to which output was shown, in either mode.
    shown: u64,
    /// The position from which [`Mode::All`] continues.
    listed: u64,
    /// The position after the last newline.
    line_end: u64,
}

impl Guest {
    /// Returns true if a whole line, or enough of a long one, is ready for [`Mode::All`].
    fn has_line(&self) -> bool {
        // Wait for two more bytes, because a line of exactly the maximum length may still end with CR LF.
        self.line_end > self.listed || self.backlog.released() - self.listed > MAX_LINE_BYTES + 1
    }

    /// The position from which output is shown when the guest gets the focus.
    fn resumes_at(&self) -> u64 {
        let fits = (self.backlog.released() + self.backlog.withheld() + MARGIN_BYTES)
            .saturating_sub(BACKLOG_BYTES as u64);
        self.shown.max(fits).min(self.backlog.released())
    }
}

/// The multiplexer. It starts as all zeros, so that it takes no space in the image.
pub struct Mux {
    queue: Deque<u8, QUEUE_BYTES>,
    guests: [Option<Box<Guest>>; MAX_GUESTS],
    /// The guests that have a line ready for [`Mode::All`], a bit each. They are served round-robin.
    ready_guests: u64,
    last_listed: usize,
    mode: Mode,
    focus: usize,
    /// Overrides [`ESCAPE`].
    escape: Option<u8>,
    escaped: bool,
    /// The next key is the argument of [`Command::Hold`].
    awaits_step_key: bool,
    /// The last byte was not a newline.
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

    /// Queues up to `count` bytes of the focused guest's output.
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

    /// Queues a line of the next guest that has one.
    fn queue_next_line(&mut self) {
        if self.ready_guests == 0 {
            return;
        }
        let rotated = self.ready_guests.rotate_right(self.last_listed as u32 + 1);
        self.last_listed = (self.last_listed + 1 + rotated.trailing_zeros() as usize) % MAX_GUESTS;
        self.queue_line(self.last_listed);
    }

    /// Removes the byte that [`peek`](Self::peek) returned.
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

    /// Removes a guest. If it is being shown, its remaining output is queued first, an unfinished line included.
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

    /// Moves a guest to another slot, with its backlog and the focus.
    pub fn move_guest(&mut self, from: usize, to: usize) {
        self.guests[to] = self.guests[from].take();
        let has_line = self.ready_guests >> from & 1;
        self.ready_guests = self.ready_guests & !(1 << from | 1 << to) | has_line << to;
        if self.focus == from {
            self.focus = to;
        }
    }

    /// Starts a message of the board on a new line, after what the focused guest has written of its current one.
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

    /// Returns true if the guest has the focus and nothing is queued, so that its next byte can bypass the queue.
    #[inline]
    pub fn can_send_directly(&self, guest: usize) -> bool {
        self.mode == Mode::Focus
            && guest == self.focus
            && self.queue.is_empty()
            && self.unshown(guest) == 0
    }

    /// Records a byte that has bypassed the queue.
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

    /// Appends a byte to a guest's output. It is dropped if it would overwrite output that has yet to be shown, which
    /// happens only if the guest ignores its full FIFO.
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

    /// Like [`put`](Self::put), but the byte stays hidden until it is [released](Self::release).
    pub fn withhold(&mut self, index: usize, byte: u8) {
        let fits = MAX_AHEAD_BYTES + self.waiting(index) < BACKLOG_BYTES as u64;
        if let Some(guest) = self.guests[index].as_mut().filter(|_| fits) {
            guest.backlog.withhold(byte);
        }
    }

    /// Releases a guest's withheld output before position `end`.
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

    /// The bytes of a guest that wait for the line; zero if the guest is not being shown.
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

    /// The bytes by which a guest's pending output exceeds [`MAX_AHEAD_BYTES`].
    #[inline]
    pub fn waiting(&self, guest: usize) -> u64 {
        let withheld = self.backlog(guest).map_or(0, Backlog::withheld);
        (self.unshown(guest) + withheld).saturating_sub(MAX_AHEAD_BYTES)
    }

    /// Queues a guest's next line, or as much of it as exists.
    fn queue_line(&mut self, index: usize) {
        // The guest is taken out so that `self` can be borrowed for the queue.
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

    pub fn backlog(&self, guest: usize) -> Option<&Backlog> {
        Some(&self.guests.get(guest)?.as_ref()?.backlog)
    }

    /// Restores output from position `from` that another board has shown already.
    pub fn restore(&mut self, guest: usize, from: u64, output: &[u8]) {
        if let Some(guest) = &mut self.guests[guest] {
            guest.backlog.restore(from, output);
            let end = guest.backlog.released();
            (guest.shown, guest.listed, guest.line_end) = (end, end, end);
        }
    }

    /// Interprets a received byte.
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

    /// Switches to [`Mode::All`]. Only the guest that had the focus catches up on its earlier output.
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
                // Start with the unfinished line, or with its tail if it is too long.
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

/// Printed after the escape key and an unknown key.
const HELP: &[u8] = b" 1..9: that guest's console, n: the next one's, a: all at once, f: freeze or resume it, \
    r: recreate it, m: migrate it to another slot of this board, c: start or stop checkpointing it there, \
    w, W: measure its dirty pages per 100 ms, per 25 ms, p: measure how its pages compress (benchmark builds), \
    t: the history of the last migration, h and a step: hold the next migration there, s: status, \
    b: restart the board, q: turn it off]\n";

/// Appends a byte, and drops the oldest if the queue is full.
#[inline]
fn push_overwriting<const N: usize>(queue: &mut Deque<u8, N>, byte: u8) {
    if queue.is_full() {
        queue.pop_front();
    }
    // The queue is not full now.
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
