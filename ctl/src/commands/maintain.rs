//! `hearth drain`, `undrain`, `disarm`, `arm` and `reform`.

use hearth_client::boards::drain::{self, DrainRequest};
use hearth_client::boards::failover::{self, ArmRequest, ReformRequest};
use hearth_client::{Plan as _, Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, execute};

const DRAIN: &str = "\
Guests leave one after another: while they run, where both boards can move them so; otherwise they are stopped and started elsewhere.
A guest that no other board can run stays where it is, and keeps running: --wait names it and why. It waits, too, until protected guests have backups elsewhere, if they can.
Ctrl-C ends the waiting only; the board goes on being drained until `hearth undrain` or `hearth drain --cancel`.";

/// Move all guests off a board, one at a time, and keep others away.
#[derive(clap::Args)]
#[command(after_long_help = format!("{DRAIN}\n\n{EXIT_CODES}"))]
pub struct Drain {
    /// The board.
    board: String,
    #[command(flatten)]
    wait: WaitOptions,
    /// End the drain, like `hearth undrain`.
    #[arg(long, conflicts_with_all = ["wait", "timeout", "downtime"])]
    cancel: bool,
    /// The longest pause of each guest during its migration, in milliseconds: 2 to 10,000 (see `hearth migrate
    /// --help`).
    #[arg(long, value_name = "MS", value_parser = super::migrate::downtime())]
    downtime: Option<u16>,
    #[command(flatten)]
    target: Target,
}

/// Let guests come back to a board that was drained.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Undrain {
    /// The board.
    board: String,
    #[command(flatten)]
    target: Target,
}

const ARMING: &str = "\
While a board is disarmed, nobody takes its guests over when it goes away: for a short reboot or a cable that is moved. Without a board, it is the
whole cluster. A board that comes back with another life is put out and let in again all the same.";

/// Turn failover on or off, for a board or everywhere.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ARMING}\n\n{EXIT_CODES}"))]
pub struct Arming {
    /// The board; otherwise the whole cluster.
    board: Option<String>,
    #[command(flatten)]
    target: Target,
}

const REFORM: &str = "\
For when a majority of the voters lost its memory for good, so that no leader can be elected any more: boards that burned, or several that rebooted
at once while the rest was off. The cluster goes on around BOARD with what that board remembers. It is refused
  - while a leader speaks or enough voters remember to elect one: no reform is needed;
  - if another board that is heard remembers more: order it for that one;
  - if a voter is neither heard nor named with --lost: nobody knows what it remembers.
With --lost you vouch that the board is off, and that nothing of its memory is left when it comes back. If that is not true, there can be two clusters.";

/// Re-form the cluster around one board, after a majority of the voters have lost their persistent state.
#[derive(clap::Args)]
#[command(after_long_help = format!("{REFORM}\n\n{EXIT_CODES}"))]
pub struct Reform {
    /// The board with the newest cluster state.
    board: String,
    /// A voter that is off and will never return with its state; may be given several times.
    #[arg(long, value_name = "BOARD", num_args = 1..)]
    lost: Vec<String>,
    #[command(flatten)]
    target: Target,
}

/// Drains a board.
pub fn drain(arguments: &Drain) -> Result<Output> {
    if arguments.cancel {
        return end_drain(&arguments.target, &arguments.board);
    }
    let request = DrainRequest {
        board: arguments.board.clone(),
        downtime_ms: arguments.downtime,
        wait: arguments.wait.resolve(Wait::No),
    };
    arguments.target.change(|client| {
        let plan = drain::plan_drain(client, &request)?;
        let done = execute(client, plan, request.wait)?;
        Ok(Output::of(&done).failed_if(done.complete == Some(false) && !client.is_cancelled()))
    })
}

/// Lets guests run on a board again.
pub fn undrain(arguments: &Undrain) -> Result<Output> {
    end_drain(&arguments.target, &arguments.board)
}

fn end_drain(target: &Target, board: &str) -> Result<Output> {
    target.change(|client| Ok(Output::done(&drain::undrain(client, board)?)))
}

/// Turns failover on or off.
pub fn set_armed(arguments: &Arming, armed: bool) -> Result<Output> {
    let request = ArmRequest {
        board: arguments.board.clone(),
        armed,
    };
    arguments
        .target
        .change(|client| Ok(Output::done(&failover::set_armed(client, &request)?)))
}

/// Re-forms the cluster around one board.
pub fn reform(arguments: &Reform) -> Result<Output> {
    let request = ReformRequest {
        board: arguments.board.clone(),
        lost: arguments.lost.clone(),
    };
    arguments.target.change(|client| {
        let plan = failover::plan_reform(client, &request)?;
        Ok(Output::done(&plan.execute(client)?))
    })
}
