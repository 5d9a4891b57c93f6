//! Attaches this terminal to a remote console. Every key passes through, except for an escape key.

#[cfg(feature = "cli")]
mod tty;

use std::fmt;
use std::str::FromStr;

#[cfg(feature = "cli")]
pub use tty::{Escape, Raw, type_keys};

/// A control key, as the byte that a terminal sends for it. The default, Ctrl-\, is also the one that scripts/run gives
/// QEMU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EscapeKey(u8);

impl EscapeKey {
    /// The default escape key of a board's own serial console.
    pub const BOARDS: Self = Self(0x1d);

    /// The byte that a terminal sends for the key.
    pub fn byte(self) -> u8 {
        self.0
    }
}

impl FromStr for EscapeKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.to_ascii_lowercase();
        let key = text.strip_prefix('^').or(text.strip_prefix("ctrl-"));
        let key = match key.map(str::as_bytes) {
            Some([key @ (b'a'..=b'z' | b'\\' | b']' | b'^' | b'_')]) => key & 0x1f,
            _ => return Err("give ^ and a letter, such as ^a, or one of ^\\ ^] ^^ ^_".into()),
        };
        match key {
            b'\t' => Err("that is the Tab key".into()),
            b'\n' | b'\r' => Err("that is the Enter key".into()),
            key => Ok(Self(key)),
        }
    }
}

impl fmt::Display for EscapeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ctrl-{}", char::from(self.0 | 0x40))
    }
}
