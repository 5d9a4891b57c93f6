//! A guest's UUID, which SMBIOS shows and cloud-init takes as its instance ID.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::secret;

/// The number of digits between the hyphens of the text form.
const GROUP_DIGITS: [usize; 5] = [8, 4, 4, 4, 12];

/// A UUID, in the byte order of its text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Uuid(pub [u8; 16]);

impl Uuid {
    /// A name-based UUID of version 8 (RFC 9562), from the SHA-256 of `name`.
    pub fn derived(name: &str) -> Self {
        let hash = Sha256::digest(name);
        let mut bytes: [u8; 16] = std::array::from_fn(|at| hash[at]);
        bytes[6] = bytes[6] & 0x0f | 0x80;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        Self(bytes)
    }

    /// A UUID that no other guest has.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn random() -> Result<Self, String> {
        Ok(Self::derived(&format!(
            "{}/{}",
            secret::random_number()?,
            secret::random_number()?
        )))
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = format!("{:032x}", u128::from_be_bytes(self.0));
        f.write_str(
            &GROUP_DIGITS
                .map(|count| String::from_iter(digits.drain(..count)))
                .join("-"),
        )
    }
}

impl FromStr for Uuid {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_grouped = text.split('-').map(str::len).eq(GROUP_DIGITS) && !text.starts_with('+');
        match u128::from_str_radix(&text.replace('-', ""), 16)
            .ok()
            .filter(|_| is_grouped)
        {
            None => Err(format!(
                "\"{text}\" is not a UUID: write 8-4-4-4-12 hexadecimal digits, as `uuidgen` does"
            )),
            Some(0 | u128::MAX) => {
                Err("in SMBIOS this value means that there is no UUID: use another".into())
            }
            Some(number) => Ok(Self(number.to_be_bytes())),
        }
    }
}

impl TryFrom<String> for Uuid {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Uuid> for String {
    fn from(uuid: Uuid) -> Self {
        uuid.to_string()
    }
}
