//! The console of a cluster's guest.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::cluster::{BOARDS, Cluster};
use crate::replicas::WHOLE;

/// The end of what a Debian guest prints before it starts its shell.
pub const GREETING: &str = "'reboot -f' starts it again";

/// Numbers the commands, since a new console also shows the output of earlier ones.
static COMMANDS: AtomicUsize = AtomicUsize::new(0);

/// `hearth guest console` in a terminal of its own; dropping ends it.
pub struct Console {
    tool: Child,
    shown: PathBuf,
    limit: Duration,
}

impl Console {
    /// Attaches to the guest, wherever it runs.
    pub fn of(cluster: &Cluster, guest: &str) -> Self {
        let shown = cluster.folder().join(format!("console-{guest}.txt"));
        let mut command = cluster.command(&["guest", "console", guest]);
        // An earlier console of this guest may still write to its file.
        let _ = fs::remove_file(&shown);
        let screen = File::create(&shown).expect("a file");
        let tool = command.stdin(Stdio::piped()).stdout(screen).spawn();
        let tool = tool.expect("hearth started");
        Self {
            tool,
            shown,
            limit: WHOLE,
        }
    }

    /// Allows each command this much of the lab's time.
    pub fn waiting_up_to(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Attaches to the shell of a Debian guest that is booting for the first time.
    #[track_caller]
    pub fn of_shell(cluster: &Cluster, guest: &str) -> Self {
        let console = Self::of(cluster, guest);
        console.shows(cluster, GREETING);
        console
    }

    /// Does something that boots a Debian guest, and attaches to its new shell.
    #[track_caller]
    pub fn after_boot(cluster: &Cluster, guest: &str, cause: impl FnOnce()) -> Self {
        let shells = || BOARDS.map(|board| cluster.log(board).matches(GREETING).count());
        let before = shells();
        cause();
        let has_booted = cluster.until(WHOLE, || shells() != before);
        assert!(has_booted, "{}", cluster.good(&["why", guest]));
        Self::of_shell(cluster, guest)
    }

    /// All output so far.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.shown).expect("what it has shown")).into_owned()
    }

    /// Waits for this text, and panics if it does not come.
    #[track_caller]
    pub fn shows(&self, cluster: &Cluster, text: &str) {
        let is_shown = cluster.until(self.limit, || self.text().contains(text));
        assert!(is_shown, "no {text:?} in:\n{}", self.text());
    }

    /// Runs a command in the guest's shell, and returns its output. Panics unless it succeeds.
    #[track_caller]
    pub fn run(&mut self, cluster: &Cluster, command: &str) -> String {
        // The quotes keep the echo of the line from matching.
        let mark = format!("{}.", COMMANDS.fetch_add(1, Ordering::Relaxed));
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
