//! `hearth drain`, `undrain`, `disarm`, `arm` and `reform`: what an operator does to boards.

use std::net::Ipv4Addr;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, StorageId};
use cluster_proto::placement;
use cluster_proto::state::types::{Guest, Membership, Operation, Phase};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};

use super::migrate::progress::{self, MigrationProgress};
use super::orders::{Done, Waited, accepted, share_cores, submit, wait_until};
use super::protect::lack;
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::words;

const DRAIN: &str = "\
Guests leave one after another: while they run, where both boards can move them so; otherwise they are stopped and started elsewhere.
A guest that no other board can run stays where it is, and keeps running: --wait names it and why. It waits, too, until protected guests have backups elsewhere, if they can.
Ctrl-C ends the waiting only; the board goes on being drained until `hearth undrain` or `hearth drain --cancel`.";

/// Have guests leave a board, one after another, and keep others away.
#[derive(clap::Args)]
#[command(after_long_help = format!("{DRAIN}\n\n{EXIT_CODES}"))]
pub struct Drain {
    /// The board.
    board: String,
    /// Wait until its guests and service addresses have left, and say what each waits for.
    #[arg(long)]
    wait: bool,
    /// Wait as with --wait, and no longer than so many seconds; then the exit code is 1, and the board goes on being
    /// drained.
    #[arg(long, alias = "patience", value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Take it back: guests may come again.
    #[arg(long, conflicts_with_all = ["wait", "timeout", "downtime"])]
    cancel: bool,
    /// How long each guest may be still at most while it moves, in milliseconds: 2 to 10,000 (see
    /// `hearth migrate --help`).
    #[arg(long, value_name = "MS", value_parser = super::migrate::downtime())]
    downtime: Option<u16>,
    #[command(flatten)]
    reach: Target,
}

/// Let guests come back to a board that was drained.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Undrain {
    /// The board.
    board: String,
    #[command(flatten)]
    reach: Target,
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
    reach: Target,
}

const REFORM: &str = "\
For when a majority of the voters lost its memory for good, so that no leader can be elected any more: boards that burned, or several that rebooted
at once while the rest was off. The cluster goes on around BOARD with what that board remembers. It is refused
  - while a leader speaks or enough voters remember to elect one: no reform is needed;
  - if another board that is heard remembers more: order it for that one;
  - if a voter is neither heard nor named with --lost: nobody knows what it remembers.
With --lost you vouch that the board is off, and that nothing of its memory is left when it comes back. If that is not true, there can be two clusters.";

/// Found the cluster anew around one board, after the memory of a majority of the voters is gone.
#[derive(clap::Args)]
#[command(after_long_help = format!("{REFORM}\n\n{EXIT_CODES}"))]
pub struct Reform {
    /// The board that remembers most.
    board: String,
    /// A voter that is off and of whose memory nothing is left; may be given several times.
    #[arg(long, value_name = "BOARD", num_args = 1..)]
    lost: Vec<String>,
    #[command(flatten)]
    reach: Target,
}

/// Drains a board.
///
/// # Errors
/// It is refused, or nobody answers.
pub fn drain(arguments: &Drain) -> Result<Answer, Failure> {
    if arguments.cancel {
        return set_drained(&arguments.reach, &arguments.board, (false, None));
    }
    if !arguments.wait && arguments.timeout.is_none() {
        let on = (true, arguments.downtime);
        return set_drained(&arguments.reach, &arguments.board, on);
    }
    arguments
        .reach
        .order(|client| drain_and_wait(client, arguments))
}

fn drain_and_wait(client: &mut Session, arguments: &Drain) -> Result<Answer, Failure> {
    let board = client.board(&arguments.board)?;
    let interrupt = Interrupt::catch()?;
    start_drain(client, board, arguments.downtime)?;
    let name = &arguments.board;
    let timeout = arguments.timeout.map(Duration::from_secs);
    let waited = wait_until(client, &interrupt, timeout, &mut |view| {
        let mut left = shutdown_blockers(view, board);
        if left.is_empty() {
            left.extend(lack::after_drain(view, board));
        }
        left
    })?;
    Ok(match waited {
        Waited::Complete => Done {
            complete: Some(true),
            ..Done::new(format!("{name} is drained: no guest is on it"))
        }
        .into(),
        Waited::Cancelled(left) => Done {
            complete: Some(false),
            waits_for: left,
            ..Done::new(format!(
                "{name} goes on being drained; `hearth undrain {name}` takes it back. Still there:"
            ))
        }
        .into(),
        Waited::TimedOut(left) => {
            let done = Done {
                complete: Some(false),
                waits_for: left,
                ..Done::new(format!(
                    "{name} is not empty yet, and goes on being drained:"
                ))
            };
            return Err(Failure::Found(done.into()));
        }
    })
}

