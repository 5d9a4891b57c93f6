//! The CPU load of boards and guests: the last minutes in memory, and a week of one-minute averages on disk.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use hearth_client::Result;
use hearth_client::status::ClusterStatus;
use rusqlite::{OptionalExtension as _, params};
use schemars::JsonSchema;
use serde::Serialize;

use crate::database::Database;
use crate::limits::LOAD_RETENTION_S;
use crate::threads::lock;

/// How far back the samples in memory reach, and the step of a curve of them, in seconds.
const RECENT_S: u32 = 600;
const RECENT_STEP_S: u32 = 5;
const MINUTE_S: u32 = 60;
/// The most points of a curve.
const MAX_POINTS: u32 = 360;

#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Board(&'a str),
    Guest(&'a str),
}

impl Subject<'_> {
    fn key(self) -> String {
        match self {
            Self::Board(name) => format!("b:{name}"),
            Self::Guest(name) => format!("g:{name}"),
        }
    }
}

/// Load over time. A point is `null` where nothing was measured: the guest was stopped, or the server was.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LoadCurve {
    /// The time of the first point, in seconds since 1970.
    pub start_unix_s: u32,
    /// The seconds between two points.
    pub step_s: u32,
    /// The CPU time used, in percent: of one core for a guest, and of all cores for a board.
    pub used_percent: Vec<Option<f64>>,
    /// The time that a guest's vCPUs waited for a core, in percent. It is zero for a board.
    pub waited_percent: Vec<Option<f64>>,
}

#[derive(Clone, Copy)]
struct Sample {
    unix_s: u32,
    /// In tenths of a percent, like `waited`.
    used: u16,
    waited: u16,
}

#[derive(Default)]
struct Recent {
    samples: HashMap<String, Vec<Sample>>,
    /// The minute of the newest samples, which is not on disk yet.
    minute: u32,
}

pub struct LoadHistory {
    database: Arc<Database>,
    recent: Mutex<Recent>,
}

impl LoadHistory {
    pub fn new(database: Arc<Database>) -> Self {
        Self {
            database,
            recent: Mutex::default(),
        }
    }

    /// Takes a sample of every board and guest that reports its load.
    pub fn record(&self, status: &ClusterStatus, unix_s: u32) -> Result<()> {
        let boards = status.boards.iter();
        let boards =
            boards.filter_map(|it| Some((Subject::Board(&it.name), it.busy_percent?, 0.0)));
        let guests = status.guests.iter().filter_map(|it| {
            let subject = Subject::Guest(&it.name);
            Some((subject, it.cpu_used_percent?, it.cpu_waited_percent?))
        });
        self.add(boards.chain(guests), unix_s)
    }

    fn add<'a>(
        &self,
        loads: impl IntoIterator<Item = (Subject<'a>, f64, f64)>,
        unix_s: u32,
    ) -> Result<()> {
        let mut recent = lock(&self.recent);
        let last_minute = std::mem::replace(&mut recent.minute, unix_s / MINUTE_S);
        let stored = match last_minute == recent.minute {
            true => Ok(()),
            false => self.store(last_minute, &recent.samples),
        };
        // The upper bound matters when the clock has been set back.
        let kept = unix_s.saturating_sub(RECENT_S)..=unix_s;
        recent.samples.retain(|_, samples| {
            samples.retain(|it| kept.contains(&it.unix_s));
            !samples.is_empty()
        });
        for (subject, used, waited) in loads {
            let samples = recent.samples.entry(subject.key()).or_default();
            samples.push(Sample {
                unix_s,
                used: tenths(used),
                waited: tenths(waited),
            });
        }
        stored
    }

    /// Writes one minute's averages, and drops those that are a week older.
    fn store(&self, minute: u32, samples: &HashMap<String, Vec<Sample>>) -> Result<()> {
        self.database.with(|connection| {
            let transaction = connection.transaction()?;
            for (subject, samples) in samples {
                let of_minute = samples.iter().filter(|it| it.unix_s / MINUTE_S == minute);
                if let Some((used, waited)) = average(of_minute) {
                    transaction
                        .prepare_cached("INSERT OR REPLACE INTO load VALUES (?, ?, ?, ?)")?
                        .execute(params![minute, subject, tenths(used), tenths(waited)])?;
                }
            }
            let oldest = minute.saturating_sub(LOAD_RETENTION_S / MINUTE_S);
            // Dropping little more than was added keeps a clock that has jumped ahead from erasing everything.
            let sql = "DELETE FROM load WHERE minute < min(?, (SELECT min(minute) + 2 FROM load))";
            transaction.execute(sql, [oldest])?;
            transaction.commit()
        })
    }

