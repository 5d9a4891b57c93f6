//! What can be wrong with one direction of a link, as values that people write and scripts read.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Parts of a whole in which a probability counts.
const WHOLE: u32 = 1_000_000;
/// The longest delay or jitter that a link can have.
pub const MAX_DELAY: Duration = Duration::from_secs(60);
/// How long a reordered frame is held back unless told.
pub const HOLD: Duration = Duration::from_millis(1);

/// How likely something is, in parts per million, up to a million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct Probability(u32);

impl Probability {
    /// Whether a die that shows `face` of `2^64` says yes.
    pub fn occurs(self, face: u64) -> bool {
        let scaled = (u128::from(face) * u128::from(WHOLE)) >> 64;
        scaled < u128::from(self.0)
    }

    /// Whether it never happens.
    pub fn is_never(self) -> bool {
        self.0 == 0
    }
}

impl TryFrom<u32> for Probability {
    type Error = String;

    fn try_from(parts: u32) -> Result<Self, String> {
        if parts > WHOLE {
            return Err(format!("{parts} parts per million are more than all"));
        }
        Ok(Self(parts))
    }
}

impl FromStr for Probability {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let help = || format!("`{text}` is not a probability: write 20%, 0.5% or off");
        if text == "off" {
            return Ok(Self(0));
        }
        let number = text.strip_suffix('%').ok_or_else(help)?;
        let percent: f64 = number.trim().parse().map_err(|_| help())?;
        if !(0.0..=100.0).contains(&percent) {
            return Err(help());
        }
        // In range as checked above; a fraction of a millionth is rounded.
        Ok(Self((percent / 100.0 * f64::from(WHOLE)).round() as u32))
    }
}

impl fmt::Display for Probability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", f64::from(self.0) * 100.0 / f64::from(WHOLE))
    }
}

/// A span of time up to [`MAX_DELAY`], in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u64")]
pub struct Span(u64);

impl Span {
    /// So many seconds, up to [`MAX_DELAY`].
    pub const fn seconds(seconds: u64) -> Self {
        assert!(seconds <= MAX_DELAY.as_secs());
        Self(seconds * 1_000_000_000)
    }

    /// In nanoseconds.
    pub fn nanos(self) -> u64 {
        self.0
    }
}

impl TryFrom<Duration> for Span {
    type Error = String;

    fn try_from(duration: Duration) -> Result<Self, String> {
        if duration > MAX_DELAY {
            return Err(format!(
                "{duration:?} is too long: at most {}s",
                MAX_DELAY.as_secs()
            ));
        }
        // 60 s of nanoseconds fit by far.
        Ok(Self(duration.as_nanos() as u64))
    }
}

impl TryFrom<u64> for Span {
    type Error = String;

    fn try_from(nanos: u64) -> Result<Self, String> {
        Self::try_from(Duration::from_nanos(nanos))
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self(0));
        }
        Self::try_from(duration(text)?)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Duration::from_nanos(self.0))
    }
}

/// Splits a text before its first letter.
fn split_unit(text: &str) -> Option<(&str, &str)> {
    Some(text.split_at(text.find(|letter: char| letter.is_ascii_alphabetic())?))
}

/// A time as people write it: `250us`, `5ms`, `1.5s`, `2m`.
///
/// # Errors
/// What is wrong with it and how to write it.
pub fn duration(text: &str) -> Result<Duration, String> {
    let help = || format!("`{text}` is not a time: write 250us, 5ms, 1.5s or 2m");
    let (number, unit) = split_unit(text).ok_or_else(help)?;
    let seconds = match unit {
        "ns" => 1e-9,
        "us" => 1e-6,
        "ms" => 1e-3,
        "s" => 1.0,
        "m" => 60.0,
        _ => return Err(help()),
    };
    let number: f64 = number.trim().parse().map_err(|_| help())?;
    Duration::try_from_secs_f64(number * seconds).map_err(|_| help())
}

/// Bits a second; 0 is as fast as it goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Rate(u64);

impl Rate {
    /// Gigabit Ethernet.
    pub const GIGABIT: Self = Self(1_000_000_000);

    /// Whether there is no limit.
    pub fn is_unlimited(self) -> bool {
        self.0 == 0
    }

    /// How long so many bytes take, nanoseconds.
    pub fn time_of(self, bytes: usize) -> u64 {
        match self.0 {
            0 => 0,
            rate => {
                let nanos = bytes as u128 * 8 * 1_000_000_000 / u128::from(rate);
                u64::try_from(nanos).unwrap_or(u64::MAX)
            }
        }
    }
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let help = || format!("`{text}` is not a rate: write 56kbit, 100mbit, 1gbit or off");
        if text == "off" {
            return Ok(Self(0));
        }
        let (number, unit) = split_unit(text).ok_or_else(help)?;
        let factor = match unit {
            "bit" => 1,
            "kbit" => 1_000,
            "mbit" => 1_000_000,
            "gbit" => 1_000_000_000,
            _ => return Err(help()),
        };
        let number: u64 = number.trim().parse().map_err(|_| help())?;
        number
            .checked_mul(factor)
            .filter(|rate| *rate > 0)
            .map(Self)
            .ok_or_else(help)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("off"),
            rate if rate % 1_000_000_000 == 0 => write!(f, "{}gbit", rate / 1_000_000_000),
            rate if rate % 1_000_000 == 0 => write!(f, "{}mbit", rate / 1_000_000),
            rate if rate % 1_000 == 0 => write!(f, "{}kbit", rate / 1_000),
            rate => write!(f, "{rate}bit"),
        }
    }
}

