//! `hearth volume convert`.

use std::path::{Path, PathBuf};

use hearth_client::volumes::convert::{ConvertRequest, confirm_pools};
use hearth_client::{Preview, Result, Text};

use super::operands::existing_disk;
use crate::always_waits::AlwaysWaits;
use crate::commands::confirm::{Prompt, confirmed, show};
use crate::commands::execute::{declined, dry_run};
use crate::commands::{Output, Target};
use crate::volume::{ConversionPlan, Verdicts};

const PROMPT: Prompt = Prompt {
    question: "Convert?",
    unattended: "--yes converts, --dry-run only shows the plan",
};

/// Give a pool to a disk with extents, the format before pools, while its board is off.
///
/// The volumes stay in place if there is space for the pool. Otherwise they are copied: an image file is replaced by a
/// larger one, and a device needs --to. An interruption leaves either the extents or the whole pool.
///
/// Boards convert their disks when they boot, so without a DISK this only confirms that they have pools.
#[derive(clap::Args)]
pub struct Convert {
    /// The disk, if its board is off.
    disk: Option<PathBuf>,
    /// Copy the volumes and the journal to a pool on this disk or in this new file, and leave DISK as it is.
    #[arg(long, value_name = "OTHER", requires = "disk")]
    to: Option<PathBuf>,
    /// Continue even though the disk of --to is not empty. Its volumes, or whatever begins there, are lost.
    #[arg(long, requires = "to")]
    force: bool,
    /// This volume fails its checksums, but its data is right: drop the checksums. May be given several times.
    #[arg(long, value_name = "VOLUME", value_delimiter = ',', requires = "disk")]
    intact: Vec<String>,
    /// This volume fails its checksums and is damaged: those blocks become I/O errors. May be given several times.
    #[arg(long, value_name = "VOLUME", value_delimiter = ',', requires = "disk")]
    damaged: Vec<String>,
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

impl Convert {
    pub fn run(&self) -> Result<Output> {
        if let Some(disk) = &self.disk {
            return self.run_offline(existing_disk(disk)?);
        }
        let request = ConvertRequest {
            boards: self.boards.clone(),
        };
        self.target
            .change(|client| Ok(Output::of(&confirm_pools(client, &request)?)))
    }

    fn run_offline(&self, disk: &Path) -> Result<Output> {
        let verdicts = Verdicts {
            intact: &self.intact,
            damaged: &self.damaged,
        };
        let Some(plan) = ConversionPlan::new(disk, self.to.as_deref(), self.force, &verdicts)?
        else {
            return Ok(Output::message(format!(
                "{} has a pool already",
                disk.display()
            )));
        };
        let steps = plan.steps()?;
        if self.dry_run {
            show(&steps);
            let (steps, destroys) = (steps.into_iter().map(Text::from).collect(), Vec::new());
            return Ok(dry_run(Preview { steps, destroys }));
        }
        if confirmed(&steps, PROMPT, self.yes)? {
            return plan.execute().map(Output::displayed);
        }
        Ok(declined())
    }
}
