//! `hearth top`.

use std::io::{IsTerminal as _, Read as _, Write as _, stdin, stdout};
use std::os::fd::AsFd as _;
use std::time::Duration;

use hearth_client::status::{self, Top};
use hearth_client::{Client, Code, Result, WithCode as _};
use hearth_common::interrupt::{Interrupt, Woken};
use hearth_common::report::EXIT_CODES;
use hearth_common::terminal::Raw;
use rustix::termios::tcgetwinsize;

use super::output::refreshed;
use super::{Output, Target};

/// The pause between two refreshes. Boards sample their load less often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Move the cursor home, clear the rest of the line, and clear the rest of the screen (ECMA-48: CUP, EL, ED).
const HOME: &str = "\x1b[H";

const END_OF_LINE: &str = "\x1b[K\n";

const REST: &str = "\x1b[J";

/// Ctrl-C, which sends no signal while the terminal gives single keys.
const CTRL_C: u8 = 3;

/// Show the load of boards and guests, until q or Ctrl-C.
///
/// Without a terminal it is shown once.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Show it once.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    target: Target,
}

/// Shows the load of boards and guests.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    let mut client = arguments.target.connect()?;
    let top = match !arguments.once && (json || stdout().is_terminal()) {
        true => watch(&mut client, json)?,
        false => status::top(&mut client)?,
    };
    Ok(Output::of(&top))
}

/// Refreshes the load until q, Ctrl-C or another signal: in place on a terminal, or as one JSON object per line.
/// Returns the last result.
fn watch(client: &mut Client, json: bool) -> Result<Top> {
    let interrupt = Interrupt::catch_all().code(Code::Failed)?;
    let screen = (!json && stdin().is_terminal()).then(Raw::screen).flatten();
    loop {
        let top = status::top(client);
        let text = refreshed(&top, json);
        let written = match json {
            true => writeln!(stdout(), "{text}"),
            false => write!(stdout(), "{}", in_place(&text, rows())),
        };
        if written.and_then(|()| stdout().flush()).is_err()
            || has_quit(&interrupt, screen.is_some())
        {
            return top;
        }
    }
}

/// How many lines the terminal has.
fn rows() -> usize {
    tcgetwinsize(stdout()).map_or(usize::MAX, |size| usize::from(size.ws_row).max(1))
}

/// Adds the escape sequences that overwrite the screen, and drops the lines that do not fit.
fn in_place(text: &str, rows: usize) -> String {
    let lines: Vec<_> = text.lines().take(rows).collect();
    format!("{HOME}{}{REST}", lines.join(END_OF_LINE))
}

/// Waits for the next refresh, and returns whether the operator has quit meanwhile.
fn has_quit(interrupt: &Interrupt, has_keys: bool) -> bool {
    let input = stdin();
    match interrupt.wait_beside(POLL_INTERVAL, has_keys.then(|| input.as_fd())) {
        Woken::Signal => true,
        Woken::Time => false,
        Woken::Other => {
            let mut keys = [0; 64];
            // A closed terminal counts as the end of the input.
            let typed = stdin().lock().read(&mut keys).unwrap_or(0);
            typed == 0
                || keys[..typed]
                    .iter()
                    .any(|key| matches!(key, b'q' | b'Q' | &CTRL_C))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_in_place_fits_the_terminal() {
        assert_eq!(in_place("a\nb\nc\n", 2), "\x1b[Ha\x1b[K\nb\x1b[J");
    }
}
