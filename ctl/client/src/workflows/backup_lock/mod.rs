//! Keeps other backups, restores and trials away, and has a long backup give way to them.
//!
//! On one machine the `key_file`'s lock does that, and between machines a `claim` in the server guest.

pub(crate) mod claim;
mod key_file;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;

use self::claim::{Claim, await_unclaimed};
pub use self::key_file::{Contender, pause};
use self::key_file::{KeyFile, WAITING_BYTE, waiting_for_backup};
use crate::base::clock::{Deadline, Stopwatch};
use crate::operations::backup_schedule;
use crate::{Client, Code, Result};

/// A backup gives way to other backups once it has run for this long. It gives way to a restore at once.
const MIN_TURN: Duration = Duration::from_mins(10);
/// How often a long backup looks for guests that have become due.
const SCHEDULE_INTERVAL: Duration = Duration::from_mins(1);
/// How long a backup that has given way leaves the lock alone. Another machine needs a moment between two requests.
const HANDOVER_GRACE: Duration = Duration::from_secs(10);

/// Keeps other backups, restores and trials of the cluster away for as long as it lives. Each removes what the one
/// before has left. Other machines are kept away only if the cluster has a server guest.
pub struct Exclusive {
    _claim: Option<Claim>,
    file: Arc<KeyFile>,
}

/// Fails if another backup, restore or trial is running.
pub fn exclude_others(client: &mut Client) -> Result<Exclusive> {
    exclude_others_as(client, None)
}

/// The same, but waits for a backup that gives way to `contender`.
pub fn exclude_others_as(client: &mut Client, contender: Option<Contender>) -> Result<Exclusive> {
    let path = client.config().key_file.clone();
    let file = KeyFile::open(&path)?;
    let wait = &mut waiting_for_backup(client.environment().clone());
    file.lock_as(contender, wait)?;
    let claim = match client.is_inside_cluster() {
        true => {
            await_unclaimed((&file, &path), contender, &|| client.unix_ms(), wait).map(|()| None)?
        }
        false => Claim::take(client, contender)?,
    };
    Ok(Exclusive {
        _claim: claim,
        file: file.into(),
    })
}

impl Exclusive {
    /// True if somebody waits for it.
    pub fn is_wanted(&self) -> bool {
        self.file.has_signal(WAITING_BYTE)
    }

    /// Lets whoever waits go first, and takes the lock again when they are done.
    pub fn let_others_pass(self, client: &mut Client) -> Result<Self> {
        drop(self);
        client.step("giving way to a restore or another backup; this one continues afterwards");
        loop {
            pause(client, HANDOVER_GRACE)?;
            match exclude_others(client) {
                Err(error) if error.code == Code::Busy => {}
                locked => return locked,
            }
        }
    }

    /// Begins the turn of one backup. It ends early only if `has_successors` or others ask for it. A scheduled backup
    /// also looks for guests that become due, other than those in `unfinished`.
    pub fn begin_turn(
        &self,
        client: &Client,
        has_successors: bool,
        unfinished: Option<BTreeSet<String>>,
    ) -> Turn {
        self.file.signal(Contender::Restore as u8, true);
        let running = Running {
            file: self.file.clone(),
            started: client.stopwatch(),
            look_at: client.deadline(MIN_TURN),
            has_successors,
            unfinished,
        };
        Turn {
            running: Some(running),
            is_over: false,
            due: Vec::new(),
        }
    }
}

/// The time for which one guest's backup has the repository. The default never ends.
#[derive(Default)]
pub struct Turn {
    running: Option<Running>,
    is_over: bool,
    /// The guests that have become due meanwhile.
    pub due: Vec<String>,
}

struct Running {
    file: Arc<KeyFile>,
    started: Stopwatch,
    look_at: Deadline,
    has_successors: bool,
    unfinished: Option<BTreeSet<String>>,
}

impl Turn {
    /// True if another command waits for it to end.
    pub fn is_wanted(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|it| it.file.has_signal(WAITING_BYTE))
    }

    /// Whether the backup is to save its progress, and give way.
    pub fn is_over(&mut self, client: &mut Client) -> bool {
        let Some(running) = self.running.as_mut().filter(|_| !self.is_over) else {
            return self.is_over;
        };
        if running.look_at.has_passed() {
            running.look_at = client.deadline(SCHEDULE_INTERVAL);
            running.file.signal(Contender::RequestedBackup as u8, true);
            match &running.unfinished {
                None => running.file.signal(Contender::ScheduledBackup as u8, true),
                Some(unfinished) => self.due = due_guests(client, unfinished),
            }
        }
        let is_long = running.started.elapsed() >= MIN_TURN;
        self.is_over = running.file.has_signal(WAITING_BYTE)
            || is_long && (running.has_successors || !self.due.is_empty());
        self.is_over
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Those who wait already must not be refused before the lock is free.
        if !self.file.has_signal(WAITING_BYTE) {
            (0..WAITING_BYTE).for_each(|it| self.file.signal(it, false));
        }
    }
}

/// If the cluster does not answer, the backup itself will notice.
fn due_guests(client: &mut Client, except: &BTreeSet<String>) -> Vec<String> {
    let Ok(view) = client.view() else {
        return Vec::new();
    };
    let due = backup_schedule::due(
        &view.state,
        &client.outline.backup,
        client.unix_ms() / 1000,
        &TimeZone::system(),
    );
    due.backups
        .into_iter()
        .filter(|it| !except.contains(it))
        .collect()
}
