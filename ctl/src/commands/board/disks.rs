//! `hearth board disks` and `hearth board use-disk`.

use hearth_client::boards::media::attached_disks;
use hearth_client::upgrade::{UseDiskMode, UseDiskRequest, plan_use_disk};
use hearth_client::{Plan as _, Result};
use hearth_common::report::EXIT_CODES;

use crate::always_waits::AlwaysWaits;
use crate::commands::confirm::{Prompt, confirmed, lines, show};
use crate::commands::execute::run_plan;
use crate::commands::{Output, Target};

const PROMPT: Prompt = Prompt {
    question: "Use this disk?",
    unattended: "--yes carries it out, --dry-run only shows the plan",
};

const ABOUT: &str = "\
The board copies its volumes and snapshots while its guests run. Then it is drained and restarted, and its pool takes
all of the disk. It still boots from its SD card. After a power cut or Ctrl-C, repeat the command.
Exit code 1: the board does not use the disk.

Examples:
  hearth board use-disk alpha usb2
  hearth board use-disk alpha usb2 --adopt      (after its SD card was replaced)
  hearth board use-disk alpha card --empty      (after its SSD has died)";

/// List the disks that are attached to a board, and what is on them.
#[derive(clap::Args)]
pub struct List {
    /// The board.
    name: String,
    #[command(flatten)]
    target: Target,
}

/// Move a board's volumes to an SSD.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Use {
    /// The board.
    name: String,
    /// The disk's name or serial number, as `hearth board disks` shows it.
    disk: String,
    /// Use the volumes that are on that disk, and give up the present ones.
    #[arg(long, conflicts_with_all = ["empty", "erase"])]
    adopt: bool,
    /// Start without volumes, and give up the present ones.
    #[arg(long)]
    empty: bool,
    /// Erase the disk even if it has Hearth's volumes.
    #[arg(long)]
    erase: bool,
    /// Tell the SSD of freed space. Some USB adapters damage data when they are told.
    #[arg(long)]
    discard: bool,
    /// Turn that off again.
    #[arg(long, conflicts_with = "discard")]
    no_discard: bool,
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

/// Lists a board's disks.
pub fn list(arguments: &List) -> Result<Output> {
    arguments
        .target
        .query(|client| attached_disks(client, &arguments.name))
}

/// Gives a board another disk.
pub fn use_disk(arguments: &Use) -> Result<Output> {
    let request = UseDiskRequest {
        board: arguments.name.clone(),
        disk: arguments.disk.clone(),
        mode: match (arguments.adopt, arguments.empty) {
            (true, _) => UseDiskMode::Adopt,
            (_, true) => UseDiskMode::Empty,
            _ => UseDiskMode::Move,
        },
        erase: arguments.erase,
        discard: (arguments.discard || arguments.no_discard).then_some(arguments.discard),
    };
    arguments.target.change(|client| {
        let plan = plan_use_disk(client, &request)?;
        let steps = lines(plan.preview());
        if arguments.dry_run {
            show(&steps);
        }
        if arguments.dry_run || plan.report.complete || !confirmed(&steps, PROMPT, arguments.yes)? {
            return Ok(Output::of(&plan.report));
        }
        let report = run_plan(client, plan)?;
        Ok(Output::of(&report).failed_if(!report.complete))
    })
}
