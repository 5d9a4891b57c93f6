//! Parses and formats sizes.

use std::fmt;

use crate::units::Unit;

const UNITS: [&str; 5] = ["bytes", "KiB", "MiB", "GiB", "TiB"];
const MIB: u64 = 1 << 20;
/// Memory and volumes are configured in MiB. Below this many, rounding could make two different ones read the same.
const MAX_EXACT_MIB: u64 = 10_000;

/// A number of bytes that is displayed in the largest binary unit that suits it, such as "4 MiB" or "1.5 GiB".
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
        let mib = self.0 / MIB;
        if self.0.is_multiple_of(MIB) && !mib.is_multiple_of(512) && mib < MAX_EXACT_MIB {
            return write!(f, "{mib} MiB");
        }
        let amount =
            |power: usize| (self.0 as f64 / (1_u64 << (10 * power)) as f64 * 10.0).round() / 10.0;
        let largest = UNITS.len() - 1;
        let power = (0..largest)
            .find(|it| amount(*it) < 1024.0)
            .unwrap_or(largest);
        let unit = if self.0 == 1 { "byte" } else { UNITS[power] };
        write!(f, "{} {unit}", amount(power))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_the_largest_unit_and_no_needless_digits() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (1, "1 byte"),
            (1_023, "1023 bytes"),
            (4_096, "4 KiB"),
            (MIB - 1, "1 MiB"),
            (4 * MIB, "4 MiB"),
            (5 * MIB / 2, "2.5 MiB"),
            (1_024 * MIB, "1 GiB"),
            (1_026 * MIB, "1026 MiB"),
            (1_536 * MIB, "1.5 GiB"),
            (30_517 * MIB, "29.8 GiB"),
            (u64::MAX, "16777216 TiB"),
        ] {
            assert_eq!(Size(bytes).to_string(), text);
        }
    }
}
