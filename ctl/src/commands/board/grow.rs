//! `hearth board grow`.

use std::path::PathBuf;

use hearth_client::upgrade::{GrowPoolRequest, plan_grow_pool};
use hearth_client::{Plan as _, Preview, Result, Text};
use hearth_common::report::EXIT_CODES;
use hearth_pack::Size;

use crate::always_waits::AlwaysWaits;
use crate::commands::confirm::{Prompt, confirmed, lines, show};
use crate::commands::execute::{declined, dry_run, run_plan};
use crate::commands::{Output, Target};
use crate::volume::PoolGrowth;

const PROMPT: Prompt = Prompt {
    question: "Grow the pool?",
    unattended: "--yes grows it, --dry-run only shows the plan",
};

const ABOUT: &str = "\
Use it after copying an SD card to a larger one. The board is drained and restarted, and its partition for volumes is
enlarged too. No volume is moved, and a power cut leaves the smaller pool or the larger. A pool never shrinks again.
Exit code 1: the pool has not grown.

Examples:
  hearth board grow alpha
  sudo hearth board grow --disk /dev/sdX
  hearth board grow --disk alpha.img --size 64G";

/// Let a board's pool take the unused space of its disk.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The board, in a running cluster.
    #[arg(required_unless_present = "disk")]
    name: Option<String>,
    /// The SD card or image file of a board that is off.
    #[arg(long, conflicts_with = "name")]
    disk: Option<PathBuf>,
    /// Enlarge that image file to this size first.
    #[arg(long, requires = "disk", conflicts_with = "name", value_parser = Size::parse)]
    size: Option<u64>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

/// Grows the pool of a board or of a disk.
pub fn run(arguments: &Arguments) -> Result<Output> {
    if let Some(disk) = &arguments.disk {
        let Some(growth) = PoolGrowth::plan(disk, arguments.size)? else {
            return Ok(Output::message(format!(
                "{} has no unused space",
                disk.display()
            )));
        };
        return match arguments.accepts(&[growth.step().into()])? {
            true => growth.execute().map(Output::displayed),
            false if arguments.dry_run => Ok(dry_run(Preview::step(growth.step()))),
            false => Ok(declined()),
        };
    }
    let request = GrowPoolRequest {
        board: arguments.name.clone().unwrap_or_default(),
    };
    arguments.target.change(|client| {
        let plan = plan_grow_pool(client, &request)?;
        if plan.report.complete || !arguments.accepts(&lines(plan.preview()))? {
            return Ok(Output::of(&plan.report));
        }
        let report = run_plan(client, plan)?;
        Ok(Output::of(&report).failed_if(!report.complete))
    })
}

impl Arguments {
    fn accepts(&self, steps: &[Text]) -> Result<bool> {
        if self.dry_run {
            show(steps);
            return Ok(false);
        }
        confirmed(steps, PROMPT, self.yes)
    }
}
