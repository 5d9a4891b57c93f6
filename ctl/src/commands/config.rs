//! `hearth config`.

use std::net::SocketAddrV4;
use std::path::PathBuf;

use hearth_client::kept_config::{PullRequest, plan_push, pull, pull_changes};
use hearth_client::{Result, parse_address};
use hearth_common::report::EXIT_CODES;
use hearth_pack::secret::KEY_FILE;

use super::execute::confirm_and_run;
use super::target::interactive_environment;
use super::{Output, Target, cancel_on_interrupt};

/// Pull or replace the configuration that the cluster keeps.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Pull(Pull),
    /// Have the cluster keep this configuration, even if that discards changes made on the page.
    ///
    /// It names those changes, and asks. Guests stay as they are until `hearth apply`.
    Push {
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}

/// Merge the changes made on the page into this configuration, or get a lost one back.
///
/// Without a name, it brings the configuration up to date and keeps your edits. Where both have changed a key, yours
/// stays, and the exit code is 1. In a cluster without its own server, it replaces the file and saves a copy of yours.
///
/// With a name and --from, it needs only the key. It writes the configuration that was applied last, its lock, and the
/// kernels and images that it names. No file is replaced. Files that were outside the configuration's folder go into a
/// subfolder, and their paths are changed to match. The cluster has passwords and webhooks' URLs only if it runs its
/// own server, and never the images that volumes were made from.
#[derive(clap::Args)]
struct Pull {
    /// The cluster's name, if its configuration is lost.
    #[arg(requires = "from")]
    name: Option<String>,
    /// The address of one of its boards; may be given several times.
    #[arg(long, requires = "name", value_name = "ADDRESS[:PORT]", value_parser = parse_address)]
    from: Vec<SocketAddrV4>,
    /// Where to write the lost configuration; the other files go beside it.
    #[arg(
        long,
        requires = "name",
        value_name = "FILE",
        default_value = "cluster.toml"
    )]
    to: PathBuf,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::Pull(
            pull @ Pull {
                name: Some(name), ..
            },
        ) => recover(name, pull),
        Command::Pull(Pull { target, .. }) => {
            let client = &mut target.connect_despite_mistakes()?;
            cancel_on_interrupt()?;
            let merged = pull_changes(client)?;
            Ok(Output::of(&merged)
                .failed_if(!merged.conflicts.is_empty() || !merged.missing.is_empty()))
        }
        Command::Push { yes, target } => target.change(|client| {
            let plan = plan_push(client)?;
            confirm_and_run(client, plan, "Discard these changes?", *yes, Output::done)
        }),
    }
}

fn recover(
    name: &str,
    Pull {
        from, to, target, ..
    }: &Pull,
) -> Result<Output> {
    let request = PullRequest {
        cluster: name.into(),
        from: from.clone(),
        key: target.key.clone().unwrap_or(KEY_FILE.into()),
        to: if to.is_dir() {
            to.join("cluster.toml")
        } else {
            to.clone()
        },
    };
    let environment = interactive_environment(target.lab.clone());
    cancel_on_interrupt()?;
    let pulled = pull(&request, environment)?;
    Ok(Output::of(&pulled).failed_if(!pulled.missing.is_empty()))
}
