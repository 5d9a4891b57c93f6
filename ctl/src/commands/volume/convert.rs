//! `hearth volume convert`.

use std::io::{IsTerminal as _, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_client::upgrade::{ConvertRequest, Converted, plan_convert};
use hearth_client::{Client, Plan as _, Result};

use super::operands::existing_disk;
use crate::always_waits::AlwaysWaits;
use crate::commands::confirm::{Prompt, confirmed, lines, show};
use crate::commands::execute::{declined, run_plan};
use crate::commands::{Output, Target};
use crate::volume::Conversion;

const PROMPT: Prompt = Prompt {
    question: "Convert?",
    unattended: "--yes converts, --dry-run only shows the plan",
};

const OFFER: Prompt = Prompt {
    question: "The upgrade is complete. Also convert these disks to pools, for snapshots and checksums?",
    ..PROMPT
};
const ANSWER_POLL: Duration = Duration::from_millis(100);

/// Turn disks with extents into pools, in place. This cannot be undone.
///
/// In a running cluster one board after another is drained and restarted, while guests keep running. No data is copied,
/// and a power cut leaves either the extents or the pool. Exit code 1: a disk still has extents.
#[derive(clap::Args)]
pub struct Convert {
    /// The disk, if its board is off.
    disk: Option<PathBuf>,
    /// Only this board; may be given several times.
    #[arg(
        long = "board",
        value_name = "BOARD",
        value_delimiter = ',',
        conflicts_with = "disk"
    )]
    boards: Vec<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

/// Asks an operator at a terminal whether to convert the cluster's disks, if that is possible now, and does it.
pub fn offer(client: &mut Client) -> Result<Option<Converted>> {
    if !stdin().is_terminal() {
        return Ok(None);
    }
    // If something is in the way, the command that the upgrade's answer names explains it.
    let plan = plan_convert(client, &ConvertRequest::default()).ok();
    let Some(plan) = plan.filter(|it| !it.report.complete) else {
        return Ok(None);
    };
    // Since the upgrade, Ctrl-C only cancels the client, and would not end a prompt on this thread.
    let steps = lines(plan.preview());
    let prompt = std::thread::spawn(move || confirmed(&steps, OFFER, false));
    while !prompt.is_finished() {
        if client.pause(ANSWER_POLL) {
            return Ok(None);
        }
    }
    let is_accepted = matches!(prompt.join(), Ok(Ok(true)));
    is_accepted.then(|| run_plan(client, plan)).transpose()
}

impl Convert {
    pub fn run(&self) -> Result<Output> {
        if let Some(disk) = &self.disk {
            return self.run_offline(existing_disk(disk)?);
        }
        let request = ConvertRequest {
            boards: self.boards.clone(),
        };
        self.target.change(|client| {
            let plan = plan_convert(client, &request)?;
            if plan.report.complete || !self.accepts(&lines(plan.preview()))? {
                return Ok(Output::of(&plan.report));
            }
            let report = run_plan(client, plan)?;
            Ok(Output::of(&report).failed_if(!report.complete))
        })
    }

    fn run_offline(&self, disk: &Path) -> Result<Output> {
        match Conversion::plan(disk)? {
            None => Ok(Output::message(format!(
                "{} has a pool already",
                disk.display()
            ))),
            Some(it) if self.accepts(&it.steps()?)? => it.execute().map(Output::displayed),
            Some(_) => Ok(declined()),
        }
    }

    fn accepts(&self, steps: &[String]) -> Result<bool> {
        if self.dry_run {
            show(steps);
            return Ok(false);
        }
        confirmed(steps, PROMPT, self.yes)
    }
}
