//! What a description says of its cluster beyond the manifest: the archive's entry `settings`.
//!
//! It is a list of fields, each a number, a length and a value, and the CRC-32C of them all behind it. Defaults are
//! left out, and so is an empty entry. Unknown fields are ignored.

use super::{Fault, KEY_BYTES, crc32c};
use crate::ids::BoardSet;
use crate::timing::Timing;

/// Most bytes of the entry.
pub const MAX_SETTINGS_BYTES: usize = 256;
/// Bytes of the checksum.
const CHECKSUM_BYTES: usize = size_of::<u32>();

const EDITION: u8 = 1;
const TIMEOUT: u8 = 2;
const NTP: u8 = 3;
const FORMER_KEY: u8 = 4;
const FORMER_TIMEOUT: u8 = 5;
const DATE: u8 = 6;
const LINKS: u8 = 7;
const ESCAPE: u8 = 8;
const ENCRYPT: u8 = 9;
const NO_SPECTRE_MITIGATIONS: u8 = 10;

/// What the entry says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Which edition of the description it is; a later one has a higher number. Zero: they are not counted.
    pub edition: u32,
    /// The IPv4 address of the server that boards ask for the time of day (NTP), if there is one.
    pub ntp: Option<[u8; 4]>,
    /// When the newest file of those that it was made of was written, seconds since 1970 (UTC), than which no board can
    /// be earlier. Zero: nobody knows.
    pub date: u32,
    /// How patient the cluster is to be.
    pub pace: Timing,
    /// How patient it may have been before.
    pub former_pace: Timing,
    /// Which boards have a second network card, on a link that is the cluster's own.
    pub links: BoardSet,
    /// The escape key of boards' own consoles, as the byte that a terminal sends; none: Ctrl-].
    pub escape: Option<u8>,
    /// Whether streams are encrypted, and tools that cannot encrypt are refused.
    pub encrypt: bool,
    /// The cluster's former key, while boards are packed anew with another.
    pub former_key: Option<[u8; KEY_BYTES]>,
    /// Whether boards mitigate Spectre.
    pub spectre_mitigations: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            edition: 0,
            ntp: None,
            date: 0,
            pace: Timing::DEFAULT,
            former_pace: Timing::DEFAULT,
            links: BoardSet::default(),
            escape: None,
            encrypt: false,
            former_key: None,
            spectre_mitigations: true,
        }
    }
}

impl Settings {
    /// The same without the fields that follow from the configuration's history, and not from its contents.
    #[must_use]
    pub fn without_history(&self) -> Self {
        Self {
            edition: 0,
            date: 0,
            former_pace: Timing::DEFAULT,
            former_key: None,
            ..*self
        }
    }

    /// Writes the entry's bytes. Returns how many there are: none if there is nothing to say.
    #[must_use]
    pub fn encode(&self, to: &mut [u8; MAX_SETTINGS_BYTES]) -> usize {
        let mut used = 0;
        let mut field = |number: u8, value: &[u8]| {
            // Values are a few bytes long.
            to[used..used + 2].copy_from_slice(&[number, value.len() as u8]);
            to[used + 2..used + 2 + value.len()].copy_from_slice(value);
            used += 2 + value.len();
        };
        if self.edition != 0 {
            field(EDITION, &self.edition.to_le_bytes());
        }
        if self.pace != Timing::DEFAULT {
            field(TIMEOUT, &self.pace.milliseconds().to_le_bytes());
        }
        if self.former_pace != Timing::DEFAULT {
            let ms = self.former_pace.milliseconds();
            field(FORMER_TIMEOUT, &ms.to_le_bytes());
        }
        if let Some(server) = self.ntp {
            field(NTP, &server);
        }
        if self.date != 0 {
            field(DATE, &self.date.to_le_bytes());
        }
        if !self.links.is_empty() {
            field(LINKS, &self.links.0.to_le_bytes());
        }
        if let Some(key) = self.escape {
            field(ESCAPE, &[key]);
        }
        if self.encrypt {
            field(ENCRYPT, &[]);
        }
        if let Some(key) = &self.former_key {
            field(FORMER_KEY, key);
        }
        if !self.spectre_mitigations {
            field(NO_SPECTRE_MITIGATIONS, &[]);
        }
        if used == 0 {
            return 0;
        }
        let sum = crc32c(&to[..used]).to_le_bytes();
        to[used..used + CHECKSUM_BYTES].copy_from_slice(&sum);
        used + CHECKSUM_BYTES
    }

