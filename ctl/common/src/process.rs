//! Background processes of this program that outlive the command that starts them, such as a lab.
//!
//! The child reads its request as one line of JSON, reports its start in one line, and logs its errors to a file.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Runs a subcommand that calls [`read_request`]. Returns its start report, which is empty if it has ended early.
///
/// # Errors
/// The log file cannot be created, or the child cannot be started.
pub fn spawn(command: &[&str], request: &impl Serialize, log: &Path) -> io::Result<String> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(crate::private::create(log)?)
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

/// Detaches from the terminal, and reads the request.
///
/// # Errors
/// Standard input does not hold a valid request.
pub fn read_request<T: DeserializeOwned>() -> Result<T, String> {
    // A new session survives a closed terminal or an interrupted script. The call fails only for a process group
    // leader, which this process is not.
    let _ = nix::unistd::setsid();
    let mut line = String::new();
    io::stdin()
        .read_line(&mut line)
        .map_err(|error| format!("no order: {error}"))?;
    serde_json::from_str(&line).map_err(|error| format!("no order: {error}"))
}

/// Reports the start to the parent, and returns whether that is still listening.
pub fn report_start(line: &str) -> bool {
    let mut out = io::stdout();
    writeln!(out, "{line}").and_then(|()| out.flush()).is_ok()
}
