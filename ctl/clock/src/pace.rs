//! How fast a lab's time may go.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::page::{FULL_PACE, Timebase};
use super::service::AHEAD;

/// This machine's pace, in the parts that a lab's is told in.
const WHOLE: u16 = 1000;

/// How fast a lab's time may go, against this machine's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Pace {
    /// It is this machine's time, even if boards get no core.
    Real,
    /// As fast as boards are served, and no faster than this part of this machine's.
    Served {
        /// From 1 to `WHOLE`, which is this machine's.
        most: u16,
    },
}

impl Default for Pace {
    fn default() -> Self {
        Self::Served { most: WHOLE }
    }
}

impl Pace {
    /// The most that it can be, against this machine's.
    pub fn most(self) -> f64 {
        match self {
            Self::Real => 1.0,
            Self::Served { most } => f64::from(most) / f64::from(WHOLE),
        }
    }

    /// How the lab's time goes on from that moment of this machine's clock and of its own, if nobody waits for a core.
    pub fn timebase(self, real: u64, lab: u64) -> Timebase {
        Timebase {
            real,
            lab,
            limit: match self {
                Self::Real => u64::MAX,
                Self::Served { .. } => lab + AHEAD,
            },
            // It is between 0 and 1.
            pace: (self.most() * FULL_PACE as f64) as u64,
        }
    }
}

impl FromStr for Pace {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.trim().parse::<f64>().ok();
        let most = match text.split_once('/') {
            _ if text == "real" => return Ok(Self::Real),
            Some((over, under)) => number(over)
                .zip(number(under))
                .map(|(over, under)| over / under),
            None => number(text),
        };
        let most = most.map(|most| (most * f64::from(WHOLE)).round());
        let most = most.filter(|most| (1.0..=WHOLE.into()).contains(most));
        let help = || {
            format!(
                "a pace is a part of this machine's, such as 1/4 or 0.5, from 1/{WHOLE} to 1; or `real`"
            )
        };
        // It is between 1 and 1000.
        let served = |most| Self::Served { most: most as u16 };
        most.map(served).ok_or_else(help)
    }
}

impl TryFrom<String> for Pace {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Pace> for String {
    fn from(pace: Pace) -> Self {
        pace.to_string()
    }
}

impl fmt::Display for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Real => f.write_str("real"),
            Self::Served { .. } => write!(f, "{}", self.most()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paces_are_read_and_written() {
        let served = |most| Ok(Pace::Served { most });
        assert_eq!("1/4".parse(), served(250));
        assert_eq!("0.5".parse(), served(500));
        assert_eq!("1".parse(), served(1000));
        assert_eq!("real".parse(), Ok(Pace::Real));
        for wrong in [
            "", "0", "2", "-1", "1/0", "0/0", "1/3000", "fast", "nan", "inf",
        ] {
            assert!(wrong.parse::<Pace>().is_err(), "{wrong}");
        }
        for pace in ["real", "0.25", "1"] {
            assert_eq!(pace.parse::<Pace>().unwrap().to_string(), pace);
        }
    }
}
