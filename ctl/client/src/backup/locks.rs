//! Decides when the locks in a repository are those of programs that are gone.
//!
//! `restic unlock` cannot be trusted with that. It removes a lock that has this machine's host name and a process that
//! it cannot signal, as another user's or another `raspberrypi`'s has, and one that a wrong clock makes look old. But a
//! running restic replaces its lock every five minutes, with a file of another name.

use std::time::Duration;

use super::restic::Restic;
use crate::Result;
use crate::clock::Stopwatch;

/// Two of restic's refresh intervals, and a minute for a slow repository.
const ABANDONED_AFTER: Duration = Duration::from_secs(11 * 60);

/// The locks that were last seen, and for how long they have been the same.
#[derive(Default)]
pub struct LockWatch {
    seen: Option<(Vec<String>, Stopwatch)>,
    has_explained: bool,
}

impl LockWatch {
    /// Looks at the locks, and unlocks the repository if none has been added or refreshed for [`ABANDONED_AFTER`].
    pub fn remove_abandoned(&mut self, restic: &Restic) -> Result<()> {
        let locks = restic.list("locks")?;
        let is_known = |seen: &[String]| locks.iter().all(|it| seen.contains(it));
        let Some((_, age)) = self.seen.as_ref().filter(|it| is_known(&it.0)) else {
            self.seen = Some((locks, restic.environment.stopwatch()));
            return Ok(());
        };
        if age.elapsed() >= ABANDONED_AFTER && !locks.is_empty() {
            return restic.run_once(None, &["unlock"]).output.map(drop);
        }
        if age.elapsed() >= ABANDONED_AFTER / 10
            && !std::mem::replace(&mut self.has_explained, true)
        {
            restic.environment.note(format!(
                "if the program that has locked {} is gone, its lock is removed after {} to 30 minutes",
                restic.config.location,
                ABANDONED_AFTER.as_secs() / 60
            ));
        }
        Ok(())
    }
}