/// Has the guests of `board` leave it, each still for `downtime` milliseconds at most.
///
/// # Errors
/// It is refused, or nobody answers.
pub fn start_drain(
    client: &mut Session,
    board: BoardId,
    downtime: Option<u16>,
) -> Result<(), Failure> {
    let_share_cores(client, board)?;
    let drain = Operation::Drain {
        board,
        on: true,
        downtime,
    };
    submit(client, drain).map(drop)
}

/// What keeps `board` from being switched off: guests, service addresses, and voters that are about to return.
pub fn shutdown_blockers(view: &ClusterView, board: BoardId) -> Vec<String> {
    let mut left = remaining_guests(view, board);
    // The drain itself revokes the board's addresses, unless no other board could take them.
    let revoked = view
        .state
        .announcements
        .iter()
        .filter(|it| it.board == board && it.revoked.is_some());
    left.extend(revoked.map(|it| {
        format!(
            "the service address {} is leaving",
            Ipv4Addr::from(it.address)
        )
    }));
    left.extend(returning_voters(view, board));
    left
}

/// Has the guests of `board` leave it while they run, even if they are slower elsewhere: else they would be stopped,
/// and started there.
fn let_share_cores(client: &mut Session, board: BoardId) -> Result<(), Failure> {
    let view = client.view()?;
    let mut guests = view.state.owned_by(board);
    guests.try_for_each(|guest| share_cores(client, &view, guest.0, (None, None)))
}

/// Which guests are still on `board`, and what each waits for.
pub fn remaining_guests(view: &ClusterView, board: BoardId) -> Vec<String> {
    let leaving = |phase: Phase| phase == Phase::Leaving;
    let goes = |guest: &Guest| leaving(guest.phase) || guest.moving.is_some();
    let one_leaves = view.state.guests().any(|it| goes(it.2));
    let why = |(id, _, guest): (_, _, &Guest)| {
        let name = &guest.spec.name;
        if leaving(guest.phase) {
            return format!("{name} is leaving");
        }
        if let Some(order) = &guest.moving {
            let to = view.board_name(order.to);
            let moves = format!("{name} moves to {to} while it runs");
            return progress::with_progress(moves, &MigrationProgress::of(view, id));
        }
        if guest.phase == Phase::Starting {
            return format!("{name} is starting, and leaves then");
        }
        if let Some(holder) = placement::pinned_by_volume(&view.state, id) {
            let holder = view.board_name(holder);
            return format!(
                "{name} stays: its local volume is on {holder} (`hearth migrate {name}` takes it along)"
            );
        }
        if placement::awaits_first_use(&view.state, id) {
            return format!(
                "{name} stays: it has not used its volumes yet, so no other board has a copy that is in sync. It leaves once it has"
            );
        }
        if !placement::fits_elsewhere(&view.state, id, board) {
            return format!("{name} stays: no other board can run it (`hearth why {name}`)");
        }
        if one_leaves {
            format!("{name} waits for its turn")
        } else if guest.stays > 0 {
            let why = words::abort_reason(guest.stay);
            format!("{name} waits to be moved again: the last move was given up, because {why}")
        } else {
            format!("{name} is about to leave")
        }
    };
    view.state.owned_by(board).map(why).collect()
}

/// Who is about to get its vote back: a board that was started anew votes again a moment later, and until then no other
/// is to be switched off.
fn returning_voters(view: &ClusterView, board: BoardId) -> Vec<String> {
    let storage_of = |voter: BoardId| Some(view.report(voter)?.status.memory);
    let waits = waiting_for_votes(&view.state.seats, board, storage_of);
    waits
        .map(|voter| format!("{} gets its vote back first", view.board_name(voter)))
        .collect()
}

/// The voters beside `board` that answer and have another memory than their voter slots name. `remembers` tells which;
/// one without random numbers has none, and no vote.
fn waiting_for_votes(
    membership: &Membership,
    board: BoardId,
    storage_of: impl Fn(BoardId) -> Option<StorageId>,
) -> impl Iterator<Item = BoardId> {
    let others = membership
        .iter()
        .filter(move |voter_slot| voter_slot.1 != board);
    let waits = others.filter(move |(_, voter, memory)| {
        storage_of(*voter).is_some_and(|it| it != *memory && it != StorageId(0))
    });
    waits.map(|voter_slot| voter_slot.1)
}

