//! `hearth events`.

use std::time::Duration;

use hearth_client::Result;
use hearth_client::events::{self, EventStream, Period};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, cancel_on_interrupt};
use crate::render::time::{FORMATS, LocalTime, TimeSpec};

/// The pause between two polls of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const ABOUT: &str = "\
Each line has the local time, with the date unless it is today's, and the event's index in the cluster's log. Events \
from before the boards learned the time of day have no time.
In JSON, `time` is in UTC (RFC 3339), and --follow prints an object a line.";

/// Show recent events: failures, migrations, operators' commands.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{FORMATS}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Keep printing new events, until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Only events since this time.
    #[arg(long, value_name = "TIME")]
    since: Option<TimeSpec>,
    /// Only events up to this time.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<TimeSpec>,
    #[command(flatten)]
    target: Target,
}

/// Lists or follows the cluster's events.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    // Connecting comes first, since a lab has its own time of day.
    let mut client = arguments.target.connect()?;
    let local = LocalTime::now();
    let since = arguments.since.as_ref().map(|it| it.resolve(&local));
    if !arguments.follow {
        let until = arguments.until.as_ref();
        let until = until.map(|it| it.resolve_end(&local, since));
        let events = events::list(&mut client, Period { since, until })?;
        return Ok(Output::of(&events));
    }
    cancel_on_interrupt()?;
    let mut stream = EventStream::since(since);
    let mut events = stream.poll(&mut client)?;
    while events.iter().all(|it| Output::of(it).emit(json)) && !client.pause(POLL_INTERVAL) {
        // An election or an outage does not end the stream.
        events = stream.poll(&mut client).unwrap_or_default();
    }
    Ok(Output::message("no longer following"))
}
