//! `hearth upgrade`: gives boards another image and description, one after another, while guests run on. [`due`] says
//! which boards that concerns and what speaks against it, [`rollout`] brings one of them over, in a [`loader`] that
//! depends on where it is: in a lab, or on a network and with a [`sd_card`].

mod due;
mod loader;
mod rollout;
mod sd_card;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{self as pack, secret};
use serde::Serialize;

use super::agreed::{Prompt, confirmed};
use super::reach::Target;
use super::session::Session;
use crate::image::BoardImage;
use due::OutdatedBoard;
use rollout::{End, Upgrade, somebody_else};

const ABOUT: &str = "\
One board after another, the leader last: its guests leave while they run, it starts from the image of this tool with a package made of the cluster's description, and takes guests again.
The new image is the board's own only when it is in the cluster with it. One that hangs, or does not come back in time, ends in the old image; then the upgrade stops, and says so.

It can be interrupted and given again at any time: boards that have image and description already are left out. Ctrl-C leaves the board that is under way as it was.
What `cluster.toml` says otherwise of guests is carried out by `hearth apply`, before or after this.";

const QUESTION: Prompt = Prompt {
    question: "restart them, one after another, while guests run on?",
    unattended: "--yes upgrades these boards, --dry-run only shows them",
};

/// Give the boards another image and description, one after another, while guests run on.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// This board alone.
    #[arg(long, value_name = "NAME")]
    board: Option<String>,
    /// The boards' image; otherwise the one of this program.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask. The plan is printed all the same.
    #[arg(long, short)]
    yes: bool,
    /// Boards that have image and description already, too.
    #[arg(long)]
    all: bool,
    /// How many seconds a board may take from its restart until it is in the cluster; then it goes back to its old
    /// image.
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u64).range(5..=300))]
    patience: u64,
    /// A folder with the Raspberry Pi's own files, for boards that boot from a card; otherwise as for `hearth flash`.
    #[arg(long, value_name = "FOLDER")]
    firmware: Option<PathBuf>,
    #[command(flatten)]
    reach: Target,
}

/// What was found and done.
#[derive(Debug, Serialize)]
struct Upgraded {
    /// In words.
    done: String,
    /// Whether all boards have what they are to have.
    complete: bool,
    /// The image's name, as boards tell it.
    image: String,
    /// The boards that it concerns, and why.
    boards: Vec<OutdatedBoard>,
    /// Those of them that have it now.
    upgraded: Vec<String>,
    /// What is left to do by hand.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    next: Vec<String>,
}

impl fmt::Display for Upgraded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        self.next
            .iter()
            .try_for_each(|next| writeln!(f, "  {next}"))
    }
}

/// Upgrades boards.
///
/// # Errors
/// What speaks against it, or that a board went back to its old image.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let image = BoardImage::find(arguments.image.as_deref())?;
    arguments
        .reach
        .order(|client| upgrade(client, arguments, &image))
}

fn upgrade(
    client: &mut Session,
    arguments: &Arguments,
    image: &BoardImage,
) -> Result<Answer, Failure> {
    let target = &arguments.reach;
    let (plan, _) = pack::whole(&target.cluster)?;
    let described = plan.first_cluster_state().map_err(Failure::Trouble)?;
    let view = client.view()?;
    super::apply::lock::refuse_if_lost(&target.cluster, &view, &described)?;
    let only = arguments.board.as_deref().map(|name| client.board(name));
    let wish = due::Target {
        image: image.id,
        package: described.package_digest(),
        without_key: target.without_new_key()?.unwrap_or_default(),
        only: only.transpose()?,
        all: arguments.all,
    };
    let found = due::due(client, &view, &wish)?;
    let mut answer = Upgraded {
        done: String::new(),
        complete: found.boards.is_empty(),
        image: format!("{:016x}", image.id),
        boards: found.boards,
        upgraded: Vec::new(),
        next: found.next,
    };
    if answer.boards.is_empty() {
        answer.done = match &arguments.board {
            Some(board) => format!("{board} has this image and this description"),
            None => "all boards have this image and this description".into(),
        };
        return Ok(answer.into());
    }
    if found.is_in_flight && !arguments.dry_run {
        return Err(somebody_else());
    }
    due::check(client, view, &answer.boards)?;
    // The images are all but a few KiB of a package. Its exact size is checked before each board is drained.
    for due in &answer.boards {
        sd_card::check_package(client, due, plan.images.total_bytes())?;
    }
    if arguments.dry_run || !confirmed(&answer.boards, QUESTION, arguments.yes)? {
        answer.done = told(&answer.boards) + "nothing was changed";
        return Ok(answer.into());
    }
    for due in &answer.boards {
        rollout::way_to(client, due, arguments.firmware.as_deref())?;
    }

    let tool = secret::random_number().map_err(Failure::Trouble)?;
    let mut upgrade = Upgrade {
        interrupt: &Interrupt::catch()?,
        timeout: Duration::from_secs(arguments.patience),
        client,
        target,
        image,
        firmware: arguments.firmware.as_deref(),
        package: wish.package,
        tool,
        claimed: None,
    };
    let end = upgrade.all(&answer.boards, &mut answer.upgraded);
    upgrade.release();
    let has_it = match &answer.upgraded[..] {
        [] => "no board has the new image".to_string(),
        names => format!("upgraded: {}", names.join(", ")),
    };
    match end? {
        End::Done => {
            answer.complete = true;
            answer.done = has_it;
            Ok(answer.into())
        }
        End::Stopped(why) => {
            answer.done = format!("{why}. The upgrade stops here; {has_it}");
            Err(Failure::Found(answer.into()))
        }
    }
}

/// The boards that it concerns, a line each.
fn told(boards: &[OutdatedBoard]) -> String {
    boards.iter().map(|due| format!("  {due}\n")).collect()
}
