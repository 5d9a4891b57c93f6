//! `hearth volume diff`.

use std::path::PathBuf;

use hearth_client::Result;
use hearth_client::volumes::{DiffRequest, plan_diff, volume_name};
use storage::VolumeName;

use crate::commands::execute::run_plan;
use crate::commands::{Output, Target};

/// List where two snapshots of a volume differ, and optionally fetch those parts. Its guest may be running.
#[derive(clap::Args)]
pub struct Diff {
    /// The volume.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    /// The snapshot to start from (`hearth guest snapshot GUEST --list`).
    from: String,
    /// The snapshot to arrive at. It may also be the older one.
    to: String,
    /// Write a sparse file that holds the data of TO in the listed ranges.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long, requires = "output")]
    force: bool,
    /// The board to read from; otherwise any that has both snapshots.
    #[arg(long)]
    board: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Diff {
    pub fn run(&self) -> Result<Output> {
        let request = DiffRequest {
            name: self.name.to_string(),
            from: self.from.clone(),
            to: self.to.clone(),
            file: self.output.clone(),
            overwrite: self.force,
            boards: Vec::from_iter(self.board.clone()),
        };
        self.target.change(|client| {
            let plan = plan_diff(client, &request)?;
            Ok(Output::of(&run_plan(client, plan)?))
        })
    }
}
