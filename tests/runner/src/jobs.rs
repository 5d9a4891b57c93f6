//! Runs tests side by side, each in a process of its own, and judges how they end.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};

use crate::journal::Outcome;
use crate::processes::{GRACE_PERIOD, Processes};
use crate::{Context as _, Result};

/// How often a test that takes long is reported as still running.
const NOTICE_INTERVAL: Duration = Duration::from_secs(60);
/// The most lines of a failed test's output that are printed when it fails. Its log has all.
const MAX_OUTPUT_LINES: usize = 400;
/// The most lines of it that the summary repeats, and the most characters in each.
const MAX_EXCERPT_LINES: usize = 60;
const MAX_EXCERPT_COLUMNS: usize = 300;
/// A Rust test cannot ignore itself at run time. It prints this and the reason instead, and returns.
const SKIP_MARKER: &str = "TEST SKIPPED: ";

pub struct Job {
    pub id: String,
    pub command: Command,
    /// The command is a Rust test program, which reports whether it ran its test.
    pub is_rust_test: bool,
    pub is_exclusive: bool,
}

pub struct Limits {
    pub max_running: usize,
    pub timeout: Duration,
}

struct RunningJob {
    job: Job,
    pid: Pid,
    log: PathBuf,
    started: Instant,
    next_notice: Duration,
    has_timed_out: bool,
}

/// Runs the jobs in their order, and calls `record` as each ends. The logs of failed jobs stay in `log_folder`.
pub fn run_all(
    jobs: Vec<Job>,
    limits: &Limits,
    log_folder: &Path,
    processes: &mut Processes,
    mut record: impl FnMut(&str, Outcome, Duration) -> Result<()>,
) -> Result<()> {
    let total = jobs.len();
    let mut waiting = VecDeque::from(jobs);
    let mut running: Vec<RunningJob> = Vec::new();
    let mut finished = 0;
    while finished < total {
        while let Some(job) = waiting.pop_front_if(|job| may_start(job, &running, limits)) {
            running.push(RunningJob::start(job, log_folder, processes)?);
        }
        processes.poll()?;
        for mut entry in std::mem::take(&mut running) {
            let Some(status) = processes.collect(entry.pid) else {
                entry.watch(limits.timeout, processes);
                running.push(entry);
                continue;
            };
            finished += 1;
            let duration = entry.started.elapsed();
            let outcome = entry.finish(status)?;
            let (id, seconds) = (&entry.job.id, duration.as_secs_f64());
            say!(
                "{:7} {seconds:8.2} s  {finished}/{total}  {id}",
                outcome.label()
            );
            record(id, outcome, duration)?;
        }
    }
    Ok(())
}

fn may_start(job: &Job, running: &[RunningJob], limits: &Limits) -> bool {
    let is_exclusive = job.is_exclusive || running.iter().any(|it| it.job.is_exclusive);
    running.is_empty() || running.len() < limits.max_running && !is_exclusive
}

impl RunningJob {
    fn start(mut job: Job, log_folder: &Path, processes: &mut Processes) -> Result<Self> {
        let log = log_folder.join(format!("{}.log", job.id.replace("::", ".")));
        let output = File::create(&log).context(format!("create {}", log.display()))?;
        let errors = output.try_clone().context("share a log")?;
        let pid = processes.spawn(job.command.stdout(output).stderr(errors))?;
        Ok(Self {
            job,
            pid,
            log,
            started: Instant::now(),
            next_notice: NOTICE_INTERVAL,
            has_timed_out: false,
        })
    }

    /// Reports a slow job, and ends a hung one.
    fn watch(&mut self, timeout: Duration, processes: &Processes) {
        let elapsed = self.started.elapsed();
        if elapsed >= self.next_notice {
            self.next_notice += NOTICE_INTERVAL;
            say!("running {:8} s  {}", elapsed.as_secs(), self.job.id);
        }
        if elapsed >= timeout + GRACE_PERIOD {
            processes.signal(self.pid, Signal::KILL);
        } else if elapsed >= timeout && !self.has_timed_out {
            processes.signal(self.pid, Signal::TERM);
        }
        self.has_timed_out = elapsed >= timeout;
    }

