//! Decides when the locks in a repository are those of programs that are gone.
//!
//! `restic unlock` cannot be trusted with that. It removes a lock that has this machine's host name and a process that
//! it cannot signal, as another user's or another `raspberrypi`'s has, and one that a wrong clock makes look old. But a
//! running restic replaces its lock every five minutes, with a file of another name.

use std::time::Duration;

use hearth_client::Result;
use hearth_client::clock::Stopwatch;
use rustix::process::{Pid, test_kill_process};
use serde::Deserialize;

use super::{Restic, runs};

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
            if restic.environment.is_inside_cluster() {
                remove_own(restic, &locks)?;
            }
            self.seen = Some((locks, restic.environment.stopwatch()));
            return Ok(());
        };
        if age.elapsed() >= ABANDONED_AFTER && !locks.is_empty() {
            // restic leaves another host's lock for 30 minutes. Each further try needs a watch of its own.
            self.seen = None;
            return restic.run_once(None, &["unlock"]).output.map(drop);
        }
        if age.elapsed() >= ABANDONED_AFTER / 10
            && !std::mem::replace(&mut self.has_explained, true)
        {
            restic.environment.note(format!(
                "if the program that has locked {} is gone, its lock is removed after {} to 35 minutes",
                restic.config.location,
                ABANDONED_AFTER.as_secs() / 60
            ));
        }
        Ok(())
    }
}

/// The process that has made a lock.
#[derive(Deserialize)]
struct Holder {
    hostname: String,
    pid: i32,
}

/// Unlocks the repository at once if the server guest has left all of these `locks` before it last started.
fn remove_own(restic: &Restic, locks: &[String]) -> Result<()> {
    let (lost, system) = (runs::lost(), rustix::system::uname());
    if lost.is_empty() || locks.is_empty() {
        return Ok(());
    }
    let lost_process = |id: &String| {
        let text = restic
            .run_once(None, &["cat", "lock", id, "--no-lock"])
            .output
            .ok()?;
        let holder: Holder = serde_json::from_slice(&text).ok()?;
        let is_own = holder.hostname.as_bytes() == system.nodename().to_bytes()
            && lost.contains(&holder.pid);
        is_own.then(|| Pid::from_raw(holder.pid)).flatten()
    };
    let Some(processes) = locks.iter().map(lost_process).collect::<Option<Vec<_>>>() else {
        return Ok(());
    };
    let is_unchanged = || {
        restic
            .list("locks")
            .map(|now| !now.is_empty() && now.iter().all(|it| locks.contains(it)))
    };
    // Process IDs start over with each boot. restic would send SIGHUP to whoever has one now, and keep its lock.
    if processes
        .into_iter()
        .all(|it| test_kill_process(it).is_err())
        && is_unchanged()?
    {
        restic.run_once(None, &["unlock"]).output?;
    }
    if is_unchanged()? {
        restic.run_once(None, &["unlock", "--remove-all"]).output?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::{Command, Stdio};
    use std::sync::{Arc, Mutex};

    use hearth_pack::backup::RepositoryConfig;

    use super::*;
    use hearth_client::clock::Clock;
    use hearth_client::{Code, Environment};

    #[derive(Default)]
    struct ManualClock(Mutex<Duration>);

    impl Clock for ManualClock {
        fn monotonic(&self) -> Duration {
            *self.0.lock().unwrap()
        }

        fn unix_time(&self) -> Duration {
            self.monotonic()
        }
    }

    /// Leaves a lock that restic calls stale, as it does a live one of another user.
    fn add_lock(restic: &Restic) {
        let before = restic.list("locks").unwrap().len();
        let mut backup = Command::new("restic")
            .args(["backup", "--stdin", "--no-cache", "--quiet"])
            .env("RESTIC_REPOSITORY", &restic.config.location)
            .env("RESTIC_PASSWORD_FILE", &restic.config.password_file)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        while restic.list("locks").unwrap().len() == before {
            assert!(backup.try_wait().unwrap().is_none());
        }
        backup.kill().unwrap();
        backup.wait().unwrap();
    }

    #[test]
    fn locks_are_removed_only_after_none_was_refreshed_for_two_intervals() {
        let (folder, clock) = (tempfile::tempdir().unwrap(), Arc::<ManualClock>::default());
        let path = |name: &str| folder.path().join(name);
        test_kit::create_repository(&path("repository"));
        fs::write(path("password"), test_kit::REPOSITORY_PASSWORD).unwrap();
        let config = RepositoryConfig {
            location: path("repository").display().to_string(),
            password_file: path("password"),
            environment_file: None,
        };
        let environment = Environment {
            clock: clock.clone(),
            ..Environment::default()
        };
        let restic = Restic::open(&config, &environment).unwrap().without_cache();
        let mut watch = LockWatch::default();
        let mut locks_after = |minutes: u64| {
            *clock.0.lock().unwrap() += Duration::from_secs(60 * minutes);
            watch.remove_abandoned(&restic).unwrap();
            restic.list("locks").unwrap().len()
        };
        add_lock(&restic);
        let refusal = restic.run_once(None, &["prune"]).output.unwrap_err();
        assert_eq!(refusal.code, Code::Busy);
        assert_eq!([0, 10].map(&mut locks_after), [1, 1]);
        add_lock(&restic);
        assert_eq!([5, 10, 1].map(&mut locks_after), [2, 2, 0]);
    }
}
