//! How a board gets its files, and starts from them on trial.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;
use hearth_lab as lab;

use super::super::session::Session;
use super::due::OutdatedBoard;

/// After the tool's own limit the board still waits so long for a word of it.
const MARGIN: Duration = Duration::from_secs(30);

/// What a board is to start from.
pub struct Files {
    /// The image; a witness has none.
    pub image: Option<PathBuf>,
    /// The boot package.
    pub package: PathBuf,
}

/// A way to have a board start from other files, and from its old ones again unless they are kept.
pub trait Loader {
    /// Starts the board from `files`, unless Ctrl-C calls that off; whether it does. If nothing more is said within
    /// that time, it goes back by itself.
    ///
    /// # Errors
    /// It runs on as it did.
    fn begin(
        &mut self,
        client: &mut Session,
        board: &OutdatedBoard,
        files: Files,
        until: (Duration, &Interrupt),
    ) -> Result<bool, Failure>;

    /// The files are the board's own from now on.
    ///
    /// # Errors
    /// It has gone back, or will.
    fn keep(&mut self, client: &mut Session, board: &OutdatedBoard) -> Result<(), Failure>;

    /// Has the board start from its old files at once.
    ///
    /// # Errors
    /// It does so later, when its time is over.
    fn go_back(&mut self, client: &mut Session, board: &OutdatedBoard) -> Result<(), Failure>;
}

/// Boards of a lab, which plays the part of a board's loader.
pub struct InLab(pub String);

impl Loader for InLab {
    fn begin(
        &mut self,
        _: &mut Session,
        board: &OutdatedBoard,
        files: Files,
        (limit, _): (Duration, &Interrupt),
    ) -> Result<bool, Failure> {
        let started = lab::try_out(
            &self.0,
            &board.name,
            files.image,
            files.package,
            limit + MARGIN,
        );
        started.map(|()| true).map_err(Failure::Trouble)
    }

    fn keep(&mut self, _: &mut Session, board: &OutdatedBoard) -> Result<(), Failure> {
        lab::keep(&self.0, &board.name).map_err(Failure::Trouble)
    }

    fn go_back(&mut self, _: &mut Session, board: &OutdatedBoard) -> Result<(), Failure> {
        // A restart ends a trial.
        lab::restart(&self.0, &board.name).map_err(Failure::Trouble)
    }
}

/// Says how far it is. Nobody may be reading.
pub fn say(what: &str) {
    let _ = writeln!(std::io::stderr(), "{what}");
}
