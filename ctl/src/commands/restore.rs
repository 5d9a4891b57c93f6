//! `hearth guest restore`.

use std::path::PathBuf;

use hearth_client::restore::{RestoreRequest, plan_restore};
use hearth_client::{LossKind, Result};
use hearth_common::report::EXIT_CODES;

use super::execute::{accepts_losses, declined, run_plan, unless_cancelled};
use super::{Output, Target};
use crate::always_waits::AlwaysWaits;

const ABOUT: &str = "\
The guest resumes from what `hearth guest save` wrote: memory, vCPUs, devices, its disks' overlays, and its console \
output. Its clock continues from the time of the save, and the connections that it had then are gone. It must be \
configured as it was when it was saved (vCPUs, memory, devices, images, volumes), and be stopped: `hearth guest \
stop`, or --force. It goes to the best board of the class that it was saved on.

It may have another name by now, or be in a new cluster: it then takes the Ethernet addresses that it was saved \
with, and cluster.lock keeps them.

Its volumes are rolled back too, since old memory on newer disks destroys a file system. The command asks first, and \
keeps their current contents as a snapshot.

The whole file is checked before anything is sent, and again by the board. Nothing runs until the board has all of \
it; after a failure or Ctrl-C the guest stays stopped, and its volumes are put back. A file can be restored any \
number of times; the guest draws the same random numbers each time, unless its kernel uses the VM generation ID.";

/// Resume a stopped guest from a file.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The file that `hearth guest save` wrote.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// The board; otherwise the one that suits it best.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// Stop the guest first if it runs: its memory is lost.
    #[arg(long)]
    force: bool,
    /// Do not ask before its volumes are rolled back. The plan is printed all the same.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let request = RestoreRequest {
        guest: arguments.guest.clone(),
        file: arguments.from.clone(),
        to: arguments.to.clone(),
        force: arguments.force,
    };
    arguments.target.change(|client| {
        let plan = plan_restore(client, &request)?;
        // With --force the user has already agreed to lose the guest's memory.
        let losses = &plan.planned.destroys;
        let asks = losses.iter().any(|it| it.kind != LossKind::Memory);
        if asks && !accepts_losses(&plan, "Restore it?", arguments.yes)? {
            return Ok(declined());
        }
        run_plan(client, plan).map(unless_cancelled)
    })
}
