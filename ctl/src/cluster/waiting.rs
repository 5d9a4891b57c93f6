//! The options `--wait`, `--no-wait` and `--timeout`, and the answer of a command that has waited.

use std::time::Duration;

use hearth_common::report::{Answer, Failure};

use super::orders::{Done, Waited};

/// Whether a command waits for its effect.
#[derive(clap::Args)]
pub struct WaitOptions {
    /// Wait until the change has taken effect. Ctrl-C ends only the waiting.
    #[arg(long)]
    wait: bool,
    /// Return as soon as the cluster has accepted the change.
    #[arg(long, conflicts_with_all = ["wait", "timeout"])]
    no_wait: bool,
    /// Wait, but at most this long; then the exit code is 1, and the change still stands.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
}

impl WaitOptions {
    /// Whether to wait, given what the command does without any of the options.
    pub fn waits(&self, by_default: bool) -> bool {
        !self.no_wait && (by_default || self.wait || self.timeout.is_some())
    }

    /// How long to wait at most.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout.map(Duration::from_secs)
    }
}

/// The answer of a command that did `done` and then waited for `goal`.
///
/// # Errors
/// The goal was not reached.
pub fn answer(done: &str, goal: &str, waited: Waited) -> Result<Answer, Failure> {
    match waited {
        Waited::Complete => Ok(Done {
            complete: Some(true),
            ..Done::new(format!("{done}\n{goal}"))
        }
        .into()),
        Waited::Cancelled(waits_for) | Waited::TimedOut(waits_for) => {
            let done = format!("{done}\nthe cluster keeps trying; still missing:");
            Err(Failure::Found(
                Done {
                    done,
                    complete: Some(false),
                    waits_for,
                }
                .into(),
            ))
        }
    }
}
