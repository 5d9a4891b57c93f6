//! `hearth web` as a process, and the scripts that drive its page.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};

use crate::paths;

/// A running server; dropping it ends it.
#[derive(Debug)]
pub struct WebServer {
    process: Child,
    /// Its address, without a trailing slash.
    pub url: String,
    /// The link that signs in once.
    pub link: String,
}

impl WebServer {
    /// Starts `hearth web` on a free port. `command` has that much already, and whatever names the cluster.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(mut command: Command) -> Self {
        command.args(["--json", "--no-open", "--port=0"]);
        let mut process = command.stdout(Stdio::piped()).spawn().expect("the tool");
        let output = BufReader::new(process.stdout.as_mut().expect("a pipe"));
        let line = output.lines().next().expect("a line").expect("text");
        let answer: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        let text = |key: &str| {
            answer[key]
                .as_str()
                .unwrap_or_else(|| panic!("{line}"))
                .into()
        };
        Self {
            url: text("url"),
            link: text("link"),
            process,
        }
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs a script of `tests/page`. Each line that it prints is an order, which `obey` carries out and replies to.
///
/// # Panics
/// If the script fails. It has said why on standard error.
pub fn drive_page(script: &str, arguments: &[&str], mut obey: impl FnMut(&str) -> String) {
    let mut command = Command::new("node");
    command.arg(paths::project().join("tests/page").join(script));
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut node = command.spawn().expect("node, which scripts/setup installs");
    let mut replies = node.stdin.take().expect("a pipe");
    for order in BufReader::new(node.stdout.take().expect("a pipe")).lines() {
        writeln!(replies, "{}", obey(&order.expect("text"))).expect("a script that listens");
    }
    assert!(
        node.wait().expect("an exit").success(),
        "{script} has failed"
    );
}
