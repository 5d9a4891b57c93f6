//! `hearth board`: a board's [`log`], and new hardware under the name of a board that is gone.

mod log;

use hearth_common::report::{Answer, Failure};
use hearth_pack::Lock;

use super::apply;
use super::reach::Reach;

/// Look after the boards themselves.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(clap::Subcommand)]
enum Verb {
    Log(log::Arguments),
    /// Give a board's name to new hardware
    ///
    /// The old board has to be off, and stays outside if it comes back. The new one gets a number of its own, its
    /// package, and then guests, without anything else being stopped. Other differences between the configuration and
    /// the cluster are left to `hearth apply`.
    Replace {
        /// The board.
        name: String,
        #[command(flatten)]
        reach: Reach,
    },
}

/// Shows a board's log, or replaces a board.
///
/// # Errors
/// The board whose log is wanted does not answer, the one to be replaced does, or the cluster refuses.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    match &arguments.verb {
        Verb::Log(arguments) => log::run(arguments, json),
        Verb::Replace { name, reach } => replace(name, reach),
    }
}

fn replace(name: &str, reach: &Reach) -> Result<Answer, Failure> {
    let mut session = reach.open()?;
    let board = session.board(name)?;
    if session.peers(board)?.is_some() {
        return Err(Failure::Trouble(format!(
            "{name} answers: switch it off first; its guests go elsewhere by themselves, and by `hearth drain {name} --wait` without a pause"
        )));
    }
    let before = apply::lock::kept_or_rebuilt(&reach.cluster, &session.look()?)?;
    drop(session);
    let mut lock = before.clone();
    lock.renumber(name).map_err(Failure::Trouble)?;
    lock.write(&reach.cluster)?;
    let answer = apply::run(&apply::Arguments::replacing(reach, board));
    // `apply` writes the lock before its first change, so an untouched lock means that it has refused.
    if answer.is_err() && Lock::read(&reach.cluster)? == Some(lock) {
        before.write(&reach.cluster)?;
    }
    answer
}
