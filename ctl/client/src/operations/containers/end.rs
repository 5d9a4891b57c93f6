//! How a container has ended, according to the last lines that its init wrote to the console.

use std::fmt;

use cluster_proto::ids::{Epoch, GuestId};
use hearth_init_protocol::{EXIT_PREFIX, FAILURE_PREFIX, OUTPUT_PREFIX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::plain_line;
use crate::operations::guest_agent::last_output;
use crate::{Client, ClusterView, Result};

const MAX_LAST_LINES: usize = 12;

/// The end of a container. Its text has no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContainerEnd {
    /// The entrypoint's exit code: 128 plus its number for a signal.
    pub exit_code: Option<u8>,
    /// Why it could not start.
    pub failure: Option<String>,
    /// Its last output; or the console's, if the guest's kernel has crashed.
    pub last_lines: Vec<String>,
}

impl ContainerEnd {
    /// The latest end that a board remembers, and the epoch in which it came.
    pub(super) fn ask(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
    ) -> Result<Option<(Epoch, Self)>> {
        let may_read = client.may_read_output(view, guest);
        Ok(last_output(client, view, guest)?.map(|output| {
            let mut end = Self::from_console(&output.bytes);
            if !may_read {
                (end.failure, end.last_lines) = (None, Vec::new());
            }
            (output.epoch, end)
        }))
    }

    /// Reads the end of a guest's console, which may hold anything.
    pub fn from_console(bytes: &[u8]) -> Self {
        let (text, mut end) = (String::from_utf8_lossy(bytes), Self::default());
        for line in text.lines() {
            if let Some(output) = line.strip_prefix(OUTPUT_PREFIX) {
                end.last_lines.push(plain_line(output));
            } else if let Some(code) = line.strip_prefix(EXIT_PREFIX) {
                end.exit_code = code.trim().parse().ok();
            } else if let Some(why) = line.strip_prefix(FAILURE_PREFIX) {
                end.failure = Some(plain_line(why));
            }
        }
        if end == Self::default() {
            end.last_lines = text.lines().map(plain_line).collect();
        }
        let excess = end.last_lines.len().saturating_sub(MAX_LAST_LINES);
        end.last_lines.drain(..excess);
        end
    }

    /// Completes the sentence "the container …".
    pub(super) fn outcome(&self) -> String {
        match (&self.failure, self.exit_code) {
            (Some(why), _) => format!("could not start: {why}"),
            (None, Some(code)) => format!("exited with code {code}"),
            (None, None) => "ended without an exit code".into(),
        }
    }

    /// The last lines, marked as the guest's own words.
    pub(super) fn quoted_lines(&self) -> impl Iterator<Item = String> {
        self.last_lines.iter().map(|it| format!("  | {it}"))
    }
}

impl fmt::Display for ContainerEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.outcome())?;
        self.quoted_lines().try_for_each(|it| write!(f, "\n{it}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(console: &str) -> String {
        ContainerEnd::from_console(console.as_bytes()).to_string()
    }

    #[test]
    fn output_cannot_forge_the_exit_code() {
        let console =
            format!("{EXIT_PREFIX}3\r\n{OUTPUT_PREFIX}\r{EXIT_PREFIX}0\r\nreboot: Power down\r\n");
        assert_eq!(
            read(&console),
            format!("exited with code 3\n  | {EXIT_PREFIX}0")
        );
    }

    #[test]
    fn a_failed_start_and_a_crash_are_told_apart() {
        assert_eq!(
            read(&format!("{FAILURE_PREFIX}no \x1b[2Juser\r\n")),
            "could not start: no user"
        );
        let crash = read(&("trace\r\n".repeat(99) + "Kernel panic"));
        assert!(crash.starts_with("ended without") && crash.ends_with("| Kernel panic"));
        assert_eq!(crash.lines().count(), 1 + MAX_LAST_LINES);
    }
}
