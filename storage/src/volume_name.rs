//! The name of a volume.

use core::fmt;

use heapless::String;

/// A volume's name: a DNS label of lower-case letters, digits and, within, hyphens.
#[derive(Clone, PartialEq, Eq)]
pub struct VolumeName(String<{ VolumeName::MAX_BYTES }>);

impl VolumeName {
    /// The longest name.
    pub const MAX_BYTES: usize = 63;

    /// The name `text`; `None` if it is none.
    pub fn new(text: &str) -> Option<Self> {
        let plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let bytes = text.as_bytes();
        let sound = bytes.first().is_some_and(plain)
            && bytes.last().is_some_and(plain)
            && bytes.iter().all(|byte| plain(byte) || *byte == b'-');
        sound
            .then(|| String::try_from(text).ok())
            .flatten()
            .map(Self)
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VolumeName({})", self.0)
    }
}
