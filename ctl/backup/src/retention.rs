//! Which backups of one guest stay.

use hearth_client::backup_schedule::CLOCK_TOLERANCE_S;
use hearth_pack::backup::Retention;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

/// Gives a date's year, and its day, week or month in that.
type PeriodOf = fn(Date) -> (i16, i16);

/// For each of these times, newest backup first, whether it stays. All are in seconds since 1970.
///
/// Days, weeks and months count only if they have a backup, so no pause and no jump of the clock expires anything.
pub fn kept(times: &[u64], keep: Retention, now: u64, zone: &TimeZone) -> Vec<bool> {
    // One from the future stays until its time has come, and takes nobody's place meanwhile.
    let is_future = |time: u64| time > now + CLOCK_TOLERANCE_S;
    let mut kept: Vec<_> = (0..)
        .zip(times)
        .map(|(at, time)| at < keep.last || is_future(*time))
        .collect();
    let rules: [(u32, PeriodOf); 3] = [
        (keep.daily, |it| (it.year(), it.day_of_year())),
        (keep.weekly, |it| {
            (it.iso_week_date().year(), it.iso_week_date().week().into())
        }),
        (keep.monthly, |it| (it.year(), it.month().into())),
    ];
    for (count, period_of) in rules {
        let dates = times.iter().enumerate().filter(|it| !is_future(*it.1));
        let mut periods: Vec<_> = dates
            .filter_map(|(at, time)| {
                let date = zone
                    .to_datetime(Timestamp::from_second(time.cast_signed()).ok()?)
                    .date();
                Some((std::cmp::Reverse(period_of(date)), at))
            })
            .collect();
        periods.sort_unstable();
        periods.dedup_by_key(|it| it.0);
        for (_, at) in periods.into_iter().take(count as usize) {
            kept[at] = true;
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    fn time(text: &str) -> u64 {
        text.parse::<Timestamp>()
            .unwrap()
            .as_second()
            .cast_unsigned()
    }

    const DAY: u64 = 86_400;
    const DAILY: Retention = Retention {
        last: 1,
        daily: 3,
        weekly: 0,
        monthly: 0,
    };

    fn survivors(times: &[u64], keep: Retention, now: u64) -> Vec<u64> {
        let kept = kept(times, keep, now, &berlin());
        times
            .iter()
            .zip(kept)
            .filter(|it| it.1)
            .map(|it| *it.0)
            .collect()
    }

    #[test]
    fn pruning_every_night_for_a_year_keeps_what_the_rules_say() {
        let keep = Retention {
            last: 3,
            daily: 7,
            weekly: 4,
            monthly: 6,
        };
        let (first, mut times) = (time("2026-01-01T02:00Z"), Vec::new());
        for day in 0..365 {
            times.insert(0, first + day * DAY);
            times = survivors(&times, keep, times[0]);
        }
        let days = [
            "12-31", "12-30", "12-29", "12-28", "12-27", "12-26", "12-25", "12-20", "12-13",
        ];
        let months = ["11-30", "10-31", "09-30", "08-31", "07-31"];
        let expected = days
            .iter()
            .chain(&months)
            .map(|it| time(&format!("2026-{it}T02:00Z")));
        assert_eq!(times, Vec::from_iter(expected));
    }

    #[test]
    fn a_day_of_25_hours_is_one_day() {
        let times = ["25T22:30", "24T22:30", "24T21:30", "23T12:00", "22T12:00"];
        let times = times.map(|it| time(&format!("2026-10-{it}Z")));
        assert_eq!(
            survivors(&times, DAILY, times[0]),
            [times[0], times[2], times[3]]
        );
    }

    #[test]
    fn a_clock_that_jumps_expires_nothing_of_value() {
        let now = time("2026-06-10T12:00Z");
        let sound = [now, now - DAY, now - 2 * DAY];
        assert_eq!(survivors(&sound, DAILY, now + 9_999 * DAY), sound);
        assert_eq!(survivors(&sound, DAILY, 0), sound);
        // Backups that were made while the clock was ahead, and while it was back in 1970.
        let ahead = [
            now,
            now + 902 * DAY,
            now + 901 * DAY,
            now + 900 * DAY,
            sound[1],
            sound[2],
        ];
        assert_eq!(survivors(&ahead, DAILY, now), ahead);
        let behind = [3 * DAY, 2 * DAY, DAY, sound[0], sound[1], sound[2]];
        assert_eq!(
            survivors(&behind, DAILY, now),
            [&behind[..1], &sound].concat()
        );
    }
}
