//! Local time: formats timestamps, and parses the arguments of `--since` and `--until`.

use std::str::FromStr;

use hearth_client::Result;
use hearth_client::clock::timestamp;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use lab_clock::instant;

/// For the help of options that take a [`TimeSpec`].
pub const FORMATS: &str = "\
TIME is a time of day (02:00 means the most recent one), a date and a time (\"2026-12-20 02:00\"), or an age (45s, \
90m, 2h, 3d). Times are local; TZ sets the zone.";

/// The units of an age, with their seconds.
const AGE_UNITS: [(&str, u64); 4] = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400)];

/// A time zone and the present time, which is a lab's once the process has connected to one.
#[derive(Clone, Debug)]
pub struct LocalTime {
    zone: TimeZone,
    now: Timestamp,
}

impl LocalTime {
    /// Now, in the time zone of this machine, or that of `TZ`.
    pub fn now() -> Self {
        let now = u64::try_from(instant::since_epoch().as_millis()).unwrap_or(u64::MAX);
        Self::at(now, TimeZone::system())
    }

    fn at(now: u64, zone: TimeZone) -> Self {
        let now = timestamp(now);
        Self { zone, now }
    }

    /// Formats milliseconds since 1970 as a time of day, with the date unless it is today.
    pub fn show(&self, unix_ms: u64) -> String {
        let shown = self.zone.to_datetime(timestamp(unix_ms));
        let format = match shown.date() == self.today() {
            true => "%H:%M:%S",
            false => "%Y-%m-%d %H:%M:%S",
        };
        shown.strftime(format).to_string()
    }

    fn today(&self) -> Date {
        self.zone.to_datetime(self.now).date()
    }

    /// Converts a local time. One that daylight saving skips counts as an hour later, and a repeated one as its first
    /// occurrence.
    fn timestamp(&self, shown: DateTime) -> Timestamp {
        let found = self.zone.to_timestamp(shown);
        // This fails only at the ends of the calendar.
        found.unwrap_or(Timestamp::MAX)
    }
}

/// Converts to milliseconds since 1970, saturating at zero.
fn unix_ms(moment: Timestamp) -> u64 {
    u64::try_from(moment.as_millisecond()).unwrap_or(0)
}

/// A point in time as an option gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimeSpec {
    /// This many seconds ago.
    Ago(u64),
    /// The latest occurrence of this time of day.
    TimeOfDay(Time),
    /// A local date and time.
    Civil(DateTime),
    /// A date and time with a UTC offset.
    Exact(Timestamp),
}

impl FromStr for TimeSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let (number, unit) = text.split_at(digits);
        let unit = AGE_UNITS.iter().find(|it| it.0 == unit);
        if let (Ok(number), Some((_, seconds))) = (number.parse::<u64>(), unit) {
            return Ok(Self::Ago(number.saturating_mul(*seconds)));
        }
        let time = ["%H:%M", "%H:%M:%S"];
        let mut times = time.iter().map(|format| Time::strptime(format, text));
        if let Some(time) = times.find_map(Result::ok) {
            return Ok(Self::TimeOfDay(time));
        }
        if let Ok(exact) = text.parse::<Timestamp>() {
            return Ok(Self::Exact(exact));
        }
        // A date without a time means the start of that day.
        let shown = text.parse::<DateTime>().map(Self::Civil);
        let help = "give 02:00, \"2026-12-20 02:00\", or an age such as 90m, 2h or 3d";
        shown.map_err(|_| help.to_string())
    }
}

impl TimeSpec {
    /// Converts to milliseconds since 1970. A time of day means its latest occurrence.
    pub fn resolve(&self, local: &LocalTime) -> u64 {
        unix_ms(match self {
            Self::Ago(seconds) => {
                let now = unix_ms(local.now);
                return now.saturating_sub(seconds.saturating_mul(1_000));
            }
            Self::TimeOfDay(time) => {
                let today = local.today();
                let found = local.timestamp(today.to_datetime(*time));
                if found <= local.now {
                    found
                } else {
                    let yesterday = today.yesterday().unwrap_or(today);
                    local.timestamp(yesterday.to_datetime(*time))
                }
            }
            Self::Civil(shown) => local.timestamp(*shown),
            Self::Exact(moment) => *moment,
        })
    }

