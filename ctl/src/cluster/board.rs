//! `hearth board`: a board's [`log`], and new hardware under the name of a board that is gone.

mod log;

use hearth_common::report::{Answer, Failure};
use hearth_pack::Lock;

use super::apply;
use super::reach::Target;

/// Look after the boards themselves.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

#[derive(clap::Subcommand)]
enum Command {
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
        reach: Target,
    },
}

/// Shows a board's log, or replaces a board.
///
/// # Errors
/// The board whose log is wanted does not answer, the one to be replaced does, or the cluster refuses.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    match &arguments.verb {
        Command::Log(arguments) => log::run(arguments, json),
        Command::Replace {
            name,
            reach: target,
        } => replace(name, target),
    }
}

pub fn replace(name: &str, target: &Target) -> Result<Answer, Failure> {
    let mut client = target.connect()?;
    let board = client.board(name)?;
    if client.peers(board)?.is_some() {
        return Err(Failure::Trouble(format!(
            "{name} answers: switch it off first; its guests go elsewhere by themselves, and by `hearth drain {name} --wait` without a pause"
        )));
    }
    let before = apply::lock::read_or_rebuild(&target.cluster, &client.view()?)?;
    drop(client);
    let mut lock = before.clone();
    lock.renumber(name).map_err(Failure::Trouble)?;
    lock.write(&target.cluster)?;
    let answer = apply::run(&apply::Arguments::replacing(target, board));
    // `apply` writes the lock before its first change, so an untouched lock means that it has refused.
    if answer.is_err() && Lock::read(&target.cluster)? == Some(lock) {
        before.write(&target.cluster)?;
    }
    answer
}
