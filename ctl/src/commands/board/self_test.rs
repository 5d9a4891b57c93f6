//! `hearth board test`.

use hearth_client::Result;
use hearth_client::boards::self_test;
use hearth_common::report::EXIT_CODES;

use crate::commands::{Output, Target, cancel_on_interrupt};

const ABOUT: &str = "\
It checks the free memory, each core's interrupts and timers, a small guest, the cipher, DMA, the SD card's speed and
stalls, the link to each peer, temperature and voltage. That takes about a minute, and needs no quorum.
Guests keep running, a little more slowly, and their data is not touched. The exit code is 1 if a check fails.";

/// Check a running board's hardware, and measure its speed.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The board.
    name: String,
    #[command(flatten)]
    target: Target,
}

/// Tests a board. As text, each result is printed as soon as it is known.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let mut client = arguments.target.connect_despite_mistakes()?;
    cancel_on_interrupt()?;
    let report = self_test::run(&mut client, &arguments.name, &mut |result| {
        if !json {
            Output::message(result.to_string()).emit(false);
        }
    })?;
    Ok(Output::of(&report).failed_if(!report.passed))
}
