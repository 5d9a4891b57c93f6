//! `hearth guest save`.

use std::path::PathBuf;

use hearth_client::Result;
use hearth_client::save::{SaveRequest, plan_save};
use hearth_common::report::EXIT_CODES;

use super::execute::{run_plan, unless_cancelled};
use super::{Output, Target};
use crate::always_waits::AlwaysWaits;

const ABOUT: &str = "\
The guest is copied while it runs, pauses for a moment, and keeps running. The file holds it as it was during that \
pause: memory, vCPUs, devices, its disks' overlays, its volumes, and its console output. `hearth guest restore` \
resumes it from there.

The file holds whatever the guest had in memory, and is not encrypted. The transfer is encrypted unless the cluster has \
`encrypt = false`. The file appears only when it is complete; Ctrl-C cancels the save, and leaves nothing behind.

The guest's board first takes a snapshot of its volumes, and needs free space for that. Their zeros become holes in \
the file.

The save is refused if the guest does not run, and fails if the guest migrates, stops or is frozen meanwhile.";

/// Write a running guest to a file; it keeps running.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The file; otherwise GUEST.hearth in this folder.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let default_file = || format!("{}.hearth", arguments.guest).into();
    let request = SaveRequest {
        guest: arguments.guest.clone(),
        file: arguments.to.clone().unwrap_or_else(default_file),
        overwrite: arguments.force,
    };
    arguments.target.change(|client| {
        let plan = plan_save(client, &request)?;
        run_plan(client, plan).map(unless_cancelled)
    })
}
