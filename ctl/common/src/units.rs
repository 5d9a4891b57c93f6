//! Sizes and times with units, as people type them: `2G`, `512 MiB`, `1.5s`, `1h30m`.
//!
//! Every size is a power of 1024, however its unit is spelled: `8G`, `8GB` and `8 GiB` are the same. Case does not
//! matter. The arithmetic is exact, and nothing is rounded.

use std::fmt;

/// The most digits behind a decimal point.
const MAX_DECIMALS: usize = 9;
/// Amounts are summed in this fraction of a byte or millisecond, so that every decimal is a whole number.
const PARTS: u128 = 10u128.pow(MAX_DECIMALS as u32);

/// What is measured: the spellings of its units with their values, and how to write it.
#[derive(Debug)]
struct Dimension {
    noun: &'static str,
    units: &'static [(&'static [&'static str], u64)],
    help: &'static str,
}

/// Values in bytes.
const SIZE: Dimension = Dimension {
    noun: "size",
    units: &[
        (&["b", "byte", "bytes"], 1),
        (&["k", "kb", "ki", "kib"], 1 << 10),
        (&["m", "mb", "mi", "mib"], 1 << 20),
        (&["g", "gb", "gi", "gib"], 1 << 30),
        (&["t", "tb", "ti", "tib"], 1 << 40),
    ],
    help: "give a size like \"512M\" or \"8G\"; K, M, G and T are powers of 1024, also as MB or MiB",
};

/// Values in milliseconds.
const TIME: Dimension = Dimension {
    noun: "time",
    units: &[
        (&["ms", "msec", "millisecond", "milliseconds"], 1),
        (&["s", "sec", "secs", "second", "seconds"], 1_000),
        (&["m", "min", "mins", "minute", "minutes"], 60_000),
        (&["h", "hr", "hour", "hours"], 3_600_000),
        (&["d", "day", "days"], 86_400_000),
    ],
    help: "give a time like \"250ms\", \"10s\" or \"1h30m\"; the units are ms, s, m, h and d",
};

/// The unit in which a setting is counted.
#[derive(Clone, Copy, Debug)]
pub struct Unit {
    dimension: &'static Dimension,
    /// Its value in bytes or milliseconds.
    value: u64,
    /// Its name, as it may be written behind a number.
    pub name: &'static str,
}

/// Why a text is not an amount of a [`Unit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidAmount {
    /// What is wrong.
    pub message: String,
    /// What to write instead.
    pub help: String,
}

impl fmt::Display for InvalidAmount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.message, self.help)
    }
}

impl Unit {
    /// Bytes.
    pub const BYTES: Self = Self::new(&SIZE, 1, "bytes");
    /// 1,048,576 bytes.
    pub const MIB: Self = Self::new(&SIZE, 1 << 20, "MiB");
    /// Milliseconds.
    pub const MILLISECONDS: Self = Self::new(&TIME, 1, "ms");
    /// Seconds.
    pub const SECONDS: Self = Self::new(&TIME, 1_000, "seconds");

    const fn new(dimension: &'static Dimension, value: u64, name: &'static str) -> Self {
        Self {
            dimension,
            value,
            name,
        }
    }

    /// How many of this unit `text` is. Every number in it needs a unit; several terms are added up.
    ///
    /// # Errors
    /// The text is not a size or a duration, is beyond `u64`, or is not a whole number of this unit.
    pub fn parse(self, text: &str) -> Result<u64, InvalidAmount> {
        let Dimension { noun, help, .. } = self.dimension;
        let invalid = |what: &str| InvalidAmount {
            message: format!("\"{text}\" {what}"),
            help: (*help).into(),
        };
        if text.trim().parse::<f64>().is_ok_and(f64::is_finite) {
            return Err(invalid("has no unit"));
        }
        let parts = self.dimension.sum(text);
        let parts = parts.ok_or_else(|| invalid(&format!("is not a {noun}")))?;
        let one = u128::from(self.value) * PARTS;
        let whole = u64::try_from(parts / one).map_err(|_| invalid("is too large"))?;
        if !parts.is_multiple_of(one) {
            let (name, next) = (self.name, u128::from(whole) + 1);
            return Err(InvalidAmount {
                message: format!("\"{text}\" is not a whole number of {name}"),
                help: format!("it lies between \"{whole} {name}\" and \"{next} {name}\"; round it"),
            });
        }
        Ok(whole)
    }

