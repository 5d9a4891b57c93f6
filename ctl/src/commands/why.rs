//! `hearth why`.

use hearth_client::{Result, why};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target};

/// Explain the state of a guest, service or group.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The guest, service or group.
    name: String,
    #[command(flatten)]
    target: Target,
}

/// Explains a guest, service or group.
pub fn run(Arguments { name, target }: &Arguments) -> Result<Output> {
    target.query(|client| why::query(client, name))
}
