//! Decides when the pool is scrubbed, and how fast. The pool itself reads, verifies and sums.
//!
//! A pass over everything starts each month, and its cursor is kept in the pool. A check of one volume, or the summing
//! of what a conversion has taken over, interrupts it. After each step a pass rests for a multiple of the time that the
//! step took, so its share is the same on a slow card as on a fast disk.
//!
//! The list of bad blocks is in RAM. The pool only records that there are any, and the next boot searches again.

use core::ops::Range;

use cluster_proto::service::datasets::ScrubReport;
use storage::VolumeName;
use storage::dataset_info::Role;
use storage::requests::Requests;
use storage::{Error, Name, POOL_METADATA_BYTES, Properties, ScrubCursor, ScrubScope, Scrubbed};

use super::growth::save_beside_request;
use crate::time::{self, AT_ONCE, Ticks};
use crate::{alert, info};

/// The time from the end of one whole pass to the start of the next.
pub const PERIOD_S: u32 = 30 * 24 * 60 * 60;
const HOUR_S: u32 = 60 * 60;
/// How often an idle scrubber looks at the calendar. It is also the time that guests get for themselves after a boot.
const CALENDAR_US: u64 = 60_000_000;
/// The progress is saved after this many bytes.
const SAVE_BYTES: u64 = 64 << 20;
/// A step ends when it has read something, or has walked the trees for this long.
const MAX_WALK_US: u64 = 1_000;
/// The longest rest, so that a pass ends even on a disk that is always busy.
const MAX_REST_US: u64 = 500_000;

/// The rest after a step, in multiples of its duration: if the queue has had no request since the last step, or else.
struct Pace {
    idle: u64,
    busy: u64,
}

const MONTHLY: Pace = Pace { idle: 7, busy: 31 };
const URGENT: Pace = Pace { idle: 1, busy: 7 };
const REQUESTED: Pace = Pace { idle: 0, busy: 4 };

/// What a step has found.
pub enum Finding {
    /// These blocks of a dataset are bad.
    Damaged { dataset: Name, blocks: Range<u32> },
    /// A requested check of this volume and its snapshots, or of everything, has ended without a bad block.
    Clean(Option<VolumeName>),
}

#[derive(Clone, Copy)]
struct Pass {
    cursor: ScrubCursor,
    checked_bytes: u64,
    bad_blocks: u64,
}

impl Pass {
    fn start(queue: &mut Requests, scope: ScrubScope) -> Self {
        Self {
            cursor: queue.with_pool(|pool, _| pool.start_scrub(scope)),
            checked_bytes: 0,
            bad_blocks: 0,
        }
    }
}

/// What the pool's metadata holds: `since` 4, whether a pass ended then 1, whether one is running 1, `has_damage` 1,
/// the request to grow 1, that pass's checked bytes 8, bad blocks 8 and cursor 24, and `uptime_hours` 4.
struct Saved {
    /// When the last whole pass ended, or the pool was first seen, in seconds since 1970; 0 for a new pool.
    since: u32,
    has_finished: bool,
    whole: Option<Pass>,
    has_damage: bool,
    /// The uptime since then. A board without a clock starts at the same date after each boot.
    uptime_hours: u32,
}

impl Saved {
    const CURSOR: usize = 24;
    const UPTIME: usize = Self::CURSOR + ScrubCursor::BYTES;

    fn decode(bytes: &[u8; POOL_METADATA_BYTES]) -> Self {
        let word = |at: usize| u64::from_le_bytes(bytes.as_chunks().0[at]);
        let cursor = bytes[Self::CURSOR..]
            .first_chunk()
            .filter(|_| bytes[5] != 0);
        Self {
            since: word(0) as u32,
            has_finished: bytes[4] != 0,
            has_damage: bytes[6] != 0,
            uptime_hours: word(Self::UPTIME / 8) as u32,
            whole: cursor.map(|it| Pass {
                cursor: ScrubCursor::from_bytes(it),
                checked_bytes: word(1),
                bad_blocks: word(2),
            }),
        }
    }

