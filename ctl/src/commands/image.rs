//! `hearth image`.

use std::path::PathBuf;

use hearth_client::templates::{self, AddTemplateRequest, DeleteTemplateRequest};
use hearth_client::volumes::volume_name;
use hearth_client::{Planned, Result};
use hearth_common::report::EXIT_CODES;
use storage::VolumeName;

use super::execute::{confirm_and_run, run_plan};
use super::image_options::ImageOptions;
use super::{Output, Target};
use crate::always_waits::AlwaysWaits;

/// Keep disk images on the boards, as templates for volumes.
///
/// `hearth volume create --template NAME`, or `template = "NAME"` for a disk in cluster.toml, makes a volume from one
/// without copying data.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Send an image to every board that has a pool. Repeat it for boards that were away or are new.
    Add {
        /// The template's name: up to 63 lower-case letters, digits and hyphens.
        #[arg(value_parser = volume_name)]
        name: VolumeName,
        /// The disk image's file or URL. Without it, the template is copied from a board that has it.
        file: Option<PathBuf>,
        #[command(flatten)]
        image_options: ImageOptions,
        #[command(flatten)]
        wait: AlwaysWaits,
        #[command(flatten)]
        target: Target,
    },
    /// List the templates, with the boards that have each.
    List {
        #[command(flatten)]
        target: Target,
    },
    /// Delete a template. Volumes that were made from it keep their contents.
    #[command(visible_alias = "remove")]
    Delete {
        /// The template.
        #[arg(value_parser = volume_name)]
        name: VolumeName,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::Add {
            name,
            file,
            image_options,
            target,
            ..
        } => target.change(|client| {
            let request = AddTemplateRequest {
                raw: image_options.raw,
                name: name.to_string(),
                file: image_options.fetch_any(file.as_deref())?,
            };
            Ok(Output::of(&run_plan(client, Planned::lossless(request))?))
        }),
        Command::List { target } => target.query(templates::list),
        Command::Delete { name, yes, target } => target.change(|client| {
            let name = name.to_string();
            let plan = templates::plan_delete(client, &DeleteTemplateRequest { name })?;
            confirm_and_run(client, plan, "Delete it?", *yes, Output::of)
        }),
    }
}
