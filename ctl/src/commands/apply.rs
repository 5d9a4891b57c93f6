//! `hearth apply` and `hearth board replace`.

use std::path::PathBuf;

use hearth_client::apply::{Applied, ApplyRequest, ReplaceBoardRequest, plan_apply};
use hearth_client::{Client, Planned, Result};
use hearth_common::report::EXIT_CODES;

use super::applied;
use super::confirm::{Prompt, confirmed};
use super::execute::run_plan;
use super::{Output, Target};

const ABOUT: &str = "\
Shows what differs, asks, and changes it: the failover timeout, boards and witnesses that are new or removed, and \
guests that are new, removed, renamed (`was = \"NAME\"`) or configured differently. A change that needs a restart \
takes effect when the guest next starts, for whatever reason; with --restart now, one guest after another. A \
container with another image is updated at once.

Services and groups' sizes change at once. A group's other keys count for new members; --restart replaces the old \
ones, one at a time, and continues only when the new one is healthy.

It removes what is no longer in the file. That includes guests that `hearth guest create` made from --kernel or from \
a table: add those to the file to keep them. Guests made with --image or --iso, clones, and services and groups that \
a command created are listed and left alone. If the file names one of these, it takes it over.

It can be interrupted and repeated at any time: what is done stays done, and nothing is done twice. Each changed \
configuration gets a number, so that an older copy is never applied over a newer one. That number, and whatever else \
must stay stable, is kept in cluster.lock beside the configuration.

Boards keep the packages that they have. Repack them soon, one after another: new boards get a vote, and removed \
ones lose theirs, once all have the same configuration; and a cluster that has lost all persistent state starts from \
its packages.";

const PROMPT: Prompt = Prompt {
    question: "Apply these changes?",
    unattended: "--yes carries it out, --dry-run only shows it",
};

/// Make a running cluster match its configuration.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The cluster's configuration; by default that of --cluster.
    file: Option<PathBuf>,
    /// Only show what differs.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// Restart the guests that need it, one after another. Replace groups' outdated members.
    #[arg(long)]
    restart: bool,
    /// Give up when a step makes no progress for this long, such as a new member that does not get healthy.
    #[arg(long, value_name = "SECONDS", default_value_t = ApplyRequest::DEFAULT_TIMEOUT_S)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    timeout: u64,
    /// After the last step, wait until back ends pass changed health checks. This is the default.
    #[arg(long)]
    wait: bool,
    /// Return after the last step. The steps themselves are always waited for.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let mut target = arguments.target.clone();
    if let Some(file) = &arguments.file {
        target.cluster.clone_from(file);
    }
    let request = ApplyRequest {
        restart: arguments.restart,
        timeout_s: arguments.timeout,
        wait: !arguments.no_wait,
    };
    with_lock(&target, |client| {
        let plan = plan_apply(client, &request)?;
        let changes = &plan.report.changes;
        if arguments.dry_run || !changes.is_empty() && !confirmed(changes, PROMPT, arguments.yes)? {
            return Ok(plan.report);
        }
        let digest = plan.configuration.clone();
        run_plan(client, plan).inspect(|_| applied::record(client, &digest))
    })
}

pub fn replace_board(name: &str, target: &Target) -> Result<Output> {
    let plan = Planned::lossless(ReplaceBoardRequest { board: name.into() });
    with_lock(target, |client| run_plan(client, plan))
}

/// Runs `apply` after rebuilding a lost `cluster.lock`, without which the boards' numbers may be refused.
fn with_lock(
    target: &Target,
    apply: impl FnOnce(&mut Client) -> Result<Applied>,
) -> Result<Output> {
    if hearth_client::lock::read(&target.cluster)?.is_none() {
        hearth_client::lock::rebuild_if_missing(&mut target.connect()?)?;
    }
    target.change(|client| {
        apply(client).map(|it| Output::of(&it).failed_if(!it.lost_volumes.is_empty()))
    })
}
