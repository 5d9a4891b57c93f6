//! Boards that come to a running lab and leave it, and packages that are replaced while their board runs.

use std::path::Path;

use hearth_common::report::Failure;
use hearth_pack::disk::Disk;
use nix::sys::signal::Signal;

use super::super::board::Board;
use super::super::disks::default_disk;
use super::super::plan::{BoardKind, BoardPlan, Emulated, LAB_LINK, MAX_BOARDS, mac};
use super::super::protocol::check_name;
use super::super::switch::Segment;
use super::super::switch::random::Seed;
use super::super::usb::make_ssd;
use super::Supervisor;
use super::clients::{Reply, Waiting, done};
use super::trials::copy;

impl Supervisor<'_> {
    /// Starts a board from `package`. A new one is built like the first, and gets a disk if that has one.
    pub fn add_board(&mut self, name: &str, package: &Path) -> Result<Reply, String> {
        let board = match self.boards.iter().position(|it| it.plan.name == name) {
            Some(board) => board,
            None => self.plug_in(name)?,
        };
        self.boards[board].is_removed = false;
        self.replace_package(board, package)?;
        self.start_again(board)
    }

    fn plug_in(&mut self, name: &str) -> Result<usize, String> {
        check_name(name)?;
        if name == LAB_LINK || self.boards.len() == MAX_BOARDS {
            return Err(format!(
                "lab {} has no place for a board {name}",
                self.plan.name
            ));
        }
        let first = self.boards.iter().find_map(|it| match &it.plan.what {
            BoardKind::Emulated(emulated) if !it.is_removed => Some(emulated),
            _ => None,
        });
        let first = first.ok_or("the lab has no board that a new one could be like")?;
        let board = board_like(first, name).map_err(|failure| match failure {
            Failure::Trouble(why) => why,
            _ => format!("cannot make the disks of {name}"),
        })?;
        let plan = BoardPlan {
            name: name.into(),
            mac: mac(self.boards.len()),
            link: None,
            what: BoardKind::Emulated(board),
        };
        let port = self.switch.add(name, Segment::Network);
        self.ports.add();
        self.boards.push(Board::new(
            plan,
            (port, None),
            &self.plan.folder,
            Seed(self.plan.seed),
        )?);
        self.revive.push(false);
        self.trials.push(None);
        Ok(self.boards.len() - 1)
    }

    /// Switches a board off, and no longer lists it. Its disk stays.
    pub fn remove_board(&mut self, name: &str) -> Result<Reply, String> {
        let Ok(board) = self.board(name) else {
            return Ok(Reply::Now(done(format!("there is no board {name}"))));
        };
        self.boards[board].is_removed = true;
        self.end_trial(board);
        self.note(&format!("board {name} is removed"));
        if self.boards[board].process.is_some() {
            self.boards[board].signal(Signal::SIGKILL)?;
        }
        Ok(Reply::Later(Waiting::Ended(board)))
    }

    /// Gives a board another package for its next start.
    pub fn install(&mut self, name: &str, package: &Path) -> Result<Reply, String> {
        let board = self.board(name)?;
        if self.trials[board].is_some() {
            return Err(format!("board {name} is on trial"));
        }
        self.replace_package(board, package)?;
        Ok(Reply::Now(done(format!(
            "board {name} has another package"
        ))))
    }

    fn replace_package(&mut self, board: usize, package: &Path) -> Result<(), String> {
        let file = self.file(&self.boards[board].plan.name, "cpio");
        // QEMU keeps its initrd mapped, so the old file must not be written to.
        let new = copy(Some(package), file.with_extension("new"))?.unwrap_or_default();
        std::fs::rename(new, &file)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        self.boards[board].plan.what.take(None, Some(file))
    }
}

/// A board whose disks lie beside those of `model`. Missing ones are created empty, with the same size.
fn board_like(model: &Emulated, name: &str) -> Result<Emulated, Failure> {
    let measure = |file: &Path| match file.metadata() {
        Ok(metadata) => Ok((file.with_file_name(""), metadata.len())),
        Err(error) => Err(Failure::file("read", file, error)),
    };
    let mut board = model.clone();
    if let Some(model) = &model.disk {
        let (folder, bytes) = measure(model)?;
        let disk = board.disk.insert(default_disk(&folder, name)?);
        if !disk.exists() {
            Disk::make_ready(disk, bytes)?;
        }
    }
    if let Some(model) = &model.ssd {
        let (folder, bytes) = measure(model)?;
        board.ssd = Some(make_ssd(&folder, name, bytes)?);
    }
    Ok(board)
}
