//! `hearth status`.

use std::io::{IsTerminal as _, Write as _, stdout};
use std::time::Duration;

use hearth_client::{Client, Result, status};
use hearth_common::report::EXIT_CODES;

use super::output::refreshed;
use super::{Output, Target, cancel_on_interrupt};

/// The pause between two refreshes of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Moves the cursor home and clears the screen (ECMA-48: CUP, ED).
const FROM_THE_TOP: &str = "\x1b[H\x1b[J";

/// Show boards, guests, services, and anything that is wrong.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Refresh it every second, until Ctrl-C.
    #[arg(long)]
    watch: bool,
    /// Exit with code 1 if anything is wrong.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    target: Target,
}

/// Shows the cluster's status.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let mut client = arguments.target.connect()?;
    if arguments.watch {
        watch(&mut client, json)?;
    }
    let status = status::query_with_key_rotation(&mut client)?;
    Ok(Output::of(&status).failed_if(arguments.check && !status.well))
}

/// Refreshes the status until Ctrl-C: in place on a terminal, or as one JSON object per line.
fn watch(client: &mut Client, json: bool) -> Result<()> {
    cancel_on_interrupt()?;
    let clear = if stdout().is_terminal() && !json {
        FROM_THE_TOP
    } else {
        ""
    };
    loop {
        let text = refreshed(&status::query(client), json);
        if writeln!(stdout(), "{clear}{}", text.trim_end()).is_err() || client.pause(POLL_INTERVAL)
        {
            return Ok(());
        }
    }
}
