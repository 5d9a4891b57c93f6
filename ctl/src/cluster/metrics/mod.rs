//! `hearth metrics`: what a cluster's boards have counted, for Prometheus.
//!
//! - here: the command.
//! - [`families`]: what there is, by name.
//! - [`text`]: how that is written.
//! - [`serve`]: how it is fetched.

mod damage;
mod families;
mod protection;
mod serve;
mod services;
mod text;

use std::fmt;
use std::net::SocketAddr;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::load::Counts;
use cluster_proto::wire::codec::whole;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use serde::{Serialize, Serializer};

use super::reach::Target;
use super::session::Session;
use super::{load, status};
use families::CounterSet;
use text::Page;

/// Print what the boards have counted, or give it to Prometheus.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Answer at this address, http://ADDRESS/metrics, until Ctrl-C; port 0 is any that is free.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    reach: Target,
}

/// What there is, as it is printed.
struct Metrics(Page);

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Metrics {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([("metrics", self.0.families())])
    }
}

/// Prints the metrics, or answers with them.
///
/// # Errors
/// Nobody answers, or the address cannot be had.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let target = &arguments.reach;
    let Some(address) = arguments.listen else {
        let page = page(&mut target.connect()?)?;
        return Ok(Answer::from(Metrics(page)));
    };
    // What is wrong with the description is told now, and not to Prometheus.
    target.config()?;
    let mut client: Option<Session> = None;
    serve::serve(address, || {
        let mut open = match client.take() {
            Some(open) => open,
            None => target.connect()?,
        };
        let page = page(&mut open)?;
        // One in which nobody answered is begun anew.
        client = Some(open);
        Ok(page.to_string())
    })
}

/// Asks all boards.
fn page(client: &mut Session) -> Result<Page, Failure> {
    let (status, look) = status::query_with_view(client)?;
    let mut counted = Vec::new();
    for board in load::reporting_boards(&look) {
        let name = client.board_name(board);
        let counts = ask_counts(client, board, None)?;
        counted.extend(counts.map(|counts| CounterSet {
            board: name.clone(),
            guest: None,
            counts,
        }));
        let guests: Vec<_> = look.state.owned_by(board).map(|it| it.0).collect();
        for guest in guests {
            let counts = ask_counts(client, board, Some(guest))?;
            let of = look.state.guest(guest);
            let guest = of.map(|it| it.spec.name.to_string());
            counted.extend(counts.map(|counts| CounterSet {
                board: name.clone(),
                guest,
                counts,
            }));
        }
    }
    Ok(families::page(&status, &counted))
}

/// What a board has counted of itself, or of one of its guests.
///
/// # Errors
/// The way there is broken.
fn ask_counts(
    client: &mut Session,
    board: BoardId,
    guest: Option<GuestId>,
) -> Result<Option<Counts>, Failure> {
    let reported = client.query(
        board,
        &ServiceMessage::AskCounts { guest },
        |message| match message {
            ServiceMessage::Counts { guest: of, counts } if of == guest => Some(whole(counts).ok()),
            _ => None,
        },
    );
    Ok(reported?.flatten())
}