/// The longest IP packet that passes, bytes; 0: any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct Mtu(u32);

impl Mtu {
    /// What every link carries (RFC 791, section 3.1), and the longest packet that there is.
    const RANGE: std::ops::RangeInclusive<u32> = 576..=65_535;

    /// Whether a packet of so many bytes is too long.
    pub fn is_exceeded(self, length: usize) -> bool {
        // A frame is at most 64 KiB.
        self.0 != 0 && length > self.0 as usize
    }
}

impl TryFrom<u32> for Mtu {
    type Error = String;

    fn try_from(bytes: u32) -> Result<Self, String> {
        match bytes == 0 || Self::RANGE.contains(&bytes) {
            true => Ok(Self(bytes)),
            false => Err(format!("{bytes} is no MTU: write 576 to 65535, or off")),
        }
    }
}

impl FromStr for Mtu {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.parse()) {
            ("off", _) => Ok(Self(0)),
            (_, Ok(bytes @ 1..)) => Self::try_from(bytes),
            _ => Err(format!("`{text}` is no MTU: write 576 to 65535, or off")),
        }
    }
}

/// What is wrong with one direction of a link; by default nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Faults {
    /// Nothing passes, and what was in flight is lost.
    pub cut: bool,
    /// Frames to groups are lost, but for ARP's broadcasts.
    pub no_multicast: bool,
    /// Longer IP packets are lost, and nobody is told.
    pub mtu: Mtu,
    /// How many frames are lost.
    pub loss: Probability,
    /// The share of frames that have one bit flipped.
    pub corrupt: Probability,
    /// How many of the cluster's own have one bit of their datagram flipped, and its checksum made right again.
    pub tamper: Probability,
    /// The share of frames that arrive twice.
    pub duplicate: Probability,
    /// The share of frames that are held back, so that later ones overtake them.
    pub reorder: Probability,
    /// How long a reordered frame is held back; 0 is [`HOLD`].
    pub hold: Span,
    /// How long every frame takes.
    pub delay: Span,
    /// Up to how much longer a frame takes, uniformly. Order is kept.
    pub jitter: Span,
    /// How fast the line is.
    pub rate: Rate,
}

impl Faults {
    /// Whether nothing is wrong.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        if self.cut {
            words.push("cut".to_string());
        }
        if self.no_multicast {
            words.push("no multicast".to_string());
        }
        if self.mtu != Mtu::default() {
            words.push(format!("mtu {}", self.mtu.0));
        }
        for (name, probability) in [
            ("loss", self.loss),
            ("corrupt", self.corrupt),
            ("tamper", self.tamper),
            ("duplicate", self.duplicate),
            ("reorder", self.reorder),
        ] {
            if !probability.is_never() {
                words.push(format!("{name} {probability}"));
            }
        }
        for (name, span) in [
            ("hold", self.hold),
            ("delay", self.delay),
            ("jitter", self.jitter),
        ] {
            if span.nanos() != 0 {
                words.push(format!("{name} {span}"));
            }
        }
        if !self.rate.is_unlimited() {
            words.push(format!("rate {}", self.rate));
        }
        match words.is_empty() {
            true => f.write_str("sound"),
            false => f.write_str(&words.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_write_them() {
        let percent = |text: &str| text.parse::<Probability>().map(|it| it.0);
        assert_eq!(percent("20%"), Ok(200_000));
        assert_eq!(percent("0.01%"), Ok(100));
        assert_eq!(percent("off"), Ok(0));
        for wrong in ["20", "101%", "-1%", "NaN%", "%", ""] {
            assert!(percent(wrong).is_err(), "{wrong}");
        }
        assert_eq!("1.5ms".parse::<Span>().unwrap().nanos(), 1_500_000);
        for wrong in ["5", "ms", "-5ms", "61s", "5 parsecs", "infs", ""] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
        assert_eq!("100mbit".parse::<Rate>().unwrap().time_of(125), 10_000);
        assert!("1400".parse::<Mtu>().unwrap().is_exceeded(1_401));
        assert!(!"off".parse::<Mtu>().unwrap().is_exceeded(65_535));
        for wrong in ["575", "65536", "0", "-1", ""] {
            assert!(wrong.parse::<Mtu>().is_err(), "{wrong}");
        }
        for wrong in ["0mbit", "fast", "1", "99999999999gbit"] {
            assert!(wrong.parse::<Rate>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn they_read_as_they_were_written() {
        let faults = Faults {
            cut: true,
            no_multicast: true,
            mtu: "1400".parse().unwrap(),
            loss: "12.5%".parse().unwrap(),
            delay: "5ms".parse().unwrap(),
            rate: "100mbit".parse().unwrap(),
            ..Faults::default()
        };
        assert_eq!(
            faults.to_string(),
            "cut, no multicast, mtu 1400, loss 12.5%, delay 5ms, rate 100mbit"
        );
        assert_eq!(Faults::default().to_string(), "sound");
    }

    #[test]
    fn never_and_always_are_exact() {
        let at = |parts| Probability::try_from(parts).unwrap();
        for face in [0, 1, u64::MAX / 2, u64::MAX] {
            assert!(!at(0).occurs(face));
            assert!(at(WHOLE).occurs(face));
        }
        assert!(Probability::try_from(WHOLE + 1).is_err());
        assert!(serde_json::from_str::<Faults>(r#"{"loss":1000001}"#).is_err());
        assert!(serde_json::from_str::<Faults>(r#"{"delay":60000000001}"#).is_err());
    }
}