    /// The load of the last `seconds`, up to a week.
    pub fn curve(&self, subject: Subject<'_>, seconds: u32, now_s: u32) -> Result<LoadCurve> {
        let (key, seconds) = (subject.key(), seconds.clamp(MINUTE_S, LOAD_RETENTION_S));
        let is_recent = seconds <= RECENT_S;
        let coarse_step_s = seconds.div_ceil(MAX_POINTS).next_multiple_of(MINUTE_S);
        let (step_s, end) = match is_recent {
            true => (RECENT_STEP_S, now_s.next_multiple_of(RECENT_STEP_S)),
            false => (coarse_step_s, now_s - now_s % MINUTE_S),
        };
        let start = end.saturating_sub(seconds.next_multiple_of(step_s));
        let samples = if is_recent {
            let recent = lock(&self.recent);
            recent.samples.get(&key).cloned().unwrap_or_default()
        } else {
            self.stored(&key, start / MINUTE_S..end / MINUTE_S)?
        };
        let point = |from: u32| {
            let index = |time| samples.partition_point(|it| it.unix_s < time);
            let point = average(&samples[index(from)..index(from + step_s)]);
            point.unzip()
        };
        let (used_percent, waited_percent) =
            (start..end).step_by(step_s as usize).map(point).unzip();
        Ok(LoadCurve {
            start_unix_s: start,
            step_s,
            used_percent,
            waited_percent,
        })
    }

    /// Looks each minute up by its key, since a scan would pass all other subjects, too.
    fn stored(&self, key: &str, minutes: std::ops::Range<u32>) -> Result<Vec<Sample>> {
        self.database.with(|connection| {
            let snapshot = connection.transaction()?;
            let sql = "SELECT used, waited FROM load WHERE minute = ? AND subject = ?";
            let mut statement = snapshot.prepare_cached(sql)?;
            let sample = |minute: u32| {
                let found = statement.query_row(params![minute, key], |row| {
                    Ok(Sample {
                        unix_s: minute * MINUTE_S,
                        used: row.get(0)?,
                        waited: row.get(1)?,
                    })
                });
                found.optional().transpose()
            };
            minutes.filter_map(sample).collect()
        })
    }
}

fn tenths(percent: f64) -> u16 {
    // The cast saturates.
    (percent * 10.0).round() as u16
}

/// The mean use and wait, in percent.
fn average<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> Option<(f64, f64)> {
    let (mut count, mut used, mut waited) = (0.0, 0.0, 0.0);
    for sample in samples {
        count += 1.0;
        used += f64::from(sample.used);
        waited += f64::from(sample.waited);
    }
    let percent = |sum: f64| (sum / count).round() / 10.0;
    (count > 0.0).then(|| (percent(used), percent(waited)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u32 = 1_800_000_000;
    const WEB: Subject<'_> = Subject::Guest("web");

    fn open(folder: &tempfile::TempDir) -> LoadHistory {
        let database = Database::open(&folder.path().join("db"), crate::history::SCHEMA);
        LoadHistory::new(Arc::new(database.unwrap()))
    }

    #[test]
    fn minutes_are_averaged_survive_a_restart_and_are_dropped_after_a_week() {
        let folder = tempfile::tempdir().unwrap();
        let history = open(&folder);
        for (after_s, used) in [(0, 10.0), (30, 30.0), (120, 50.0), (180, 0.0)] {
            let board = (Subject::Board("web"), 99.0, 0.0);
            history
                .add([(WEB, used, 1.5), board], START + after_s)
                .unwrap();
        }
        let recent = history.curve(WEB, 600, START + 181).unwrap();
        let measured: Vec<_> = recent.used_percent.into_iter().flatten().collect();
        assert_eq!(measured, [10.0, 30.0, 50.0, 0.0]);

        let history = open(&folder);
        let hour = history.curve(WEB, 3_600, START + 181).unwrap();
        assert_eq!((hour.step_s, hour.used_percent.len()), (60, 60));
        assert_eq!(hour.used_percent[57..], [Some(20.0), None, Some(50.0)]);
        assert_eq!(hour.waited_percent[59], Some(1.5));
        let week = history.curve(WEB, u32::MAX, START + 181).unwrap();
        assert_eq!(week.used_percent.len(), 360);
        assert_eq!(week.used_percent.last(), Some(&Some(35.0)));

        for after_s in [60, 120] {
            history.add([], START + LOAD_RETENTION_S + after_s).unwrap();
        }
        let hour = history.curve(WEB, 3_600, START + 181).unwrap();
        assert_eq!(hour.used_percent[57..], [None, None, Some(50.0)]);
    }
}
