//! `hearth volume import` and `export`.

use std::path::PathBuf;

use hearth_client::Result;
use hearth_client::volumes::{ExportRequest, ImportRequest, plan_export, plan_import, volume_name};
use hearth_pack::ImageSource;
use storage::VolumeName;

use super::operands::{OnBoards, named_file};
use crate::always_waits::AlwaysWaits;
use crate::commands::confirm::{Prompt, confirmed};
use crate::commands::execute::{confirm_and_run, declined, run_plan};
use crate::commands::image_options::ImageOptions;
use crate::commands::output::Output;
use crate::volume as offline;

/// Replace a volume's contents with an image followed by zeros.
///
/// The old contents stay until the new ones are complete, so the pool needs space for both. Snapshots stay.
#[derive(clap::Args)]
pub struct Import {
    /// The disk, if its board is off; or else the volume, which no guest may have.
    #[arg(value_name = "DISK|NAME")]
    first: PathBuf,
    /// The volume on that disk; or else the disk image's file or URL.
    #[arg(value_name = "NAME|IMAGE")]
    second: PathBuf,
    /// The image, after a disk and a volume.
    image: Option<PathBuf>,
    #[command(flatten)]
    image_options: ImageOptions,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    on: OnBoards,
}

impl Import {
    pub fn run(&self) -> Result<Output> {
        const QUESTION: &str = "Replace its contents?";
        let (disk, name, image) = named_file(&self.first, &self.second, self.image.as_deref());
        let image = self.image_options.fetch(image)?;
        if let Some(disk) = self.on.offline(disk) {
            let image = ImageSource::file(&image, self.image_options.raw);
            let prompt = Prompt {
                question: QUESTION,
                unattended: "--yes replaces the contents",
            };
            let imported = offline::import(disk, &name, &image, |losses| {
                confirmed(losses, prompt, self.yes)
            })?;
            return Ok(imported.map_or_else(declined, Output::displayed));
        }
        let request = ImportRequest {
            raw: self.image_options.raw,
            name: name.to_string(),
            image,
            boards: self.on.boards.clone(),
        };
        self.on.target.change(|client| {
            let plan = plan_import(client, &request)?;
            confirm_and_run(client, plan, QUESTION, self.yes, Output::of)
        })
    }
}

/// Copy a volume to a new image file.
#[derive(clap::Args)]
pub struct Export {
    /// The disk, if its board is off; or else the volume, to which no guest may write meanwhile.
    #[arg(value_name = "DISK|NAME")]
    first: PathBuf,
    /// The volume on that disk; or else the file to write.
    #[arg(value_name = "NAME|IMAGE")]
    second: PathBuf,
    /// The file to write, after a disk and a volume.
    image: Option<PathBuf>,
    /// Export this snapshot of the volume (`hearth guest snapshot`). Its guest may be running.
    #[arg(long, value_name = "NAME", value_parser = volume_name)]
    snapshot: Option<VolumeName>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Write the file even if blocks are damaged, and list them. Exit code 1: there are some.
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    on: OnBoards,
}

impl Export {
    pub fn run(&self) -> Result<Output> {
        let (disk, name, file) = named_file(&self.first, &self.second, self.image.as_deref());
        if let Some(disk) = self.on.offline(disk) {
            let options = offline::ExportOptions {
                file,
                snapshot: self.snapshot.as_ref().map(VolumeName::as_str),
                overwrite: self.force,
                salvage: self.salvage,
            };
            let done = offline::export(disk, &name, &options)?;
            let has_failed = self.salvage && done.found_damage();
            return Ok(Output::displayed(done).failed_if(has_failed));
        }
        let request = ExportRequest {
            name: name.to_string(),
            file: file.into(),
            overwrite: self.force,
            snapshot: self.snapshot.as_ref().map(VolumeName::to_string),
            salvage: self.salvage,
            boards: self.on.boards.clone(),
        };
        self.on.target.change(|client| {
            let plan = plan_export(client, &request)?;
            let exported = run_plan(client, plan)?;
            Ok(Output::of(&exported).failed_if(exported.damage.is_some()))
        })
    }
}
