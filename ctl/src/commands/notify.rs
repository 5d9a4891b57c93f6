//! `hearth notify`.

use std::fmt;
use std::path::PathBuf;

use hearth_client::{ConfigSource, Result};
use hearth_common::report::EXIT_CODES;
use hearth_server::{TestedTarget, test_notifications};
use serde::Serialize;

use super::Output;
use crate::render::Render;

const TEST: &str = "\
It sends from this machine and as this user, and needs neither the server nor the boards. A heartbeat's URL is fetched \
once. The exit code is 1 if any target fails.";

/// Check the notifications that `hearth serve` sends.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Send a test message to each `[[notify]]` of the configuration.
    #[command(after_long_help = format!("{TEST}\n\n{EXIT_CODES}"))]
    Test {
        /// Only to the one of this name.
        name: Option<String>,
        /// The cluster's configuration.
        #[arg(
            long,
            value_name = "FILE",
            env = "HEARTH_CLUSTER",
            default_value = "cluster.toml"
        )]
        cluster: PathBuf,
    },
}

#[derive(Serialize)]
struct Tested {
    targets: Vec<TestedTarget>,
}

impl Render for Tested {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for TestedTarget { name, trouble, .. } in &self.targets {
            match trouble {
                None => writeln!(f, "{name}: sent")?,
                Some(trouble) => writeln!(f, "{name}: FAILED: {trouble}")?,
            }
        }
        Ok(())
    }
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let Command::Test { name, cluster } = &arguments.command;
    let targets = test_notifications(&ConfigSource::new(cluster).outline()?, name.as_deref())?;
    let has_failed = targets.iter().any(|it| it.trouble.is_some());
    Ok(Output::of(&Tested { targets }).failed_if(has_failed))
}