    /// Like [`resolve`](Self::resolve), for the end of a period: a time of day means its first occurrence from `since`
    /// on.
    pub fn resolve_end(&self, local: &LocalTime, since: Option<u64>) -> u64 {
        let (Self::TimeOfDay(time), Some(since)) = (self, since) else {
            return self.resolve(local);
        };
        let begin = timestamp(since);
        let day = local.zone.to_datetime(begin).date();
        let found = local.timestamp(day.to_datetime(*time));
        unix_ms(if found >= begin {
            found
        } else {
            let next = day.tomorrow().unwrap_or(day);
            local.timestamp(next.to_datetime(*time))
        })
    }
}

#[cfg(test)]
mod tests {
    use hearth_client::clock::rfc3339;

    use super::*;

    /// 2026-12-21, 05:28:15.250 UTC, an hour later in Berlin.
    const NOW: u64 = 1_797_830_895_250;
    const HOUR: u64 = 3_600_000;

    fn berlin() -> LocalTime {
        // A POSIX rule needs no time zone database (POSIX.1-2024, 8.3).
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        LocalTime::at(NOW, zone)
    }

    fn read(text: &str) -> String {
        let moment: TimeSpec = text.parse().unwrap();
        rfc3339(moment.resolve(&berlin()))
    }

    #[test]
    fn a_moment_is_shown_in_local_time_with_its_date_if_it_is_another() {
        let local = berlin();
        assert_eq!(local.show(NOW), "06:28:15");
        assert_eq!(local.show(NOW - 6 * HOUR), "00:28:15");
        assert_eq!(local.show(NOW - 7 * HOUR), "2026-12-20 23:28:15");
        assert_eq!(rfc3339(NOW), "2026-12-21T05:28:15.250Z");
    }

    #[test]
    fn moments_are_read_as_people_write_them() {
        assert_eq!(read("02:00"), "2026-12-21T01:00:00.000Z");
        assert_eq!(read("06:28:15"), "2026-12-21T05:28:15.000Z");
        assert_eq!(read("06:29"), "2026-12-20T05:29:00.000Z", "yesterday's");
        assert_eq!(read("2026-12-20 02:00"), "2026-12-20T01:00:00.000Z");
        assert_eq!(read("2026-07-01"), "2026-06-30T22:00:00.000Z", "in summer");
        assert_eq!(read(&rfc3339(NOW)), rfc3339(NOW));
        assert_eq!(
            read("2026-12-21T06:00:00+01:00"),
            "2026-12-21T05:00:00.000Z"
        );
        assert_eq!(read("45s"), "2026-12-21T05:27:30.250Z");
        assert_eq!(read("90m"), "2026-12-21T03:58:15.250Z");
        assert_eq!(read("3d"), "2026-12-18T05:28:15.250Z");
        assert_eq!(read("9999999999999999999d"), "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn what_is_no_moment_is_refused() {
        for wrong in [
            "",
            "h",
            "2",
            "2w",
            "25:00",
            "-2h",
            "yesterday",
            "2026-13-01",
            "1.5h",
        ] {
            assert!(wrong.parse::<TimeSpec>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_end_lies_behind_its_beginning() {
        let local = berlin();
        let span = |since: &str, until: &str| {
            let since = since.parse::<TimeSpec>().unwrap().resolve(&local);
            let until = until.parse::<TimeSpec>().unwrap();
            (until.resolve_end(&local, Some(since)) - since) / HOUR
        };
        assert_eq!(span("22:00", "02:00"), 4);
        assert_eq!(span("05:00", "07:00"), 2, "that is yet to come");
        assert_eq!(span("2026-12-18 01:00", "03:00"), 2);
        assert_eq!(span("5h", "2h"), 3);
    }
}
