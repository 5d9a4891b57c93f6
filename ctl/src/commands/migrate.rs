//! `hearth migrate`.

use cluster_proto::limits::{DOWNTIME_MS_MAX, DOWNTIME_MS_MIN};
use hearth_client::migrate::{MigrateRequest, cancel, plan_migrate};
use hearth_client::{Code, Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::execute::{accepts_losses, run_plan};
use super::{Output, Target, WaitOptions};

const ABOUT: &str = "\
The guest keeps running while its memory and its disks' changes are copied, pauses for a moment, and resumes on the \
other board with its connections. If that fails, it keeps running where it is, and the reason is shown. Without --to \
it goes to the board with the most free memory, preferring those where all caps can be kept.

The migration is refused if
  - the guest does not run;
  - the board is of another class (processor, interrupt controller, counter or version of the image), is drained or \
out of the cluster, has too little free memory, or is not allowed for the guest; without --to, if that is true of \
every other board. No other guest is displaced for it;
  - the guest is on that board already, or on its way to another.

A guest with replicated volumes migrates between the boards that have them, or with --to to another board, which \
gets a copy first. Local volumes move with their guest: they are copied while it runs, and removed from the former \
board afterwards. Such a migration is always waited for, and Ctrl-C \
or a timeout removes the second copy again.

With --wait, the exit code is 1 if the guest did not move. Ctrl-C ends only the waiting: the migration continues \
until it is done, aborted, or cancelled with --cancel.";

/// Live-migrate a running guest to another board.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The destination; otherwise the board that suits it best.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    #[command(flatten)]
    wait: WaitOptions,
    /// Cancel the migration in flight: the guest stays where it is.
    #[arg(long, conflicts_with_all = ["to", "wait", "timeout", "downtime"])]
    cancel: bool,
    /// The longest estimated pause of the guest, from 2 to 10,000 ms. It is paused as soon as that can be met, is
    /// throttled if necessary, and stays where it is if that is not enough. The default aims for 10 ms and accepts 300.
    #[arg(long, value_name = "MS", value_parser = downtime())]
    downtime: Option<u16>,
    /// Do not ask before an unused volume of the same name on the destination is overwritten.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

/// The parser of `--downtime`.
pub(super) fn downtime() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(i64::from(DOWNTIME_MS_MIN)..=i64::from(DOWNTIME_MS_MAX))
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    arguments.target.change(|client| {
        if arguments.cancel {
            return Ok(Output::done(&cancel(client, &arguments.guest)?));
        }
        let request = MigrateRequest {
            guest: arguments.guest.clone(),
            to: arguments.to.clone(),
            downtime_ms: arguments.downtime,
            wait: arguments.wait.resolve(Wait::No),
        };
        let plan = plan_migrate(client, &request)?;
        if !accepts_losses(&plan, "Overwrite it?", arguments.yes)? {
            return Err(Code::Cancelled.error("nothing was changed"));
        }
        let report = run_plan(client, plan)?;
        Ok(Output::of(&report).failed_if(report.has_failed()))
    })
}