/// Lets guests come back.
///
/// # Errors
/// It is refused, or nobody answers.
pub fn undrain(arguments: &Undrain) -> Result<Answer, Failure> {
    set_drained(&arguments.reach, &arguments.board, (false, None))
}

fn set_drained(
    target: &Target,
    name: &str,
    (on, downtime): (bool, Option<u16>),
) -> Result<Answer, Failure> {
    target.order(|client| {
        let board = client.board(name)?;
        if on {
            start_drain(client, board, downtime)?;
            return Ok(Done::new(format!(
                "guests leave {name}; `hearth drain {name} --wait` waits for them"
            ))
            .into());
        }
        end_drain(client, board)?;
        Ok(Done::new(format!("guests may run on {name} again")).into())
    })
}

/// Lets guests come to a board again.
///
/// # Errors
/// It is refused, or nobody answers.
pub fn end_drain(client: &mut Session, board: BoardId) -> Result<(), Failure> {
    let drain = Operation::Drain {
        board,
        on: false,
        downtime: None,
    };
    submit(client, drain).map(drop)
}

/// Turns failover on or off.
///
/// # Errors
/// It is refused, or nobody answers.
pub fn arming(arguments: &Arming, disarm: bool) -> Result<Answer, Failure> {
    arguments.reach.order(|client| {
        let board = arguments.board.as_deref();
        let board = board.map(|name| client.board(name)).transpose()?;
        let operation = match board {
            Some(board) => Operation::Disarm { board, on: disarm },
            None => Operation::DisarmAll { on: disarm },
        };
        submit(client, operation)?;
        let of = match &arguments.board {
            Some(name) => format!("from {name}"),
            None => "everywhere".into(),
        };
        let state = if disarm { "off" } else { "on" };
        Ok(Done::new(format!("failover {of} is {state}")).into())
    })
}

/// Founds the cluster anew.
///
/// # Errors
/// It is refused, or the board does not answer.
pub fn reform(arguments: &Reform) -> Result<Answer, Failure> {
    arguments
        .reach
        .order(|client| reform_around(client, arguments))
}

fn reform_around(client: &mut Session, arguments: &Reform) -> Result<Answer, Failure> {
    let board = client.board(&arguments.board)?;
    let mut lost = BoardSet(0);
    for name in &arguments.lost {
        lost.set(client.board(name)?, true);
    }
    if lost.has(board) {
        return Err(Failure::Trouble(format!(
            "{} cannot be both lost and what the cluster goes on around",
            arguments.board
        )));
    }
    accepted(client.reform(board, lost)?)?;
    Ok(Done::new(format!(
        "the cluster goes on around {}; the others are let in as newcomers",
        arguments.board
    ))
    .into())
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Reason;

    use super::super::scene::{ALPHA, BETA, GAMMA, Scene};
    use super::*;

    #[test]
    fn each_guest_on_a_drained_board_says_what_it_waits_for() {
        let mut scene = Scene::new();
        scene.board(ALPHA).drained = true;
        let db = scene.create("db", 500);
        scene.place(db, ALPHA);
        scene.migrate(GAMMA);
        assert_eq!(
            remaining_guests(&scene.0, ALPHA),
            ["web moves to gamma while it runs", "db waits for its turn"]
        );
        scene.abort_migration(Reason::NotConverged);
        assert_eq!(
            remaining_guests(&scene.0, ALPHA),
            [
                "web waits to be moved again: the last move was given up, because it wrote to its memory faster than that could be copied",
                "db is about to leave"
            ]
        );
        scene.migrate(GAMMA);
        scene.hand_over(true, Reason::None);
        assert_eq!(remaining_guests(&scene.0, ALPHA), ["db is about to leave"]);
    }

    #[test]
    fn a_board_waits_for_others_to_get_their_votes_back() {
        let mut membership = Membership::NONE;
        for board in [ALPHA, BETA, GAMMA] {
            assert!(membership.add(board));
            membership = membership.with(board, StorageId(1));
        }
        // Beta is back with another memory, and gamma is off.
        let storage_of =
            |board| (board != GAMMA).then_some(StorageId(1 + u64::from(board == BETA)));
        let waits = |board| waiting_for_votes(&membership, board, storage_of).collect::<Vec<_>>();
        assert_eq!((waits(ALPHA), waits(BETA)), (vec![BETA], vec![]));
    }
}
