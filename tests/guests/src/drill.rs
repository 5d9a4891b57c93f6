//! The service that drills ask, on UDP port 7007. A question is a number; the answer is `BOOT COUNTER NUMBER` and a
//! line's end: an identity that is drawn when the guest boots, how many questions it has answered since then, and the
//! number.
//!
//! So whoever asks can tell one boot from another, and whether two copies of the guest answer at once.

use core::fmt::{self, Write};

/// The port.
pub const PORT: u16 = 7007;
/// The longest question, digits.
const MAX_QUESTION: usize = 20;

/// Who answers, and how often that was.
pub struct Counter {
    /// The identity of this boot.
    pub boot: u64,
    /// Questions that were answered.
    pub answered: u64,
}

impl Counter {
    /// Writes the answer to a question, and gives how long it is; `None` for what is no question.
    pub fn answer(&mut self, question: &[u8], answer: &mut [u8]) -> Option<usize> {
        let number = core::str::from_utf8(question).ok()?.trim_ascii();
        let is_number = (1..=MAX_QUESTION).contains(&number.len())
            && number.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number {
            return None;
        }
        let mut line = Line { answer, length: 0 };
        self.answered += 1;
        writeln!(line, "{:016x} {} {number}", self.boot, self.answered).ok()?;
        Some(line.length)
    }
}

/// A text in the memory of an answer.
struct Line<'a> {
    answer: &'a mut [u8],
    length: usize,
}

impl Write for Line<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = self.answer.get_mut(self.length..self.length + text.len());
        room.ok_or(fmt::Error)?.copy_from_slice(text.as_bytes());
        self.length += text.len();
        Ok(())
    }
}
