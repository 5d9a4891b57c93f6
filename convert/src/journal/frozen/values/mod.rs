//! Validated values.

pub mod devices;

use heapless::String;

/// A value that breaks its type's rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OutOfRange {
    Name,
    Address,
    Gateway,
}

/// The name of a cluster, a board or a guest: a DNS label in lower case (RFC 1123, section 2.1, and
/// RFC 1034, section 3.5), so that it can stand in a host name, on a command line and in a file name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(String<{ Name::MAX_BYTES }, u8>);

impl Name {
    /// The longest label.
    pub const MAX_BYTES: usize = 63;

    /// The name `text`.
    pub fn new(text: &str) -> Result<Self, OutOfRange> {
        String::try_from(text)
            .map_err(|_| OutOfRange::Name)?
            .try_into()
    }
}

impl TryFrom<String<{ Name::MAX_BYTES }, u8>> for Name {
    type Error = OutOfRange;

    fn try_from(text: String<{ Name::MAX_BYTES }, u8>) -> Result<Self, OutOfRange> {
        let bytes = text.as_bytes();
        let plain = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let sound = bytes.first().is_some_and(plain)
            && bytes.last().is_some_and(plain)
            && bytes.iter().all(|byte| plain(byte) || *byte == b'-');
        if sound {
            Ok(Self(text))
        } else {
            Err(OutOfRange::Name)
        }
    }
}