    fn encode(&self) -> [u8; POOL_METADATA_BYTES] {
        let mut bytes = [0; _];
        bytes[..4].copy_from_slice(&self.since.to_le_bytes());
        bytes[4] = self.has_finished.into();
        bytes[6] = self.has_damage.into();
        bytes[Self::UPTIME..][..4].copy_from_slice(&self.uptime_hours.to_le_bytes());
        if let Some(pass) = &self.whole {
            bytes[5] = 1;
            bytes[8..16].copy_from_slice(&pass.checked_bytes.to_le_bytes());
            bytes[16..24].copy_from_slice(&pass.bad_blocks.to_le_bytes());
            bytes[Self::CURSOR..][..ScrubCursor::BYTES].copy_from_slice(&pass.cursor.to_bytes());
        }
        bytes
    }
}

enum Request {
    Everything,
    Volume(VolumeName, Pass),
}

/// The search for bad blocks that were listed before this boot, or under a dataset that is gone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Due,
    Running,
    Done,
}

pub struct Scrubber {
    saved: Saved,
    must_save: bool,
    request: Option<Request>,
    summing: Option<Pass>,
    /// What was unverified when the last summing pass started. Unreadable blocks stay so.
    unverified_before: u64,
    last: ScrubReport,
    search: Search,
    /// When the next hour of uptime is complete.
    next_hour: Ticks,
    due: Ticks,
    /// Set during a step.
    step_started: Option<Ticks>,
    seen_requests: u64,
}

/// The volume that a dataset is, or is a snapshot of.
pub fn volume_of(dataset: &str) -> Option<&str> {
    match Role::parse(dataset)? {
        Role::Volume(volume) | Role::Snapshot { volume, .. } => Some(volume),
        _ => None,
    }
}

pub fn belongs_to(dataset: &str, volume: &VolumeName) -> bool {
    volume_of(dataset) == Some(volume.as_str())
}

fn hour() -> Ticks {
    time::ticks(u64::from(HOUR_S) * 1_000_000)
}

impl Scrubber {
    pub fn new(pool: &storage::Pool) -> Self {
        let saved = Saved::decode(pool.pool_metadata());
        if saved.has_damage {
            alert!(
                EarlierDamage,
                "disk: it had damaged blocks before this boot; a scrub lists those that remain"
            );
        }
        Self {
            search: if saved.has_damage {
                Search::Due
            } else {
                Search::Done
            },
            saved,
            must_save: false,
            request: None,
            summing: None,
            unverified_before: u64::MAX,
            last: ScrubReport::default(),
            next_hour: time::now().after(hour()),
            due: if pool.unverified_bytes() > 0 {
                AT_ONCE
            } else {
                time::after_us(CALENDAR_US)
            },
            step_started: None,
            seen_requests: 0,
        }
    }

    pub fn next_due(&self) -> Ticks {
        self.due
    }

    /// Lets a step that waits for the pool try again.
    #[inline]
    pub fn resume(&mut self) {
        if self.step_started.is_some() {
            self.due = AT_ONCE;
        }
    }

    /// Starts a check, unless a running one includes it. Checks of two volumes become one of everything.
    pub fn request(&mut self, queue: &mut Requests, volume: Option<VolumeName>) {
        match (&self.request, &volume) {
            (Some(Request::Everything), _) => return,
            (Some(Request::Volume(running, _)), Some(volume)) if running == volume => return,
            _ => {}
        }
        self.request = Some(match volume.filter(|_| self.request.is_none()) {
            Some(volume) => Request::Volume(volume, Pass::start(queue, ScrubScope::Everything)),
            None => {
                self.start_whole_pass(queue);
                Request::Everything
            }
        });
        self.due = AT_ONCE;
    }

