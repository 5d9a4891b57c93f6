//! `hearth board`.

mod change;
mod disks;
mod grow;
mod log;
mod self_test;

use hearth_client::Result;

use super::{Output, Target};

/// Add, remove, replace or test a board, or read its log.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Add(change::Add),
    Remove(change::Remove),
    Log(log::Arguments),
    Test(self_test::Arguments),
    Grow(grow::Arguments),
    Disks(disks::List),
    UseDisk(disks::Use),
    /// Give a board's name to new hardware
    ///
    /// The old board has to be off, and stays outside if it comes back. The new one gets a number of its own, its
    /// package, and then guests, without anything else being stopped. Other differences between the configuration and
    /// the cluster are left to `hearth apply`.
    Replace {
        /// The board.
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs the subcommand.
pub fn run(arguments: &Arguments, json: bool) -> Result<Output> {
    match &arguments.command {
        Command::Add(arguments) => change::add(arguments),
        Command::Remove(arguments) => change::remove(arguments),
        Command::Log(arguments) => log::run(arguments, json),
        Command::Test(arguments) => self_test::run(arguments, json),
        Command::Grow(arguments) => grow::run(arguments),
        Command::Disks(arguments) => disks::list(arguments),
        Command::UseDisk(arguments) => disks::use_disk(arguments),
        Command::Replace { name, target } => super::apply::replace_board(name, target),
    }
}
