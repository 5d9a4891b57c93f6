//! The console of a cluster's guest.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use crate::Cluster;
use crate::replicas::WHOLE;

/// `hearth guest console` in a terminal of its own; dropping ends it.
pub struct Console {
    tool: Child,
    shown: PathBuf,
}

impl Console {
    /// Attaches to the guest, wherever it runs.
    pub fn of(cluster: &Cluster, guest: &str) -> Self {
        let shown = cluster.folder().join(format!("console-{guest}.txt"));
        let mut command = cluster.command(&["guest", "console", guest]);
        let screen = File::create(&shown).expect("a file");
        let tool = command.stdin(Stdio::piped()).stdout(screen).spawn();
        let tool = tool.expect("hearth started");
        Self { tool, shown }
    }

    /// All output so far.
    pub fn text(&self) -> String {
        fs::read_to_string(&self.shown).expect("what it has shown")
    }

    /// Waits for this text, and panics if it does not come.
    #[track_caller]
    pub fn shows(&self, cluster: &Cluster, text: &str) {
        let is_shown = cluster.until(WHOLE, || self.text().contains(text));
        assert!(is_shown, "no {text:?} in:\n{}", self.text());
    }

    /// Runs a command in the guest's shell, and returns its output. Panics unless it succeeds.
    #[track_caller]
    pub fn run(&mut self, cluster: &Cluster, command: &str) -> String {
        // The quotes keep the echo of the line from matching.
        let mark = self.text().len();
        self.types(&format!(
            "echo begin''{mark}; {command}; echo :$?:end''{mark}"
        ));
        self.shows(cluster, &format!(":end{mark}"));
        let text = self.text();
        let (_, rest) = text
            .split_once(&format!("begin{mark}"))
            .expect("the first mark");
        let Some((output, _)) = rest.split_once(&format!(":0:end{mark}")) else {
            panic!("`{command}` failed: {rest}")
        };
        output.trim().to_string()
    }

    /// Types a line.
    pub fn types(&mut self, line: &str) {
        let keys = self.tool.stdin.as_mut().expect("its keyboard");
        writeln!(keys, "{line}").expect("keys taken");
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.tool.kill().and_then(|()| self.tool.wait());
    }
}
