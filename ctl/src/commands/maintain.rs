//! `hearth drain`, `undrain`, `disarm`, `arm` and `reform`.

use hearth_client::boards::drain::{self, DrainRequest};
use hearth_client::boards::failover::{self, ArmRequest, ReformRequest};
use hearth_client::{Plan as _, Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::execute::{accepts_losses, declined};
use super::{Output, Target, WaitOptions, execute};

const DRAIN: &str = "\
Guests leave one at a time: by live migration where both boards support that, and otherwise by a restart on another \
board. A guest that no other board can run keeps running where it is.
--wait waits until guests, service addresses and standbys have left, and says what each waits for. After Ctrl-C or a \
timeout the drain continues, until `hearth undrain` or `hearth drain --cancel`.
Draining a board that is still silent after a network outage ends its `rejoin_grace`, so its guests fail over.";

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
    /// Do not ask before guests lose their memory, which happens only on a board that is silent after an outage.
    #[arg(long, short)]
    yes: bool,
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
The guests of a disarmed board do not fail over when it goes away, which suits a short reboot or moving a cable. \
Without a board, the command applies to the whole cluster.
A board that comes back after a reboot is still fenced, and then joins again.";

/// Turn failover on, for a board or everywhere.
#[derive(clap::Args)]
pub struct Arm {
    #[command(flatten)]
    pub arming: Arming,
}

/// Turn failover off, for a board or everywhere.
#[derive(clap::Args)]
pub struct Disarm {
    #[command(flatten)]
    pub arming: Arming,
}

/// The options of `arm` and `disarm`.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ARMING}\n\n{EXIT_CODES}"))]
pub struct Arming {
    /// The board; otherwise the whole cluster.
    board: Option<String>,
    #[command(flatten)]
    target: Target,
}

const REFORM: &str = "\
Use this when a majority of the voters have lost their persistent state for good, so that no leader can be elected: \
boards were destroyed, or several rebooted at once while the rest were off.
The cluster continues from the cluster state on BOARD. The command is refused
  - while there is a leader, or enough voters have their state to elect one;
  - if another board that is heard has a newer state: run it for that one;
  - if a voter is neither heard nor named with --lost, since it may have a newer state.
With --lost you guarantee that the board is off, and will not come back with its state. Otherwise there can be two \
clusters.";

/// Re-form the cluster after most voters are lost for good.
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
        if !accepts_losses(&plan, "Stop waiting for it?", arguments.yes)? {
            return Ok(declined());
        }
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
