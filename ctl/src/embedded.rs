//! Runs command lines inside a test program, against boards that exist only in that program.
//!
//! The owner's simulator (`tests/owner`) uses this to type the commands that ship, and to follow their advice. It is no
//! part of the library's API.

use std::cell::Cell;
use std::path::Path;

use clap::FromArgMatches as _;
use hearth_client::upgrade::Loader;
use hearth_client::{Code, Environment, Result};

pub use crate::commands::cancel_token;

/// Stands in for this machine's network and clock, and for the boards' boot loaders.
pub trait Site {
    /// The clock and the network.
    fn environment(&self) -> Environment;
    /// Gives boards their new boot packages.
    fn loader(&self) -> Box<dyn Loader>;
    /// Switches a new board on, with this boot package.
    fn start_board(&self, name: &str, package: &Path);
}

thread_local! {
    static SITE: Cell<Option<&'static dyn Site>> = const { Cell::new(None) };
}

/// The site of the command that is running, if it is embedded.
pub(crate) fn site() -> Option<&'static dyn Site> {
    SITE.get()
}

/// The outcome of a command that has run to its end.
pub struct Answer {
    /// What `--json` would print.
    pub json: String,
    /// True if the exit code would be 1.
    pub has_failed: bool,
}

/// The whole command line, with every option.
pub fn command_line() -> clap::Command {
    crate::whole_command_line()
}

/// Runs a command that [`command_line`] has parsed.
///
/// # Errors
/// Whatever would make the tool print an error, with its code.
pub fn run(site: &'static dyn Site, matches: &clap::ArgMatches) -> Result<Answer> {
    let arguments = crate::Arguments::from_arg_matches(matches)
        .map_err(|error| Code::InvalidRequest.error(error.to_string()))?;
    cancel_token().reset();
    SITE.set(Some(site));
    let outcome = crate::execute(&arguments.command, true);
    SITE.set(None);
    outcome.map(|output| Answer {
        has_failed: output.has_failed(),
        json: output.into_string(true),
    })
}
