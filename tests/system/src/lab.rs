//! A lab of boards on one Ethernet, driven by the operator's own tool as a user would.

use std::process::{Command, Output};
use std::time::Duration;

use crate::client::{Client, LabTime};
use crate::slots::{self, Slots};
use crate::{Package, paths};

/// A board and its Debian come up within this, on a machine that has much else to do.
pub const UP: &str = "240s";
/// The process with which a lab ends: a test that is killed leaves no boards behind.
pub const OWNER: &str = "HEARTH_LAB_OWNER";

/// A lab that is up; dropping it ends it.
#[derive(Debug)]
pub struct Lab {
    name: String,
    _slots: Slots,
}

impl Lab {
    /// Starts so many boards, called `board-1` and so on, of so many cores each, which all run these guests.
    ///
    /// # Panics
    /// If it does not come up.
    #[track_caller]
    pub fn up(test: &str, package: &Package, boards: usize, cores: usize) -> Self {
        let slots = slots::take(boards * cores);
        let configuration = paths::results().join(test).with_extension("toml");
        std::fs::write(&configuration, package.configuration()).expect("the description written");
        let lab = Self {
            name: format!("{}-{}", test.replace('_', "-"), std::process::id()),
            _slots: slots,
        };
        lab.good(&[
            "up",
            &format!("--boards={boards}"),
            &format!("--smp={cores}"),
            &format!("--image={}", paths::image().display()),
            &format!("--folder={}", paths::results().join(test).display()),
            &configuration.display().to_string(),
        ]);
        lab
    }

    /// Runs a command of `hearth lab`.
    ///
    /// # Panics
    /// If the tool does not start.
    pub fn run(&self, words: &[&str]) -> Output {
        Command::new(paths::tool())
            .args(["lab", "--name", &self.name])
            .env(OWNER, std::process::id().to_string())
            .args(words)
            .output()
            .expect("hearth started")
    }

    /// Runs a command that is to succeed; gives what it says.
    ///
    /// # Panics
    /// If it does not.
    #[track_caller]
    pub fn good(&self, words: &[&str]) -> String {
        let output = self.run(words);
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {complaint}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until a board has said this; gives the line, of which the end may not have come yet.
    ///
    /// # Panics
    /// If it does not come in time.
    #[track_caller]
    pub fn wait_for_line(&self, board: &str, text: &str) -> String {
        self.good(&["wait", board, "--for", text, "--timeout", UP])
    }

    /// Looks until something is so; whether it is, within so much of the lab's time.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn until(&self, within: Duration, is_so: impl FnMut() -> bool) -> bool {
        self.time().until(within, is_so)
    }

    /// Its time.
    ///
    /// # Panics
    /// If the lab is down.
    #[track_caller]
    pub fn time(&self) -> LabTime {
        LabTime::of(&self.name).expect("a lab that is up")
    }

    /// A client of this machine for a guest's port, as `ADDRESS:PORT`.
    ///
    /// # Panics
    /// If the forward does not take it.
    #[track_caller]
    pub fn client(&self, guest: &str) -> Client {
        Client::new(
            self.time()
                .through(&self.good(&["forward", "127.0.0.1:0", guest])),
        )
    }
}

/// How long a guest was still for a move at the longest, as boards tell, microseconds.
pub fn longest_downtime(said: &str) -> u64 {
    let still = said.lines().filter_map(|line| {
        let (before, _) = line.split_once(" us still")?;
        before.rsplit(' ').next()?.parse::<u64>().ok()
    });
    still.max().unwrap_or_default()
}

impl Drop for Lab {
    fn drop(&mut self) {
        // It may be down already, or never have come up.
        let _ = self.run(&["down"]);
    }
}
