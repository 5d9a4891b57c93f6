//! Parses and formats sizes.

use std::fmt;

use crate::units::Unit;

/// A number of bytes that is displayed with a binary unit.
pub struct Size(pub u64);

impl Size {
    /// A size of at least one byte: a bare number of bytes, or a number with a [unit](crate::units).
    ///
    /// # Errors
    /// The text is not a size. The message shows the accepted form.
    pub fn parse(text: &str) -> Result<u64, String> {
        match Unit::BYTES.parse_option(text)? {
            0 => Err("give a size like 512M or 8G".into()),
            bytes => Ok(bytes),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes @ 0..10_000 => write!(f, "{bytes} bytes"),
            bytes @ 10_000..10_000_000 => write!(f, "{:.1} KiB", bytes as f64 / 1024.0),
            bytes @ 10_000_000..10_000_000_000 => {
                write!(f, "{:.1} MiB", bytes as f64 / 1_048_576.0)
            }
            bytes => write!(f, "{:.1} GiB", bytes as f64 / 1_073_741_824.0),
        }
    }
}