    /// Like [`parse`](Self::parse), but a bare number counts in this unit: for options, which have no types.
    ///
    /// # Errors
    /// Those of `parse`, formatted as one line.
    pub fn parse_option<T: TryFrom<u64>>(self, text: &str) -> Result<T, String> {
        let amount = text.parse().or_else(|_| self.parse(text));
        let amount = amount.map_err(|invalid| invalid.to_string())?;
        T::try_from(amount).map_err(|_| format!("\"{text}\" is too large"))
    }
}

impl Dimension {
    /// The sum of the terms of `text` in [`PARTS`], saturating; `None` if it is malformed.
    fn sum(&self, text: &str) -> Option<u128> {
        let (mut rest, mut sum) = (text.trim(), 0u128);
        loop {
            let number = take(&mut rest, |c| c.is_ascii_digit() || c == '.');
            let spelled = take(&mut rest, |c| c.is_ascii_alphabetic()).to_ascii_lowercase();
            let mut units = self.units.iter();
            let (_, value) = units.find(|(spellings, _)| spellings.contains(&spelled.as_str()))?;
            sum = sum.saturating_add(decimal(number)?.saturating_mul((*value).into()));
            if rest.is_empty() {
                return Some(sum);
            }
        }
    }
}

/// Splits off the leading characters of `text` that match, and the white space behind them.
fn take<'a>(text: &mut &'a str, matches: fn(char) -> bool) -> &'a str {
    let (taken, rest) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    *text = rest.trim_start();
    taken
}

/// Digits with an optional decimal point, in [`PARTS`].
fn decimal(number: &str) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.len() > MAX_DECIMALS {
        return None;
    }
    format!("{whole}{fraction:0<MAX_DECIMALS$}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_size_is_a_power_of_1024() {
        for text in [
            "2G", "2g", "2GB", "2 GiB", "2Gi", " 2.0 gb ", "2048M", "2097152k", "1G 1024M",
        ] {
            assert_eq!(Unit::MIB.parse(text), Ok(2048), "{text}");
        }
        assert_eq!(Unit::MIB.parse(".5G"), Ok(512));
        assert_eq!(Unit::BYTES.parse("1.5T"), Ok(3 << 39));
    }

    #[test]
    fn times_add_up() {
        for text in ["90m", "1.5h", "1h30m", "1 hour 30 min", "5400s"] {
            assert_eq!(Unit::SECONDS.parse(text), Ok(5400), "{text}");
        }
        assert_eq!(Unit::MILLISECONDS.parse("0.25s"), Ok(250));
        assert_eq!(Unit::SECONDS.parse("2d"), Ok(172_800));
    }

    #[test]
    fn nothing_is_guessed_or_rounded() {
        let message = |text| Unit::MIB.parse(text).unwrap_err().message;
        for text in [
            "", "G", ".G", "-1G", "1,5G", "1.2.3G", "1e3M", "10s", "1G 5", "2 Gö", "inf",
        ] {
            assert_eq!(message(text), format!("\"{text}\" is not a size"));
        }
        assert_eq!(message("256"), "\"256\" has no unit");
        assert!(message("99999999999999999999999999T").ends_with("is too large"));
        assert_eq!(
            Unit::MIB.parse("0.1G").unwrap_err().to_string(),
            "\"0.1G\" is not a whole number of MiB: it lies between \"102 MiB\" and \"103 MiB\"; round it"
        );
        assert!(Unit::SECONDS.parse("1500ms").is_err());
        assert!(Unit::SECONDS.parse("2G").is_err());
    }

    #[test]
    fn a_bare_number_in_an_option_counts_in_the_unit() {
        assert_eq!(Unit::MIB.parse_option("256"), Ok(256u32));
        assert_eq!(Unit::MIB.parse_option("1G"), Ok(1024u32));
        assert!(Unit::MIB.parse_option::<u32>("4096T").is_err());
    }
}
