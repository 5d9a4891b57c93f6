//! The options `--wait`, `--no-wait` and `--timeout`, and Ctrl-C.

use std::sync::{LazyLock, Once};
use std::time::Duration;

use hearth_client::{CancelToken, Client, Plan, Result, Wait};
use hearth_common::interrupt::Interrupt;
use hearth_common::units::Unit;

/// The token of every client in this process, since a signal is meant for all of them.
static CANCEL: LazyLock<CancelToken> = LazyLock::new(CancelToken::default);

/// Whether a command waits for its effect.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct WaitOptions {
    /// Wait until the change has taken effect. Ctrl-C ends only the waiting.
    #[arg(long)]
    wait: bool,
    /// Return as soon as the cluster has accepted the change.
    #[arg(long, conflicts_with_all = ["wait", "timeout"])]
    no_wait: bool,
    /// Wait, but at most this long (90, or 5m); then the exit code is 1, and the change stays in effect.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<u64>,
}

/// Parses an option such as 90 or 5m.
pub fn seconds(text: &str) -> Result<u64, String> {
    Unit::SECONDS.parse_option(text)
}

impl WaitOptions {
    /// How to wait, if any of the options was given.
    pub fn given(&self) -> Option<Wait> {
        (self.wait || self.no_wait || self.timeout.is_some()).then(|| self.resolve(Wait::No))
    }

    /// How to wait for a command that by default waits only if another option says so.
    pub fn resolve_unlimited_if(&self, waits: bool) -> Wait {
        self.resolve(if waits { Wait::Unlimited } else { Wait::No })
    }

    /// How to wait, given what the command does without any of the options.
    pub fn resolve(&self, default: Wait) -> Wait {
        match self.timeout {
            _ if self.no_wait => Wait::No,
            Some(seconds) => Wait::Seconds(seconds),
            None if self.wait && !default.waits() => Wait::Unlimited,
            None => default,
        }
    }
}

/// The token that Ctrl-C sets after `cancel_on_interrupt`.
pub fn cancel_token() -> CancelToken {
    CANCEL.clone()
}

/// From now on, Ctrl-C and SIGTERM cancel the running operation instead of ending the process. Call it after the last
/// prompt, which should still end with Ctrl-C.
///
/// # Errors
/// The signals cannot be caught.
pub fn cancel_on_interrupt() -> Result<()> {
    static WATCHER: Once = Once::new();
    if crate::embedded::site().is_some() {
        // The signals belong to the program that runs the command.
        return Ok(());
    }
    // The thread inherits the blocked signals, so it must be started after this.
    let interrupt = Interrupt::catch()?;
    WATCHER.call_once(|| {
        std::thread::spawn(move || {
            loop {
                if interrupt.wait(Duration::from_hours(1)) {
                    interrupt.forget();
                    CANCEL.cancel();
                }
            }
        });
    });
    Ok(())
}

/// Executes a plan. If it waits, Ctrl-C ends the wait and leaves time to say what is pending.
pub fn execute<P: Plan>(client: &mut Client, plan: P, wait: Wait) -> Result<P::Output> {
    tracing::debug!(plan = ?plan.preview(), "executing");
    if wait.waits() {
        cancel_on_interrupt()?;
    }
    plan.execute(client)
}