    pub fn report(&self, pool: &storage::Pool) -> ScrubReport {
        let finished_at = self.saved.has_finished.then_some(self.saved.since.into());
        let (pass, total_bytes) = match (&self.request, &self.saved.whole) {
            (Some(Request::Volume(name, pass)), _) => (
                pass,
                pool.find(name.as_str()).map_or(0, |it| it.mapped_bytes),
            ),
            // The result of a check stays for its tool to read, while the monthly pass rests.
            (None, Some(_)) if self.last.is_requested => {
                return ScrubReport {
                    finished_at,
                    ..self.last
                };
            }
            (_, Some(pass)) => (pass, pool.usage().used),
            (_, None) => {
                return ScrubReport {
                    finished_at,
                    ..self.last
                };
            }
        };
        ScrubReport {
            is_running: true,
            is_requested: self.request.is_some(),
            checked_bytes: pass.checked_bytes,
            total_bytes: total_bytes.max(pass.checked_bytes),
            bad_blocks: pass.bad_blocks,
            finished_at,
        }
    }

    /// Takes a step. `date` is in seconds since 1970.
    pub fn step(&mut self, queue: &mut Requests, date: u32) -> Option<Finding> {
        self.due = time::after_us(CALENDAR_US);
        self.start_due_passes(queue, date);
        let finding = self.advance(queue, date);
        if self.must_save {
            self.save(queue);
        }
        finding
    }

    /// Has everything scrubbed soon, because bad blocks may be missing from the board's list.
    pub fn search_again(&mut self) {
        (self.search, self.due) = (Search::Due, AT_ONCE);
    }

    /// Records whether the board lists any bad block.
    #[inline]
    pub fn note_damage(&mut self, queue: &mut Requests, has_damage: bool) {
        if has_damage != self.saved.has_damage && self.search == Search::Done {
            self.saved.has_damage = has_damage;
            self.save(queue);
        }
    }

    #[cold]
    fn save(&mut self, queue: &mut Requests) {
        let saved = queue.with_pool(|pool, _| save_beside_request(pool, self.saved.encode()));
        self.must_save = saved == Err(Error::Busy);
    }

    fn start_due_passes(&mut self, queue: &mut Requests, date: u32) {
        if self.request.is_some()
            || self.summing.is_some()
            || self.step_started.is_some()
            || queue.is_disk_lost()
            || queue.pool().health().failure.is_some()
        {
            return;
        }
        if self.saved.since == 0 {
            (self.saved.since, self.must_save) = (date, true);
        }
        let unverified = if self.unverified_before > 0 {
            queue.pool().unverified_bytes()
        } else {
            0
        };
        if (1..self.unverified_before).contains(&unverified) {
            self.unverified_before = unverified;
            self.summing = Some(Pass::start(queue, ScrubScope::Unverified));
            return;
        }
        self.unverified_before = 0;
        if self.search == Search::Due {
            self.start_whole_pass(queue);
        }
        while self.next_hour <= time::now() {
            self.saved.uptime_hours = self.saved.uptime_hours.saturating_add(1);
            (self.next_hour, self.must_save) = (self.next_hour.after(hour()), true);
        }
        let is_due = date.saturating_sub(self.saved.since) >= PERIOD_S
            || self.saved.uptime_hours >= PERIOD_S / HOUR_S;
        if is_due && self.saved.whole.is_none() {
            info!("disk: the monthly scrub starts");
            self.start_whole_pass(queue);
        }
    }

    fn start_whole_pass(&mut self, queue: &mut Requests) {
        (self.saved.whole, self.must_save) =
            (Some(Pass::start(queue, ScrubScope::Everything)), true);
        if self.search == Search::Due {
            self.search = Search::Running;
        }
    }

