//! The digests by which images name their parts.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

const HEX_DIGITS: usize = 64;
const SHORT_DIGITS: usize = 12;

/// A SHA-256 digest, written as `sha256:` and 64 lower-case hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

impl Digest {
    /// All of its digits.
    pub fn hex(&self) -> &str {
        &self.0
    }

    /// The first twelve digits, which Docker shows too.
    pub fn short(&self) -> &str {
        &self.0[..SHORT_DIGITS]
    }

    pub(super) fn of(bytes: &[u8]) -> Self {
        Self::from_hasher(Sha256::new_with_prefix(bytes))
    }

    pub(super) fn from_hasher(hasher: Sha256) -> Self {
        Self(HEXLOWER.encode(&hasher.finalize()))
    }

    pub(super) fn from_hex(digits: &str) -> Option<Self> {
        let is_digit = |it| matches!(it, b'0'..=b'9' | b'a'..=b'f');
        (digits.len() == HEX_DIGITS && digits.bytes().all(is_digit)).then(|| Self(digits.into()))
    }
}

impl FromStr for Digest {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let digest = text.strip_prefix("sha256:").and_then(Self::from_hex);
        digest.ok_or_else(|| {
            format!("a digest is `sha256:` and {HEX_DIGITS} lower-case hexadecimal digits")
        })
    }
}

impl TryFrom<String> for Digest {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}
