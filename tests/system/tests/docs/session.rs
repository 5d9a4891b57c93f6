//! An interactive command, such as `scripts/run`, whose output a test awaits and answers.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use system::client::LabTime;
use system::slots;

/// A board comes up within this, which is ten times what a quiet machine needs.
pub const LIMIT: Duration = Duration::from_secs(240);
/// For set-up and build, which print nothing here, and may wait for another test's Cargo.
const BUILD_LIMIT: Duration = Duration::from_secs(3_600);
/// After so long without a word it is looked whether a lab is up.
const LOOK: Duration = Duration::from_secs(2);
/// Turns the board off, at its console.
const QUIT: &[u8] = b"\x1dq";

/// The name of the test's lab: other tests have labs, too.
pub fn lab() -> String {
    format!("readme-{}", std::process::id())
}

/// `scripts/run` with a pipe for a keyboard.
pub struct Session {
    child: Child,
    said: Receiver<Vec<u8>>,
    text: String,
    has_output: bool,
    _slots: Option<slots::Slots>,
}

impl Session {
    /// On a board that keeps so many cores of this machine busy, or none that is not counted already.
    pub fn start(mut command: Command, cores: usize) -> Self {
        let slots = (cores > 0).then(|| slots::take(cores));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the command started");
        let (sender, said) = mpsc::channel();
        let mut stdout = child.stdout.take().expect("its output");
        thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(length @ 1..) = stdout.read(&mut chunk) {
                if sender.send(chunk[..length].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self {
            child,
            said,
            text: String::new(),
            has_output: false,
            _slots: slots,
        }
    }

    pub fn type_in(&mut self, keys: &[u8]) {
        let input = self.child.stdin.as_mut().expect("its input");
        input
            .write_all(keys)
            .and_then(|()| input.flush())
            .expect("keys taken");
    }

    /// Waits until it has said `what`, behind what was waited for before.
    pub fn expect(&mut self, what: &str) {
        self.expect_any(&[what]);
    }

    /// Waits until it has said one of these, behind what was waited for before.
    pub fn expect_any(&mut self, what: &[&str]) {
        // A board without a lab has this machine's time, less what it waits for a core.
        let (mut begun, waited) = (Instant::now(), self.waited());
        let mut lab_limit = None;
        loop {
            let found = what
                .iter()
                .filter_map(|what| Some((self.text.find(what)?, what.len())));
            if let Some((place, length)) = found.min() {
                self.text.drain(..place + length);
                return;
            }
            match self.said.recv_timeout(LOOK) {
                Ok(chunk) => {
                    if !self.has_output {
                        (self.has_output, begun) = (true, Instant::now());
                    }
                    self.text.push_str(&String::from_utf8_lossy(&chunk));
                }
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("it ended before {what:?}:\n{}", self.text)
                }
                Err(RecvTimeoutError::Timeout) => {
                    lab_limit = lab_limit.or_else(|| Some(LabTime::of(&lab())?.limit(LIMIT)));
                }
            }
            let is_over = match &lab_limit {
                Some(is_over) => is_over(),
                None if !self.has_output => begun.elapsed() > BUILD_LIMIT,
                None => begun.elapsed() > LIMIT + self.waited().saturating_sub(waited),
            };
            assert!(!is_over, "no {what:?} came:\n{}", self.text);
        }
    }

    /// The longest that a thread of the command's children has waited for a core (Linux,
    /// Documentation/scheduler/sched-stats.rst).
    fn waited(&self) -> Duration {
        let id = self.child.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
        let children = children.unwrap_or_default();
        let threads = children
            .split_whitespace()
            .flat_map(|child| fs::read_dir(format!("/proc/{child}/task")));
        let waits = threads.flatten().flatten().filter_map(|thread| {
            let account = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            account.split(' ').nth(1)?.parse().ok()
        });
        Duration::from_nanos(waits.max().unwrap_or(0))
    }

    /// Turns the board off; the command ends well.
    pub fn leave(mut self) {
        self.type_in(QUIT);
        let status = self.child.wait().expect("its end");
        assert!(status.success(), "it ended with {status}:\n{}", self.text);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // A failed test's; the script ends its board on a signal that it can catch.
        let id = self.child.id().to_string();
        if let Ok(None) = self.child.try_wait() {
            let _ = Command::new("kill").arg(id).status();
            let _ = self.child.wait();
        }
    }
}