    fn advance(&mut self, queue: &mut Requests, date: u32) -> Option<Finding> {
        let (pass, volume, pace) = match (&mut self.request, &mut self.summing) {
            (Some(Request::Volume(name, pass)), _) => (pass, Some(&*name), REQUESTED),
            (Some(Request::Everything), _) => (self.saved.whole.as_mut()?, None, REQUESTED),
            (None, Some(pass)) => (pass, None, URGENT),
            (None, None) if self.search == Search::Running => {
                (self.saved.whole.as_mut()?, None, URGENT)
            }
            (None, None) => (self.saved.whole.as_mut()?, None, MONTHLY),
        };
        self.last.is_requested = false;
        let started = *self.step_started.get_or_insert_with(time::now);
        let includes = |it: &Properties| volume.is_none_or(|volume| belongs_to(&it.name, volume));
        let outcome = match queue.is_disk_lost() {
            true => Err(Error::DiskFailed),
            false => queue.with_pool(|pool, io| pool.scrub(io, &mut pass.cursor, &includes)),
        };
        if matches!(outcome, Err(Error::Busy)) {
            return None;
        }
        if outcome == Ok(Scrubbed::Checked { bytes: 0 })
            && time::now().since(started) < time::ticks(MAX_WALK_US)
        {
            self.due = AT_ONCE;
            return None;
        }
        let is_busy =
            core::mem::replace(&mut self.seen_requests, queue.submitted()) != queue.submitted();
        let rest = time::now().since(started).0 * if is_busy { pace.busy } else { pace.idle };
        (self.step_started, self.due) = (
            None,
            time::now().after(Ticks(rest).min(time::ticks(MAX_REST_US))),
        );
        match outcome {
            Ok(Scrubbed::Checked { bytes }) => {
                pass.checked_bytes = pass.checked_bytes.saturating_add(bytes.into());
                self.must_save |= pass.checked_bytes % SAVE_BYTES < bytes.into();
                None
            }
            Ok(Scrubbed::Damaged { dataset, blocks }) => {
                pass.bad_blocks = pass.bad_blocks.saturating_add(blocks.len() as u64);
                Some(Finding::Damaged {
                    dataset: queue.pool().get(dataset).ok()?.properties.name.clone(),
                    blocks,
                })
            }
            ended => self.finish(queue, date, ended.err()),
        }
    }

    fn finish(&mut self, queue: &Requests, date: u32, error: Option<Error>) -> Option<Finding> {
        if self.request.is_none() && self.summing.take().is_some() {
            return None;
        }
        self.last = ScrubReport {
            is_running: false,
            ..self.report(queue.pool())
        };
        self.due = time::after_us(CALENDAR_US);
        let volume = match self.request.take() {
            Some(Request::Volume(name, _)) => Some(name),
            _ => None,
        };
        self.saved.whole.take_if(|_| volume.is_none());
        if let Some(error) = error {
            // A report that has checked less than its total shows that the pass is incomplete.
            self.last.total_bytes = self.last.total_bytes.saturating_add(1);
            alert!(DiskErrors, "disk: the scrub has stopped: {error}");
            return None;
        }
        self.last.total_bytes = self.last.checked_bytes;
        if volume.is_none() {
            (self.saved.since, self.saved.has_finished) = (date, true);
            (self.saved.uptime_hours, self.must_save) = (0, true);
            if self.search == Search::Running {
                self.search = Search::Done;
            }
        }
        info!(
            "disk: the scrub has checked {} KiB, and found {} bad blocks",
            self.last.checked_bytes >> 10,
            self.last.bad_blocks
        );
        (self.last.is_requested && self.last.bad_blocks == 0).then_some(Finding::Clean(volume))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::BoardPool;
    use crate::testing::{FakeDisk, advance_us};

    #[test]
    fn a_board_without_a_clock_adds_up_the_uptime_of_its_boots() {
        let pool = BoardPool::new();
        FakeDisk::with_pool().open(&pool);
        let queue = &mut *pool.lock().unwrap();
        let has_started = [(); 3].map(|()| {
            let mut scrubber = Scrubber::new(queue.pool());
            advance_us(u64::from(PERIOD_S / 3) * 1_000_000);
            scrubber.step(queue, 1);
            scrubber.report(queue.pool()).is_running
        });
        assert_eq!(has_started, [false, false, true]);
    }
}