    fn finish(&self, status: ExitStatus) -> Result<Outcome> {
        let log = self.log.display();
        let output = fs::read(&self.log).context(format!("read {log}"))?;
        let output = String::from_utf8_lossy(&output);
        let verdict = match self.has_timed_out {
            true => Err("it timed out".into()),
            false => judge(status, &output, self.job.is_rust_test),
        };
        match verdict {
            Ok(outcome) => {
                fs::remove_file(&self.log).context(format!("remove {log}"))?;
                Ok(outcome)
            }
            Err(cause) => {
                let lines: Vec<_> = output.lines().collect();
                say!("\n-- the output of {}", self.job.id);
                say!("{}", last(&lines, MAX_OUTPUT_LINES).join("\n"));
                let details = format!("{cause}; its output is in {log}\n{}", excerpt(&lines));
                Ok(Outcome::Failed(details))
            }
        }
    }
}

/// The outcome of a job that has not failed, or else the cause of its failure.
fn judge(
    status: ExitStatus,
    output: &str,
    is_rust_test: bool,
) -> std::result::Result<Outcome, String> {
    let rest_of_line = |marker| output.split_once(marker)?.1.lines().next();
    if !status.success() {
        Err(format!("it ended with {status}"))
    } else if !is_rust_test {
        Ok(Outcome::Passed)
    } else if output.contains("test result: ok. 1 passed") {
        let skip_reason = rest_of_line(SKIP_MARKER);
        Ok(skip_reason.map_or(Outcome::Passed, |it| Outcome::Skipped(it.into())))
    } else if let Some(reason) = rest_of_line("... ignored") {
        Ok(Outcome::Skipped(format!("ignored{reason}")))
    } else {
        Err("it exited before it had a result".into())
    }
}

/// The lines from the first panic on, or else the last ones.
fn excerpt(lines: &[&str]) -> String {
    let lines = match lines.iter().position(|it| it.contains("panicked at")) {
        Some(first) => &lines[first..],
        None => last(lines, MAX_EXCERPT_LINES),
    };
    let shorten = |line: &&str| line.chars().take(MAX_EXCERPT_COLUMNS).collect();
    let lines: Vec<String> = lines.iter().take(MAX_EXCERPT_LINES).map(shorten).collect();
    lines.join("\n")
}

fn last<T>(items: &[T], count: usize) -> &[T] {
    &items[items.len().saturating_sub(count)..]
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_rust_test_passes_only_if_it_says_so() {
        let (success, aborted) = (ExitStatus::from_raw(0), ExitStatus::from_raw(6));
        let passed = "test result: ok. 1 passed; 0 failed";
        assert_eq!(judge(success, passed, true), Ok(Outcome::Passed));
        assert_eq!(judge(success, "", false), Ok(Outcome::Passed));
        assert!(
            judge(aborted, passed, true)
                .unwrap_err()
                .contains("SIGABRT")
        );
        assert!(judge(success, "test result: ok. 0 passed", true).is_err());
        assert_eq!(
            judge(success, "test a ... ignored, a benchmark\n\nok", true),
            Ok(Outcome::Skipped("ignored, a benchmark".into()))
        );
    }

    #[test]
    fn a_test_that_skips_itself_does_not_count_as_passed() {
        let output = "test a ... TEST SKIPPED: no UPS\nok\n\ntest result: ok. 1 passed; 0 failed";
        let outcome = |status| judge(ExitStatus::from_raw(status), output, true);
        assert_eq!(outcome(0), Ok(Outcome::Skipped("no UPS".into())));
        assert!(outcome(6).is_err());
    }

    #[test]
    fn the_excerpt_starts_at_the_first_panic() {
        let lines = ["noise", "thread 'a' panicked at a.rs:1:", "why"];
        assert_eq!(excerpt(&lines), "thread 'a' panicked at a.rs:1:\nwhy");
        assert_eq!(excerpt(&["noise"; 100]).lines().count(), MAX_EXCERPT_LINES);
    }
}
