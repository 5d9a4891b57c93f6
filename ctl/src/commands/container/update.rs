//! `hearth guest update`.

use std::path::PathBuf;

use hearth_client::compose::ComposeProject;
use hearth_client::edit::is_in_file;
use hearth_client::update::{UpdateRequest, Updated, plan_update};
use hearth_client::{Client, Result};
use hearth_common::report::EXIT_CODES;

use crate::always_waits::AlwaysWaits;
use crate::commands::execute::confirm_and_run;
use crate::commands::waiting::seconds;
use crate::commands::{Output, Target, applied};

/// Give a container guest or a group a newer image, and go back if that fails.
///
/// The image is pulled while the guest runs. Then the guest is shut down, snapshotted, and started with the new image
/// and this tool's kernel and init. If it exits or does not become healthy, or on Ctrl-C, it returns to its old image
/// and data. Files outside its volumes are discarded, and the plan lists them. A stopped guest stays stopped.
///
/// A Compose guest must run. It pulls the newest images of all its projects, and tries them with its ports closed. If a
/// service that was healthy does not become so again, all projects go back. What they have written to a NAS does not.
///
/// A group's members are replaced one at a time, and lose all their files.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The guest or group.
    guest: String,
    /// Update the group of that name, although a guest has it too.
    #[arg(long)]
    group: bool,
    /// Another image, such as postgres:17.2, or an archive; by default the present tag is resolved again.
    #[arg(long, value_name = "IMAGE")]
    container: Option<String>,
    /// New files for a project of a Compose guest, which go back with the rest; may be given several times.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["back", "group"])]
    compose: Vec<PathBuf>,
    /// How long the new container gets to become healthy (90, or 20m); by default 5 minutes.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<u64>,
    /// Return to the image from before the last update, and to a guest's data.
    #[arg(long)]
    back: bool,
    /// Only give it this tool's kernel and init, and keep all images.
    #[arg(long, conflicts_with_all = ["back", "container", "compose"])]
    init_only: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: AlwaysWaits,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let mut request = UpdateRequest::new(&arguments.guest);
    request.container = arguments.container.clone();
    request.group = arguments.group;
    request.init_only = arguments.init_only;
    (request.timeout_s, request.back) = (arguments.timeout, arguments.back);
    let question = if request.back {
        "Go back?"
    } else {
        "Update it?"
    };
    let output = |it: &Updated| Output::worded(it.done.to_string(), it);
    arguments.target.change(|client| {
        let projects = arguments
            .compose
            .iter()
            .map(|it| ComposeProject::read(client, it));
        request.compose = projects.collect::<Result<_>>()?;
        let plan = plan_update(client, &request)?;
        let changes_file = plan.request.group || is_in_file(client, &request.guest)?;
        let run =
            |client: &mut Client| confirm_and_run(client, plan, question, arguments.yes, output);
        match changes_file {
            true => applied::saving(client, run),
            false => run(client),
        }
    })
}
