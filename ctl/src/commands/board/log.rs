//! `hearth board log`.

use std::time::Duration;

use hearth_client::Result;
use hearth_client::boards::log::{self, LogReader};
use hearth_common::report::EXIT_CODES;

use crate::commands::{Output, Target, cancel_on_interrupt};

/// The pause between two requests of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const ABOUT: &str = "\
A board keeps the last 32 KiB of its own messages in memory, until it restarts. Each line begins with the seconds since
it was switched on. `hearth guest console` shows its guests' output.
--previous shows why it restarted, and the last 8 KiB from before if they have survived, with the report of a fault.
With --json, --follow prints an object a line.";

/// Show what a board has written to its console since it booted.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The board.
    name: String,
    /// Keep printing its output, also across restarts, until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Show why the board restarted, and the end of its log from before.
    #[arg(long, conflicts_with = "follow")]
    previous: bool,
    #[command(flatten)]
    target: Target,
}

/// Prints or follows a board's log.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let mut client = arguments.target.connect()?;
    if arguments.previous {
        let previous = log::read_previous(&mut client, &arguments.name)?;
        return Ok(Output::of(&previous));
    }
    if !arguments.follow {
        return Ok(Output::of(&log::read(&mut client, &arguments.name)?));
    }
    let mut reader = LogReader::new(&client, &arguments.name)?;
    cancel_on_interrupt()?;
    let mut answered = true;
    loop {
        let excerpt = reader.read(&mut client)?;
        let has_news =
            answered != excerpt.answers || excerpt.restarted || !excerpt.lines.is_empty();
        answered = excerpt.answers;
        if (has_news && !Output::of(&excerpt).emit(json)) || client.pause(POLL_INTERVAL) {
            return Ok(Output::message("no longer following"));
        }
    }
}
