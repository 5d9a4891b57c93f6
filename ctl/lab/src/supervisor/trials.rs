//! Boards on trial: started from other files, and from the former ones again unless they are kept in time, as a
//! Raspberry Pi with two boot partitions does it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hearth_common::private;
use nix::sys::signal::Signal;

use super::super::plan::BoardKind;
use super::super::switch::pipe::Time;
use super::Supervisor;
use super::clients::{Reply, Waiting, done};

/// What a board goes back to.
#[derive(Debug)]
pub struct Trial {
    former: BoardKind,
    /// When it does.
    until: Time,
}

/// Copies a file, if one is given, and returns the copy's path.
pub fn copy(from: Option<&Path>, to: PathBuf) -> Result<Option<PathBuf>, String> {
    let Some(from) = from else { return Ok(None) };
    // Copying a file onto itself would empty it.
    let is_same =
        fs::canonicalize(from).is_ok_and(|it| fs::canonicalize(&to).is_ok_and(|to| to == it));
    if !is_same {
        let copied = fs::File::open(from)
            .and_then(|mut it| std::io::copy(&mut it, &mut private::create(&to)?));
        copied.map_err(|error| format!("cannot copy {}: {error}", from.display()))?;
    }
    Ok(Some(to))
}

impl Supervisor<'_> {
    /// Starts a board from another image and package, for as long as it may take until it is kept.
    pub fn try_out(
        &mut self,
        name: &str,
        image: Option<&Path>,
        package: Option<&Path>,
        limit: Duration,
    ) -> Result<Reply, String> {
        let board = self.board(name)?;
        if self.trials[board].is_some() {
            return Err(format!("board {name} is on trial already"));
        }
        let image = copy(image, self.trial_file(name, "img"))?;
        let package = copy(package, self.trial_file(name, "cpio"))?;
        let what = &mut self.boards[board].plan.what;
        let former = what.clone();
        what.take(image, package)
            .map_err(|why| format!("{name} {why}"))?;
        self.trials[board] = Some(Trial {
            former,
            until: self.after(limit),
        });
        self.note(&format!("board {name} is on trial with other files"));
        self.start_again(board)
    }

    /// What a board is on trial with is its own from now on.
    pub fn keep(&mut self, name: &str) -> Result<Reply, String> {
        let board = self.board(name)?;
        if self.trials[board].is_none() {
            return Err(format!("board {name} is not on trial, or not any more"));
        }
        // QEMU has read them, and does not again.
        let mut own = [None, None];
        for (own, kind) in own.iter_mut().zip(["img", "cpio"]) {
            let (tried, kept) = (self.trial_file(name, kind), self.file(name, kind));
            if self.boards[board].plan.what.has(&tried) {
                fs::rename(&tried, &kept)
                    .map_err(|error| format!("cannot rename {}: {error}", tried.display()))?;
                *own = Some(kept);
            }
        }
        let [image, package] = own;
        self.boards[board].plan.what.take(image, package)?;
        self.trials[board] = None;
        self.note(&format!("board {name} keeps the files of its trial"));
        Ok(Reply::Now(done(format!("board {name} keeps its files"))))
    }

    /// Ends a trial: what the board starts from next is what it had.
    pub fn end_trial(&mut self, board: usize) -> bool {
        let Some(trial) = self.trials[board].take() else {
            return false;
        };
        let entry = &mut self.boards[board];
        entry.plan.what = trial.former;
        let name = entry.plan.name.clone();
        self.note(&format!("board {name} goes back to its former files"));
        true
    }

    /// Boards that were not kept in time go back.
    pub fn end_trials(&mut self, now: Time) {
        for board in 0..self.boards.len() {
            let over = self.trials[board]
                .as_ref()
                .is_some_and(|it| now >= it.until);
            if over && self.ending.is_none() && self.end_trial(board) {
                // Why it does not start is in its condition.
                let _ = self.start_again(board);
            }
        }
    }

    /// When the next trial is over.
    pub fn next_trial(&self) -> Option<Time> {
        self.trials.iter().flatten().map(|trial| trial.until).min()
    }

    /// Starts a board from what it has, whether it runs or not.
    pub fn start_again(&mut self, board: usize) -> Result<Reply, String> {
        if self.boards[board].process.is_none() {
            self.start(board)?;
        } else {
            self.boards[board].signal(Signal::SIGKILL)?;
            self.revive[board] = true;
        }
        Ok(Reply::Later(Waiting::Running(board)))
    }

    /// A board's own file of that kind.
    pub fn file(&self, name: &str, kind: &str) -> PathBuf {
        self.plan.folder.join(format!("{name}.{kind}"))
    }

    fn trial_file(&self, name: &str, kind: &str) -> PathBuf {
        self.plan.folder.join(format!("{name}.trial.{kind}"))
    }
}
