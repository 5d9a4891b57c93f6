//! `hearth config`.

use std::net::SocketAddrV4;
use std::path::PathBuf;

use hearth_client::kept_config::{PullRequest, pull};
use hearth_client::{Result, parse_address};
use hearth_common::report::EXIT_CODES;

use super::target::interactive_environment;
use super::{Output, cancel_on_interrupt};

/// Get a lost configuration back from its cluster.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Write the configuration that was applied last, its lock, and the kernels and images that it names.
    ///
    /// It needs only the key. No file is replaced. Files that were outside the configuration's folder go into files/,
    /// and their paths are changed to match. Passwords, webhooks' URLs and the images that volumes were made from are
    /// not in the cluster.
    Pull {
        /// The cluster's name.
        name: String,
        /// The address of one of its boards; may be given several times.
        #[arg(long, required = true, value_name = "ADDRESS[:PORT]", value_parser = parse_address)]
        from: Vec<SocketAddrV4>,
        /// The cluster's key.
        #[arg(long, value_name = "FILE", default_value = "cluster.key")]
        key: PathBuf,
        /// The configuration to write; the other files go beside it.
        #[arg(long, value_name = "FILE", default_value = "cluster.toml")]
        to: PathBuf,
        /// The lab that runs the boards; by default this machine's network is used.
        #[arg(long, value_name = "LAB", env = "HEARTH_LAB")]
        lab: Option<String>,
    },
}

/// Pulls a configuration.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let Command::Pull {
        name,
        from,
        key,
        to,
        lab,
    } = &arguments.command;
    let request = PullRequest {
        cluster: name.clone(),
        from: from.clone(),
        key: key.clone(),
        to: if to.is_dir() {
            to.join("cluster.toml")
        } else {
            to.clone()
        },
    };
    let environment = interactive_environment(lab.clone());
    cancel_on_interrupt()?;
    let pulled = pull(&request, environment)?;
    Ok(Output::of(&pulled).failed_if(!pulled.missing.is_empty()))
}
