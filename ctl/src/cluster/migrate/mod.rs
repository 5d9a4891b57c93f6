//! `hearth migrate`: moves a guest to another board while it runs. [`stage`] tells from the cluster state how a move
//! stands, [`progress`] how it goes and what it costs the guest, [`follow`] is one from the order to its end.

mod follow;
pub mod progress;
pub mod stage;

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::{DOWNTIME_MS_MAX, DOWNTIME_MS_MIN};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{Operation, Outcome};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use lab_clock::Instant;

use super::orders::{Done, Waited, share_cores, wait_until};
use super::reach::Target;
use super::relocate;
use super::session::{ClusterView, Session};
use super::volumes::copies;
use follow::Tracker;
use stage::{MigrationWatch, refusal};

const ABOUT: &str = "\
The guest runs on while its memory and its disks' changes are copied, stands still for a moment, and goes on on the other board, with its connections. If
that cannot be done, it stays where it is and runs on, and the reason is told. Without --to it goes to the board with the most memory left, of those where all
caps can be kept if there is one.

It is refused if
  - the guest does not run;
  - the board is of another class (another processor, interrupt controller, counter or version of the image), is drained or out of the cluster, has too little memory left, or is one
    that the guest is not allowed on; without --to: if that is so of every other board. No other guest is displaced for it;
  - it is on that board already, or on its way to another.

With volumes that are kept in step on several boards it goes from one of these to another, or with --to to a further one, which gets a copy first. Local volumes move with their guest: they are copied
while it runs, and removed from its former board afterwards. Such a move is always followed.

With --follow, Ctrl-C ends the waiting only: the move goes on until it is done, given up, or called off with --cancel.";

/// Move a guest to another board while it runs.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Where to; otherwise to the board that suits it best.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// Show how the move goes until it has ended; the exit code is 1 if the guest did not move.
    #[arg(long)]
    follow: bool,
    /// Follow no longer than so many seconds; then the exit code is 1, and the move goes on.
    #[arg(
        long,
        visible_alias = "timeout",
        value_name = "SECONDS",
        requires = "follow"
    )]
    patience: Option<u64>,
    /// Call off the move that is under way: the guest stays where it is.
    #[arg(long, conflicts_with_all = ["to", "follow", "downtime"])]
    cancel: bool,
    /// How long the guest may be still at most, by the estimate, in milliseconds: 2 to 10,000. It stops as soon as that
    /// can be kept, is slowed down if need be, and stays where it is if that does not do. Otherwise 10 ms are aimed
    /// for, and up to 300 taken.
    #[arg(long, value_name = "MS", value_parser = downtime())]
    downtime: Option<u16>,
    #[command(flatten)]
    reach: Target,
}

/// What `--downtime` takes.
pub fn downtime() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(i64::from(DOWNTIME_MS_MIN)..=i64::from(DOWNTIME_MS_MAX))
}

/// Orders a move, or calls one off.
///
/// # Errors
/// It is refused, nobody answers, or the guest is known not to have moved.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| migrate(client, arguments))
}

fn migrate(client: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let to = arguments.to.as_deref();
    let to = to.map(|name| client.board(name)).transpose()?;
    let view = client.view()?;
    let guest = view.guest_named(&arguments.guest)?;
    if arguments.cancel {
        return cancel(client, &view, guest);
    }
    let timeout = arguments.patience.map(Duration::from_secs);
    let order = Order {
        guest,
        to,
        downtime: arguments.downtime,
    };
    if pinned_by_volume(&view.state, guest).is_some() {
        return copies::move_along(client, &view, (guest, to), |client, to| {
            let (view, order) = (
                client.view()?,
                Order {
                    to: Some(to),
                    ..order
                },
            );
            follow(client, &view, order, (&Interrupt::catch()?, timeout))
        });
    }
    let mut view = view;
    if let Some(to) = to {
        relocate::bring(client, &view, guest, to)?;
        view = client.view()?;
    }
    let interrupt = arguments.follow.then(Interrupt::catch).transpose()?;
    if let Some(interrupt) = interrupt {
        return follow(client, &view, order, (&interrupt, timeout));
    }
    let (mut followed, started) = begin(client, &view, order)?;
    // The order stands, even if nobody tells now what came of it.
    if let Ok(view) = client.view() {
        followed.update(&view, started.elapsed());
    }
    followed.answer()
}

