//! `hearth notify`.

use hearth_client::{Code, Result};

use super::Output;

/// Not built yet.
#[derive(clap::Args)]
pub struct Arguments {}

pub fn run(_: &Arguments) -> Result<Output> {
    Err(Code::Failed.error("`hearth notify` is not built yet"))
}
