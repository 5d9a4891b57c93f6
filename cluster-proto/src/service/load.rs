//! How busy a board and its guests are. `docs/how-to/load.md` says what the numbers mean.
//!
//! - [`Totals`] are what a board has counted since it began; it is asked for them again and again, and
//!   [`BoardLoad::between`] works out what was so in between.
//! - [`BoardLoad`] is that, small enough to be sent to the leader all the time. [`LoadHistories`] are the last minutes
//!   of it, for people.
//! - [`Counts`] are what was counted of a board or a guest, all of it, for who keeps books.

use heapless::Vec;

use crate::ids::{GuestId, Span};
use crate::limits::BOARD_GUESTS;
use crate::wire::codec::record;

/// A board looks so often how busy it is, and tells its leader.
pub const PERIOD: Span = Span::millis(3_000);
/// Who has said nothing for so long is not known to be busy or idle.
pub const STALE: Span = Span(3 * PERIOD.0);
/// So many periods are kept, for people to see.
pub const POINTS: usize = 60;
/// A point of a [`LoadHistory`] counts the processor in parts of a core; so many are one.
pub const PARTS: u32 = 32;
/// Reasons for which frames are dropped, at most.
pub const REASONS: usize = 24;

/// What a board has counted since it began, by its own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Its cores.
    pub cores: u16,
    /// How long they waited for something to do, added up.
    pub idle: Span,
    /// Memory that nobody has.
    pub memory_free_mib: u32,
    /// Its guests.
    pub guests: Vec<GuestTotals, BOARD_GUESTS>,
}

/// What a board has counted of a guest since that came to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuestTotals {
    /// Which.
    pub guest: GuestId,
    /// How long its vCPUs ran, added up.
    pub used: Span,
    /// How long they waited for a core, added up.
    pub waited: Span,
}

record! {
    /// How busy a guest was for a period, in thousandths of one core.
    GuestLoad {
        /// Which.
        guest: GuestId,
        /// What its vCPUs had of the cores, all together.
        used: u16,
        /// What they waited for a core while others ran, all together.
        waited: u16,
    }
}

record! {
    /// How busy a board was for a period, with its guests.
    BoardLoad {
        /// Its cores.
        cores: u16,
        /// What was used of them, all together, in thousandths of one: by guests and by the board itself.
        used: u16,
        /// Memory that nobody has.
        memory_free_mib: u32,
        /// Its guests.
        guests: Vec<GuestLoad, BOARD_GUESTS>,
    }
}

/// The most that a [`BoardLoad`] takes up, encoded, bytes.
pub const MAX_LOAD: usize = 2 + 2 + 4 + 2 + BOARD_GUESTS * 6;

/// So much of a span, in thousandths.
fn thousandths(part: Span, of: Span) -> u16 {
    let parts = u128::from(part.0) * 1_000 / u128::from(of.0.max(1));
    u16::try_from(parts).unwrap_or(u16::MAX)
}

/// What was added to a total; one that has begun anew is all new.
fn growth(before: Span, now: Span) -> Span {
    Span(now.0.checked_sub(before.0).unwrap_or(now.0))
}

impl BoardLoad {
    /// What was so between two looks that are `span` apart.
    #[must_use]
    pub fn between(before: &Totals, now: &Totals, span: Span) -> Self {
        let all = Span(span.0.saturating_mul(now.cores.into()));
        let used = Span(all.0.saturating_sub(growth(before.idle, now.idle).0));
        let guests = now.guests.iter().map(|it| {
            let known = before.guests.iter().find(|known| known.guest == it.guest);
            let (used, waited) = known.map_or((Span(0), Span(0)), |it| (it.used, it.waited));
            GuestLoad {
                guest: it.guest,
                used: thousandths(growth(used, it.used), span),
                waited: thousandths(growth(waited, it.waited), span),
            }
        });
        Self {
            cores: now.cores,
            used: thousandths(used, span),
            memory_free_mib: now.memory_free_mib,
            guests: guests.collect(),
        }
    }

    /// What is used of all cores, in thousandths.
    #[must_use]
    pub fn busy(&self) -> u16 {
        self.used / self.cores.max(1)
    }

    /// A guest's part.
    #[must_use]
    pub fn guest(&self, guest: GuestId) -> Option<&GuestLoad> {
        self.guests.iter().find(|it| it.guest == guest)
    }
}

record! {
    /// What was used of the cores over the last periods, the newest last, each in [`PARTS`] of a core; the largest
    /// number is that or more.
    LoadHistory {
        /// By which guest; none: by all, and the board itself.
        guest: Option<GuestId>,
        /// Period by period.
        points: Vec<u8, POINTS>,
    }
}

/// Those of a board and its guests.
pub type LoadHistories = Vec<LoadHistory, { BOARD_GUESTS + 1 }>;

/// The most that they take up, encoded, bytes.
pub const MAX_HISTORIES: usize = 2 + (BOARD_GUESTS + 1) * (1 + 2 + 2 + POINTS);