/// A move that is ordered.
#[derive(Clone, Copy)]
pub(super) struct Order {
    /// Whose.
    pub guest: GuestId,
    /// To which board, if one is named.
    pub to: Option<BoardId>,
    /// How long the guest may be still for it, milliseconds, if that is said.
    pub downtime: Option<u16>,
}

/// Orders a move of a guest, to a board if one is named, and shows how it goes until it has ended or nobody waits any
/// longer.
///
/// # Errors
/// It is refused, nobody answers, the guest did not move, or that took too long.
pub(super) fn follow(
    client: &mut Session,
    view: &ClusterView,
    order: Order,
    (interrupt, timeout): (&Interrupt, Option<Duration>),
) -> Result<Answer, Failure> {
    let (mut followed, started) = begin(client, view, order)?;
    let waited = wait_until(client, interrupt, timeout, &mut |view| {
        followed.update(view, started.elapsed());
        let line = (!followed.ended()).then(|| followed.line(started.elapsed()));
        line.into_iter().collect()
    })?;
    match waited {
        Waited::Complete => {
            followed.ask_downtime(client)?;
            followed.answer()
        }
        Waited::Cancelled(_) => Ok(followed.unfinished().into()),
        Waited::TimedOut(_) => Err(Failure::Found(followed.unfinished().into())),
    }
}

/// Orders a move, which is watched from `look` on; and when that was.
fn begin(
    client: &mut Session,
    view: &ClusterView,
    Order {
        guest,
        to,
        downtime,
    }: Order,
) -> Result<(Tracker, Instant), Failure> {
    share_cores(client, view, guest, (to, None))?;
    let followed = Tracker::new(MigrationWatch::before_order(view, guest, to), view);
    let started = Instant::now();
    let operation = Operation::Migrate {
        guest,
        to,
        downtime,
    };
    order(client, guest, to, operation)?;
    Ok((followed, started))
}

/// Has `operation`, which concerns a move of `guest`, carried out.
fn order(
    client: &mut Session,
    guest: GuestId,
    to: Option<BoardId>,
    operation: Operation,
) -> Result<(), Failure> {
    match client.propose(operation)? {
        Outcome::Done { .. } => Ok(()),
        Outcome::Refused { why } => Err(Failure::Trouble(format!(
            "the cluster refuses: {}",
            refusal(&client.view()?, guest, to, why)
        ))),
    }
}

/// Calls off the move of `guest`, as `look` showed it before.
fn cancel(client: &mut Session, view: &ClusterView, guest: GuestId) -> Result<Answer, Failure> {
    order(client, guest, None, Operation::CancelMove { guest })?;
    Ok(Done::new(called_off(view, guest)).into())
}

/// What there is to say of a move that was called off.
fn called_off(view: &ClusterView, id: GuestId) -> String {
    let name = view.guest_name(id);
    let Some(guest) = view.state.guest(id) else {
        return format!("{name} is no more");
    };
    let on = view.board_name(guest.owner);
    let to = guest.moving.as_ref().map(|order| view.board_name(order.to));
    let to = to.map_or_else(String::new, |to| format!(" to {to}"));
    let board = view.state.board(guest.owner);
    let again = if board.is_some_and(|board| board.drained) {
        format!("; {on} is drained, so it is moved again after a pause: `hearth undrain {on}`")
    } else {
        String::new()
    };
    format!("{name} stays on {on}: its move{to} is called off{again}")
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, GAMMA, Scene, WEB};
    use super::*;

    #[test]
    fn a_move_that_is_called_off_is_told() {
        let mut scene = Scene::new();
        scene.migrate(GAMMA);
        assert_eq!(
            called_off(&scene.0, WEB),
            "web stays on alpha: its move to gamma is called off"
        );
        scene.board(ALPHA).drained = true;
        let text = called_off(&scene.0, WEB);
        assert!(
            text.ends_with("after a pause: `hearth undrain alpha`"),
            "{text}"
        );
    }
}
