//! `hearth volume copies`, `move` and `force`: the commands for all replicas of a guest.

use cluster_proto::limits::REPLICAS;
use hearth_client::volumes::{
    CopiesRequest, ForceRequest, MoveRequest, plan_copies, plan_force, plan_move, volume_name,
};
use hearth_client::{Result, Wait};
use hearth_common::report::EXIT_CODES;
use storage::VolumeName;

use crate::commands::execute::confirm_and_run;
use crate::commands::{Output, Target, WaitOptions};

const COPIES_ABOUT: &str = "\
With more copies than now, other boards get one, whether or not the guest runs. From then on the guest can migrate there, and \
fails over there when its board is lost. With fewer, the copy on the guest's board stays, and others are removed. \
All volumes of a guest have the same number of copies.

The command waits until a new copy is in sync. Ctrl-C removes an unfinished second copy again.

If its configuration has `copies`, set the same number there, or `hearth apply` will change it back.";

const MOVE_ABOUT: &str = "\
Moves one copy of a guest's replicated volumes to another board, whether or not the guest runs: because the copy's board is \
gone for good, or because the guest is to migrate there. The old copy stays in use until the new one is in sync; \
one of three is dropped at once. The boards finish the move by themselves, and --wait waits for that. --to with the \
old board cancels it.

The old board removes its copy afterwards. If it keeps it, `hearth volume list` shows that, and `hearth volume \
remove` frees the space.";

const FORCE_ABOUT: &str = "\
A guest with replicated volumes starts only on a board that has all of its data, and waits for one if necessary. If \
that board is gone for good, this lets the guest continue from the copy on BOARD, whatever others may have. A copy \
whose resync has not finished is refused.

What was written since BOARD was last in sync is missing then. The other boards are resynced from BOARD when they are \
back, and keep newer data as a snapshot. The guest must not run: `hearth guest stop` stops it.";

/// Change how many boards keep a guest's volumes.
#[derive(clap::Args)]
#[command(after_long_help = format!("{COPIES_ABOUT}\n\n{EXIT_CODES}"))]
pub struct Copies {
    /// A volume of the guest.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    /// The number of copies: 1, 2 or 3.
    #[arg(value_parser = clap::value_parser!(u8).range(1..=REPLICAS as i64))]
    copies: u8,
    /// The board that gets the next copy; otherwise the one with the most free space.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// Which of three boards loses its copy; otherwise one that is out of the cluster or out of sync, or the last.
    #[arg(long, value_name = "BOARD", conflicts_with = "to")]
    from: Option<String>,
    /// Do not ask before a copy is removed.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

impl Copies {
    pub fn run(&self) -> Result<Output> {
        let request = CopiesRequest {
            name: self.name.to_string(),
            copies: self.copies,
            to: self.to.clone(),
            from: self.from.clone(),
            wait: self.wait.resolve(Wait::Unlimited),
        };
        self.target.change(|client| {
            let plan = plan_copies(client, &request)?;
            confirm_and_run(client, plan, "Remove it?", self.yes, Output::done)
        })
    }
}

/// Move a copy of a guest's replicated volumes to another board.
#[derive(clap::Args)]
#[command(after_long_help = format!("{MOVE_ABOUT}\n\n{EXIT_CODES}"))]
pub struct Move {
    /// The guest.
    guest: String,
    /// The board that gets a copy; otherwise the one with the most free space.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// The board whose copy is dropped; otherwise one that is out of the cluster, or does not run the guest.
    #[arg(long, value_name = "BOARD")]
    from: Option<String>,
    /// Do not ask before an unused volume of the same name is overwritten.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

impl Move {
    pub fn run(&self) -> Result<Output> {
        let request = MoveRequest {
            guest: self.guest.clone(),
            to: self.to.clone(),
            from: self.from.clone(),
            wait: self.wait.resolve(Wait::No),
        };
        self.target.change(|client| {
            let plan = plan_move(client, &request)?;
            confirm_and_run(client, plan, "Overwrite it?", self.yes, Output::done)
        })
    }
}

/// Let a guest continue from one board's copy of its replicated volumes, even if others are newer.
#[derive(clap::Args)]
#[command(after_long_help = format!("{FORCE_ABOUT}\n\n{EXIT_CODES}"))]
pub struct Force {
    /// The guest.
    guest: String,
    /// The board that has the copy.
    #[arg(long, value_name = "BOARD")]
    board: String,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

impl Force {
    pub fn run(&self) -> Result<Output> {
        let request = ForceRequest {
            guest: self.guest.clone(),
            board: self.board.clone(),
        };
        self.target.change(|client| {
            let plan = plan_force(client, &request)?;
            let question = "Continue from that copy?";
            confirm_and_run(client, plan, question, self.yes, Output::done)
        })
    }
}