    /// Reads the entry's bytes.
    ///
    /// # Errors
    /// They are not those that were packed.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let (mut fields, sum) = bytes
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or(Fault::Missing)?;
        let (said, found) = (u32::from_le_bytes(*sum), crc32c(fields));
        let damaged = Fault::Checksum { said, found };
        if said != found {
            return Err(damaged);
        }
        let pace = |bytes| Timing::new(u16::from_le_bytes(bytes)).ok_or(damaged);
        let mut settings = Self::default();
        while let [number, length, rest @ ..] = fields {
            let (value, rest) = rest.split_at_checked((*length).into()).ok_or(damaged)?;
            match (*number, value) {
                (EDITION, &[a, b, c, d]) => settings.edition = u32::from_le_bytes([a, b, c, d]),
                (DATE, &[a, b, c, d]) => settings.date = u32::from_le_bytes([a, b, c, d]),
                (NTP, &[a, b, c, d]) => settings.ntp = Some([a, b, c, d]),
                (TIMEOUT, &[a, b]) => settings.pace = pace([a, b])?,
                (FORMER_TIMEOUT, &[a, b]) => settings.former_pace = pace([a, b])?,
                (LINKS, &[a, b, c, d, e, f, g, h]) => {
                    settings.links = BoardSet(u64::from_le_bytes([a, b, c, d, e, f, g, h]));
                }
                (ESCAPE, &[key]) => settings.escape = Some(key),
                (ENCRYPT, []) => settings.encrypt = true,
                (FORMER_KEY, key) if key.len() == KEY_BYTES => {
                    settings.former_key = key.try_into().ok();
                }
                (NO_SPECTRE_MITIGATIONS, []) => settings.spectre_mitigations = false,
                (1..=NO_SPECTRE_MITIGATIONS, _) => return Err(damaged),
                _ => {}
            }
            fields = rest;
        }
        fields.is_empty().then_some(settings).ok_or(damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(settings: &Settings) -> std::vec::Vec<u8> {
        let mut room = [0; MAX_SETTINGS_BYTES];
        let length = settings.encode(&mut room);
        room[..length].to_vec()
    }

    #[test]
    fn settings_come_back_and_nothing_takes_no_room() {
        let settings = Settings {
            edition: 7,
            ntp: Some([10, 7, 0, 254]),
            date: 1_798_070_400,
            pace: Timing::new(1_000).unwrap(),
            former_pace: Timing::new(10_000).unwrap(),
            links: BoardSet(0b101),
            escape: Some(0x0f),
            encrypt: true,
            former_key: Some([7; KEY_BYTES]),
            spectre_mitigations: false,
        };
        assert_eq!(Settings::decode(&encoded(&settings)), Ok(settings));
        assert_eq!(encoded(&Settings::default()), []);
    }

    #[test]
    fn only_turning_mitigations_off_takes_a_field() {
        let bytes = encoded(&Settings {
            spectre_mitigations: false,
            ..Settings::default()
        });
        assert_eq!(bytes[..bytes.len() - CHECKSUM_BYTES], [10, 0]);
    }

    #[test]
    fn a_later_field_is_passed_over_and_damage_is_seen() {
        let mut bytes = std::vec![200, 2, 1, 1, EDITION, 4, 9, 0, 0, 0];
        bytes.extend(crc32c(&bytes).to_le_bytes());
        assert_eq!(
            Settings::decode(&bytes).map(|settings| settings.edition),
            Ok(9)
        );
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert!(Settings::decode(&damaged).is_err(), "byte {at}");
        }
        let mut short = std::vec![EDITION, 2, 9, 0];
        short.extend(crc32c(&short).to_le_bytes());
        assert!(Settings::decode(&short).is_err());
    }
}
