//! Guests that sleep: which they are, and `hearth guest wake`.

use clap::Args;
use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Phase;
use hearth_common::report::{Answer, Failure};

use super::orders::Done;
use super::reach::Target;
use super::session::Session;

/// Which guest.
#[derive(Args)]
pub struct Arguments {
    /// The guest.
    guest: String,
    #[command(flatten)]
    reach: Target,
}

impl Session {
    /// The guests that sleep on a board, a bit for each by its number; none if it does not tell.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn asleep(&mut self, board: BoardId) -> Result<u64, Failure> {
        let reported = self.query(
            board,
            &ServiceMessage::AskAsleep {},
            |message| match message {
                ServiceMessage::Asleep { guests } => Some(guests),
                _ => None,
            },
        );
        Ok(reported?.unwrap_or(0))
    }
}

/// Wakes a guest.
///
/// # Errors
/// There is no such guest, it does not run, or its board does not answer.
pub fn wake(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments
        .reach
        .order(|client| wake_one(client, &arguments.guest))
}

fn wake_one(client: &mut Session, name: &str) -> Result<Answer, Failure> {
    let view = client.view()?;
    let guest = view.guest_named(name)?;
    let home = view.state.guest(guest);
    let home = home.filter(|it| it.phase == Phase::Running);
    let Some(board) = home.map(|it| it.owner) else {
        return Err(Failure::Trouble(format!(
            "{name} does not run: `hearth guest start {name}` starts it"
        )));
    };
    if !view.is_asleep(guest) {
        return Ok(Done::new(format!("{name} does not sleep")).into());
    }
    let awake = client.query(
        board,
        &ServiceMessage::Wake { guest },
        |message| match message {
            ServiceMessage::Awake { guest: of } if of == guest => Some(true),
            ServiceMessage::Elsewhere { guest: of } if of == guest => Some(false),
            _ => None,
        },
    )?;
    let board = view.board_name(board);
    match awake {
        Some(true) => Ok(Done::new(format!("{name} wakes, on {board}")).into()),
        Some(false) => Err(Failure::Trouble(format!(
            "{name} has left {board} just now: try again"
        ))),
        None => Err(Failure::Trouble(format!(
            "{board} does not answer, and {name} sleeps on"
        ))),
    }
}
