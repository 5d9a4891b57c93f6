//! `hearth shutdown`.

use std::fmt;

use hearth_client::power::{self, ClusterShutdownReport, ClusterShutdownRequest};
use hearth_client::{Plan as _, Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::confirm::lines;
use super::execute::declined;
use super::waiting::seconds;
use super::{Output, Prompt, Target, WaitOptions, confirmed, execute};
use crate::render::Render;

const ABOUT: &str = "\
Guests end by their power buttons, each before those that it starts `after`. Nothing fails over meanwhile. The boards \
then flush their disks and turn off; witnesses stay on. When the power returns, every guest that should run starts \
again.
The cluster does all of this by itself, so Ctrl-C ends only the waiting. `hearth shutdown --cancel` stops it while a \
guest is still running.
A board that is off starts only when its power is switched off and on. Use --wake-after with a UPS, in case the mains \
come back before the battery is empty.";

const PROMPT: Prompt = Prompt {
    question: "Shut the cluster down?",
    unattended: "--yes shuts the cluster down",
};

/// Shut all guests down in order, and turn the boards off.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(mut_arg("wait", |it| it.help("Wait until the boards are off (the default)")))]
pub struct Arguments {
    /// Let the boards idle with their disks closed, and restart after this long (600, or 10m).
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    wake_after: Option<u64>,
    /// Pull a guest's plug if it still runs this long after its button was pressed (default: 2m, or more for a
    /// container's stop_timeout).
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    force_after: Option<u64>,
    /// Cancel a shutdown, and start the guests that have shut down.
    #[arg(long, conflicts_with_all = ["wake_after", "force_after", "wait", "timeout"])]
    cancel: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

/// Shuts the cluster down, or cancels that.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let target = &arguments.target;
    if arguments.cancel {
        return target.change_urgently(|client| Ok(Output::done(&power::cancel_shutdown(client)?)));
    }
    let request = ClusterShutdownRequest {
        force_after_s: arguments.force_after,
        wake_after_s: arguments.wake_after,
        wait: arguments.wait.resolve(Wait::Unlimited),
    };
    target.change_urgently(|client| {
        let plan = power::plan_shutdown(client, &request)?;
        if !confirmed(&lines(plan.preview()), PROMPT, arguments.yes)? {
            return Ok(declined());
        }
        let report = execute(client, plan, request.wait)?;
        Ok(Output::of(&report).failed_if(report.done.complete == Some(false)))
    })
}

impl Render for ClusterShutdownReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.done.render(f)?;
        for it in &self.unclean {
            writeln!(f, "  {} did not end cleanly: {}", it.guest, it.why)?;
        }
        self.absent.iter().try_for_each(|it| {
            writeln!(
                f,
                "  nobody hears {it}, or it was still booting, so it may still be on"
            )
        })
    }
}
