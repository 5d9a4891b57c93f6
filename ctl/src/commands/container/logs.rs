//! `hearth guest logs`.

use std::io::{IsTerminal as _, Write as _, stderr, stdout};

use hearth_client::Result;
use hearth_client::containers::{ContainerLog, LogReader, LogRequest, plain_text, read_log};
use hearth_client::wait::POLL_INTERVAL;
use hearth_common::report::EXIT_CODES;

use crate::commands::{Output, Target};

/// Print a container's output.
///
/// The log keeps the last 1 MiB of standard output and standard error, across restarts. Secrets are masked. The log
/// of a container that does not run is read from its volume, which needs e2fsprogs and FUSE. A terminal gets no escape
/// sequences.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Keep printing new output until Ctrl-C, also across restarts and migrations.
    #[arg(long, short)]
    follow: bool,
    /// Begin so many lines before the end.
    #[arg(long, short = 'n', value_name = "LINES")]
    tail: Option<u32>,
    /// Print the log that this snapshot has, such as failed-update.
    #[arg(long, value_name = "NAME", conflicts_with = "follow")]
    snapshot: Option<String>,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let client = &mut arguments.target.connect()?;
    let mut request = LogRequest::new(&arguments.guest);
    (request.tail, request.snapshot) = (arguments.tail, arguments.snapshot.clone());
    if arguments.follow {
        let mut reader = LogReader::open(client, &request)?;
        loop {
            let log = reader.read(client)?;
            let is_empty = log.text.is_empty() && log.notices.is_empty();
            if !is_empty && !print(&log, json)? {
                break;
            }
            client.sleep(POLL_INTERVAL);
        }
    } else {
        print(&read_log(client, &request)?, json)?;
    }
    // An answer would add a line to the container's output.
    std::process::exit(0)
}

/// Returns whether anybody still reads the output.
fn print(log: &ContainerLog, json: bool) -> Result<bool> {
    if json {
        return Ok(Output::document(log)?.emit(true));
    }
    let mut out = stdout();
    let written = match out.is_terminal() {
        true => out.write_all(plain_text(&log.text).as_bytes()),
        false => out.write_all(log.text.as_bytes()),
    };
    let is_read = super::is_still_read(written.and_then(|()| out.flush()))?;
    for notice in &log.notices {
        let _ = writeln!(stderr(), "note: {notice}");
    }
    Ok(is_read)
}
