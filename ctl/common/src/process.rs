//! A process of this program's own, which goes on when the command that began it has returned: the lab's, a drill's
//! watch.
//!
//! It is given its order as one line of JSON on its standard input, tells by one line on its standard output how the
//! beginning went, and complains in a file.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::deprecated::in_process::*;

/// Starts this program with the words `verb`, which are to [`read_request`]. What it tells of its beginning; nothing,
/// if it ended before.
///
/// # Errors
/// What the system says.
pub fn spawn(command: &[&str], request: &impl Serialize, log: &Path) -> io::Result<String> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(File::create(log)?)
        .spawn()?;
    let line = serde_json::to_string(request)?;
    if let Some(mut input) = child.stdin.take() {
        writeln!(input, "{line}")?;
    }
    let mut reply = String::new();
    if let Some(output) = child.stdout.take() {
        BufReader::new(output).read_line(&mut reply)?;
    }
    Ok(reply.trim_end().into())
}

/// Leaves the terminal, and takes the order.
///
/// # Errors
/// What comes is none.
pub fn read_request<T: DeserializeOwned>() -> Result<T, String> {
    // Whoever closes the terminal, or interrupts a script, does not mean this process. It fails only for a leader,
    // which this is not.
    let _ = nix::unistd::setsid();
    let mut line = String::new();
    io::stdin()
        .read_line(&mut line)
        .map_err(|error| format!("no order: {error}"))?;
    serde_json::from_str(&line).map_err(|error| format!("no order: {error}"))
}

/// Tells whoever began this process, if he is still there, how the beginning went; whether he was.
pub fn report_start(line: &str) -> bool {
    let mut out = io::stdout();
    writeln!(out, "{line}").and_then(|()| out.flush()).is_ok()
}
