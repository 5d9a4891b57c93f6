//! `hearth balance`.

use hearth_client::scheduling::balance::{self, Rebalanced};
use hearth_client::{Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, execute};

const ABOUT: &str = "\
A guest is migrated when its board has been more than 85 % busy for a minute, the guest has waited for a core, and \
another board has one to spare.
One guest migrates at a time, and is then left alone for half an hour. None does while a board is away or drained, \
or if it has `stay = true` in cluster.toml.
Balancing is on in new clusters. In one that was founded by a release without it, use --on.";

/// Show or set the automatic migration away from busy boards.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group(clap::ArgGroup::new("what")))]
#[command(mut_group("WaitOptions", |it| it.requires("now")))]
pub struct Arguments {
    /// Turn automatic balancing on.
    #[arg(long, group = "what")]
    on: bool,
    /// Turn it off.
    #[arg(long, group = "what")]
    off: bool,
    /// Start the migration that would help most at once, and wait for it.
    #[arg(long, group = "what")]
    now: bool,
    /// Only show which migration that would be.
    #[arg(long, group = "what")]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

/// Shows or switches automatic balancing, or balances now.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let target = &arguments.target;
    if arguments.on || arguments.off {
        return target
            .change(|client| Ok(Output::done(&balance::set_enabled(client, arguments.on)?)));
    }
    if !arguments.now {
        return target.query(balance::query);
    }
    let wait = arguments.wait.resolve(Wait::Unlimited);
    target.change(|client| {
        let plan = balance::plan_rebalance(client, wait)?;
        Ok(match execute(client, plan, wait)? {
            Rebalanced::Migration(report) => Output::of(&*report).failed_if(report.has_failed()),
            Rebalanced::Nothing(done) => Output::done(&done),
        })
    })
}
