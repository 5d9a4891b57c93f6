//! The clock of a lab.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::instant::real;
use super::pace::Pace;
use super::shared::Shared;
use super::threads::{self, Threads};

/// Between two looks at how boards are served, of this machine's time. Shorter than [`AHEAD`](super::service::AHEAD),
/// or an idle lab would stand still between them.
const LOOK: Duration = Duration::from_millis(4);
/// How fast the lab's time has gone is told of so long, of this machine's time.
const SPEED_OF: Duration = Duration::from_secs(5);

/// Who is to be served.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    /// The process.
    pub process: u32,
    /// It may have been stopped on purpose.
    pub may_stop: bool,
}

/// The lab's clock.
#[derive(Debug)]
pub struct Clock {
    file: File,
    page: Shared,
    pace: Pace,
    /// The lab's time began with this.
    began: u64,
    /// When the lab's time began, after the Unix epoch.
    epoch: Duration,
    /// Of this machine's time.
    look_due: u64,
    looks: u64,
    threads: HashMap<u32, Threads>,
    speed: Speed,
}

/// How fast the lab's time has gone lately.
#[derive(Clone, Copy, Debug)]
struct Speed {
    since: (u64, u64),
    last: f64,
}

impl Clock {
    /// A clock that begins now. On a machine that does not tell how it serves threads its pace is [`Pace::Real`].
    ///
    /// # Errors
    /// If the system has no memory for it.
    pub fn new(pace: Pace) -> io::Result<Self> {
        let pace = if threads::has_schedstat() {
            pace
        } else {
            Pace::Real
        };
        let (file, page) = Shared::create()?;
        let now = real();
        let epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        page.begin(pace.timebase(now, now), nanos(epoch).wrapping_sub(now));
        Ok(Self {
            file,
            page,
            pace,
            began: now,
            epoch,
            look_due: now,
            looks: 0,
            threads: HashMap::new(),
            speed: Speed {
                since: (now, now),
                last: pace.most(),
            },
        })
    }

    /// The lab's time since it began.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.page.timebase().at(real()) - self.began)
    }

    /// When the lab began, after the Unix epoch.
    pub fn epoch(&self) -> Duration {
        self.epoch
    }

    /// The file by which others follow it.
    pub fn file(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// The same, for other processes while this one lives.
    pub fn path(&self) -> PathBuf {
        let (process, file) = (std::process::id(), self.file.as_raw_fd());
        format!("/proc/{process}/fd/{file}").into()
    }

    /// How many boards have followed it since it began.
    pub fn followers(&self) -> u64 {
        self.page.readers.load(Ordering::Relaxed)
    }

    /// How fast it may go.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// How fast it has gone lately, against this machine's.
    pub fn speed(&self) -> f64 {
        self.speed.last
    }

    /// From now on it is this machine's time, whoever is served.
    pub fn let_go(&mut self) {
        self.pace = Pace::Real;
        self.threads.clear();
        let now = real();
        let lab = self.page.timebase().at(now);
        self.page.publish(self.pace.timebase(now, lab));
    }

    /// Changes whenever waits that were reckoned before have to be reckoned anew.
    pub fn looks(&self) -> u64 {
        self.looks
    }

    /// How long to wait, of this machine's time, until the lab's is `due`, or until the next look, which may change
    /// that.
    pub fn wait(&self, due: Duration) -> Duration {
        let now = real();
        let timebase = self.page.timebase();
        let left = self
            .began
            .saturating_add(nanos(due))
            .saturating_sub(timebase.at(now));
        let wait = if left == 0 {
            0
        } else {
            timebase.wait(now, left)
        };
        Duration::from_nanos(match self.pace {
            Pace::Real => wait,
            Pace::Served { .. } => wait.min(self.look_due.saturating_sub(now)),
        })
    }

    /// Looks, if it is time to, how these are served, and lets the time go on.
    pub fn turn(&mut self, served: impl Iterator<Item = Served>) {
        let now = real();
        if now < self.look_due {
            return;
        }
        self.look_due = now + nanos(LOOK);
        self.looks += 1;
        let before = self.page.timebase();
        let lab = before.at(now);
        let mut timebase = self.pace.timebase(now, lab);
        if matches!(self.pace, Pace::Served { .. }) {
            let mut known = std::mem::take(&mut self.threads);
            for Served { process, may_stop } in served {
                // A witness is a board and a client.
                if self.threads.contains_key(&process) {
                    continue;
                }
                let mut threads = known.remove(&process).unwrap_or_default();
                timebase.limit = timebase
                    .limit
                    .min(threads.sample(process, now, lab, may_stop));
                self.threads.insert(process, threads);
            }
            // Somebody may have seen that time already.
            timebase.limit = timebase.limit.max(before.limit);
            self.page.publish(timebase);
        }
        self.speed.turn(now, lab);
    }
}

/// 584 years fit.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Speed {
    fn turn(&mut self, real: u64, lab: u64) {
        let (real_before, lab_before) = self.since;
        let passed = real - real_before;
        if passed >= nanos(SPEED_OF) {
            self.last = (lab - lab_before) as f64 / passed as f64;
            self.since = (real, lab);
        }
    }
}
