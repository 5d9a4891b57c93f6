//! Runs many histories, each in a process of its own, and shrinks those that fail.

use std::fs::{self, File};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::{env, io, thread};

use serde::Serialize;

use crate::coverage::{Pairs, possible_pairs};
use crate::folder::CONTAINER_RUNTIME;
use crate::history::{Order, Report};
use crate::oracle::Violation;

/// Shrinking ends after this many replays, however long the history still is.
const MAX_REPLAYS: usize = 60;

/// The budgets of `scripts/bench owner`.
const MIN_PAIRS_COVERED: f64 = 0.9;
const MAX_CPU_SECONDS: f64 = 15.0;

/// Runs histories by starting this program again.
pub struct Launcher {
    /// Where the logs of failed histories stay.
    pub logs: PathBuf,
}

impl Launcher {
    pub fn log_of(&self, seed: u64) -> PathBuf {
        self.logs.join(format!("{seed}.log"))
    }

    /// Runs one history. The boards' logs and the commands' output go to `log`.
    fn run(&self, order: &Order, log: &Path) -> io::Result<Report> {
        let root = tempfile::tempdir()?;
        fs::write(
            root.path().join(crate::ORDER_FILE),
            serde_json::to_vec(order)?,
        )?;
        fs::create_dir_all(&self.logs)?;
        let output = File::create(log)?;
        let mut command = Command::new(env::current_exe()?);
        command.arg("--child").arg(root.path());
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        // The commands must find nothing of the user's: no cluster, no lab, and no cache.
        let is_users = |name: &str| {
            ["HEARTH_", "XDG_", "RESTIC_"]
                .iter()
                .any(|it| name.starts_with(it))
        };
        for (name, _) in env::vars_os().filter(|it| it.0.to_str().is_some_and(is_users)) {
            command.env_remove(name);
        }
        command.env(
            "HEARTH_CONTAINER_RUNTIME",
            root.path().join(CONTAINER_RUNTIME),
        );
        let status = command.env("HOME", root.path()).status()?;
        let report = fs::read(root.path().join(crate::REPORT_FILE)).map_err(|_| {
            let (seed, log) = (order.seed, log.display());
            io::Error::other(format!("history {seed} has ended with {status}: see {log}"))
        })?;
        Ok(serde_json::from_slice(&report)?)
    }

    /// Runs all histories on all cores, and calls `progress` after each.
    pub fn run_all(
        &self,
        orders: Vec<Order>,
        progress: impl Fn(&Order, &Report) + Sync,
    ) -> io::Result<Vec<(Order, Report)>> {
        let queue = Mutex::new(orders.into_iter());
        let next = || queue.lock().expect("no worker panics").next();
        let work = || -> io::Result<Vec<_>> {
            let mut done = Vec::new();
            while let Some(order) = next() {
                let log = self.log_of(order.seed);
                let report = self.run(&order, &log)?;
                if report.violation.is_none() {
                    fs::remove_file(log)?;
                }
                progress(&order, &report);
                done.push((order, report));
            }
            Ok(done)
        };
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let parts = thread::scope(|scope| {
            let workers = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
            let results = workers
                .into_iter()
                .map(|it| it.join().expect("no worker panics"));
            results.collect::<io::Result<Vec<_>>>()
        })?;
        let mut all = Vec::from_iter(parts.into_iter().flatten());
        all.sort_by_key(|it| it.0.seed);
        Ok(all)
    }

    /// Leaves out as many steps of a failed history as it can, while that still breaks the same rule.
    pub fn shrink(&self, order: &Order, mut failed: Report) -> io::Result<Report> {
        let rule = |report: &Report| report.violation.as_ref().map(|it| it.rule);
        let (wanted, scratch) = (rule(&failed), self.logs.join("shrinking.log"));
        let mut error = None;
        shrink(failed.steps.clone(), |steps| {
            let order = Order {
                replay: steps.to_vec(),
                steps: 0,
                ..order.clone()
            };
            let replayed = self.run(&order, &scratch).and_then(|report| {
                let still_fails = rule(&report) == wanted;
                match still_fails {
                    true => fs::rename(&scratch, self.log_of(order.seed))?,
                    false => fs::remove_file(&scratch)?,
                }
                Ok(still_fails.then_some(report))
            });
            failed = replayed.map_err(|it| error = Some(it)).ok()??;
            Some(failed.steps.clone())
        });
        error.map_or(Ok(failed), Err)
    }
}

/// Removes ever smaller runs of steps. `replay` returns the steps that it has taken, if they still fail.
fn shrink<T: Clone>(mut steps: Vec<T>, mut replay: impl FnMut(&[T]) -> Option<Vec<T>>) -> Vec<T> {
    let (mut length, mut replays) = (steps.len() / 2, 0);
    while length > 0 {
        let mut end = steps.len();
        while end > 0 && replays < MAX_REPLAYS {
            let start = end.saturating_sub(length);
            replays += 1;
            if let Some(shorter) = replay(&[&steps[..start], &steps[end..]].concat()) {
                steps = shorter;
            }
            end = start.min(steps.len());
        }
        length /= 2;
    }
    steps
}

/// The figures of a campaign.
#[derive(Serialize)]
pub struct Summary {
    pub histories: usize,
    pub histories_with_restic: usize,
    pub violations: usize,
    /// The share of the possible pairs of a kind of request and a state that have occurred.
    pub pairs_covered: f64,
    /// The mean CPU time of the histories without restic that have run to their end.
    pub cpu_seconds: Option<f64>,
    pub failures: Vec<Failure>,
}

#[derive(Serialize)]
pub struct Failure {
    pub seed: u64,
    pub has_backups: bool,
    #[serde(flatten)]
    pub violation: Violation,
    pub transcript: Vec<String>,
}

impl Summary {
    pub fn meets_budgets(&self) -> bool {
        self.pairs_covered >= MIN_PAIRS_COVERED
            && self.cpu_seconds.is_some_and(|it| it <= MAX_CPU_SECONDS)
    }

    pub fn of(all: Vec<(Order, Report)>) -> Self {
        let met = Pairs::from_iter(all.iter().flat_map(|it| it.1.pairs.iter().cloned()));
        let possible = possible_pairs();
        let plain = all
            .iter()
            .filter(|it| !it.0.has_backups && it.1.violation.is_none());
        let times = Vec::from_iter(plain.map(|it| it.1.cpu_seconds));
        let histories_with_restic = all.iter().filter(|it| it.0.has_backups).count();
        let histories = all.len();
        let failures = Vec::from_iter(all.into_iter().filter_map(|(order, report)| {
            Some(Failure {
                seed: order.seed,
                has_backups: order.has_backups,
                violation: report.violation?,
                transcript: report.transcript,
            })
        }));
        Self {
            histories,
            histories_with_restic,
            violations: failures.len(),
            pairs_covered: possible.intersection(&met).count() as f64 / possible.len() as f64,
            cpu_seconds: (!times.is_empty())
                .then(|| times.iter().sum::<f64>() / times.len() as f64),
            failures,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_keeps_only_the_steps_that_a_failure_needs() {
        let fails = |steps: &[u32]| {
            [7, 8, 31]
                .iter()
                .all(|it| steps.contains(it))
                .then(|| steps.to_vec())
        };
        assert_eq!(shrink((0..40).collect(), fails), [7, 8, 31]);
    }
}
