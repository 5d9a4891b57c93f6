//! `hearth report`.

use std::path::PathBuf;

use hearth_client::Result;
use hearth_client::bug_report::{self, BugReportRequest};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, cancel_on_interrupt};

const ABOUT: &str = "\
The archive has the versions, the status and the events, and each board's logs, device tree and results of
`hearth board test`. It lists what it lacks, such as a board that does not answer. Nothing is sent anywhere.
It holds no key, token, random seed, guest memory or guest console, nor cluster.toml. It does show the names and
addresses of boards and guests, and the boards' serial numbers. The exit code is 0 whenever it was written.";

/// Write one archive to attach to a bug report.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The archive; by default hearth-report-TIME.tar.gz.
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Leave out the boards' tests, which take about a minute each.
    #[arg(long)]
    no_test: bool,
    #[command(flatten)]
    target: Target,
}

/// Writes the archive.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let request = BugReportRequest {
        output: arguments.output.clone(),
        overwrite: arguments.force,
        skips_tests: arguments.no_test,
    };
    let mut client = arguments.target.connect_despite_mistakes()?;
    cancel_on_interrupt()?;
    Ok(Output::of(&bug_report::write(&mut client, &request)?))
}