/// Takes a period into the courses. Who is not there any more has none.
pub fn record_period(courses: &mut LoadHistories, load: &BoardLoad) {
    let now = |guest: Option<GuestId>| match guest {
        None => Some(load.used),
        Some(guest) => load.guest(guest).map(|it| it.used),
    };
    courses.retain(|course| now(course.guest).is_some());
    let guests = load.guests.iter().map(|it| Some(it.guest));
    for guest in [None].into_iter().chain(guests) {
        if !courses.iter().any(|course| course.guest == guest) {
            let points = Vec::new();
            // There is one for each guest of a board, and one more.
            let _ = courses.push(LoadHistory { guest, points });
        }
    }
    for course in courses {
        if course.points.is_full() {
            course.points.remove(0);
        }
        let parts = u32::from(now(course.guest).unwrap_or(0)) * PARTS / 1_000;
        let _ = course.points.push(parts.min(u8::MAX.into()) as u8);
    }
}

record! {
    /// Frames that were dropped for one reason.
    Dropped {
        /// Which, by its number in the table of `docs/reference/messages.md`.
        reason: u8,
        /// How many.
        frames: u64,
    }
}

record! {
    /// What was counted of a board since it began, or of a guest since it came to its board.
    Counts {
        /// How long the cores worked for it, added up, microseconds.
        used_us: u64,
        /// How long it waited for a core, added up, microseconds. A board never does.
        waited_us: u64,
        /// Frames that it sent, those that were dropped included.
        frames_sent: u64,
        /// Their bytes.
        bytes_sent: u64,
        /// Frames that it got.
        frames_received: u64,
        /// Their bytes.
        bytes_received: u64,
        /// Reads of its disks that succeeded.
        reads: u64,
        /// Their bytes.
        bytes_read: u64,
        /// Writes to its disks that succeeded.
        writes: u64,
        /// Their bytes.
        bytes_written: u64,
        /// What its disks failed to do.
        disk_errors: u64,
        /// Frames that were dropped, from it or on their way to it; of each reason that there was.
        dropped: Vec<Dropped, REASONS>,
    }
}

/// The most that [`Counts`] take up, encoded, bytes.
pub const MAX_COUNTS: usize = 11 * 8 + 2 + REASONS * 9;

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: GuestId = GuestId(3);
    const JOB: GuestId = GuestId(9);

    fn totals(idle: u64, guests: &[(GuestId, u64, u64)]) -> Totals {
        let guests = guests.iter().map(|&(guest, used, waited)| GuestTotals {
            guest,
            used: Span::millis(used),
            waited: Span::millis(waited),
        });
        Totals {
            cores: 2,
            idle: Span::millis(idle),
            memory_free_mib: 100,
            guests: guests.collect(),
        }
    }

    #[test]
    fn a_load_is_what_was_added() {
        let before = totals(10_000, &[(WEB, 5_000, 100)]);
        let now = totals(11_000, &[(WEB, 5_500, 400), (JOB, 1_000, 0)]);
        let load = BoardLoad::between(&before, &now, Span::millis(2_000));
        assert_eq!((load.cores, load.used, load.busy()), (2, 1_500, 750));
        let of = |guest| load.guest(guest).map(|it| (it.used, it.waited));
        assert_eq!(of(WEB), Some((250, 150)));
        assert_eq!(of(JOB), Some((500, 0)), "it came meanwhile");
        // One that was made anew has begun to count anew.
        let again = totals(15_000, &[(WEB, 200, 0)]);
        let load = BoardLoad::between(&now, &again, Span::millis(2_000));
        assert_eq!(load.guests.len(), 1);
        assert_eq!((load.used, load.guests[0].used), (0, 100));
    }

    #[test]
    fn no_clock_makes_a_load_that_cannot_be_told() {
        let most = totals(0, &[(WEB, u64::MAX / 1_000, u64::MAX / 1_000)]);
        for span in [Span(0), Span(1), Span(u64::MAX)] {
            let load = BoardLoad::between(&totals(0, &[]), &most, span);
            assert_eq!(load.guests.len(), 1);
        }
    }

    #[test]
    fn a_course_goes_back_so_far_and_ends_with_its_guest() {
        let mut courses = LoadHistories::new();
        let mut load = BoardLoad::between(
            &totals(0, &[]),
            &totals(0, &[(WEB, 1_000, 0)]),
            Span::millis(1_000),
        );
        record_period(&mut courses, &load);
        load.guests[0].used = 500;
        for _ in 0..POINTS {
            record_period(&mut courses, &load);
        }
        assert_eq!(courses.len(), 2);
        assert_eq!(courses[0].points[..], [64; POINTS]);
        assert_eq!(courses[1].points[..], [16; POINTS]);
        load.guests[0].guest = JOB;
        load.used = u16::MAX;
        record_period(&mut courses, &load);
        assert_eq!(courses.len(), 2);
        assert_eq!(
            (courses[1].guest, &courses[1].points[..]),
            (Some(JOB), &[16][..])
        );
        assert_eq!(courses[0].points.last(), Some(&u8::MAX));
    }
}
