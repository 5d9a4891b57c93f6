//! The cluster's metrics. `families` and its neighbours define them, mostly as `tables`. `text` has Prometheus' format.

mod backups;
mod damage;
mod families;
mod health;
#[cfg(test)]
mod monitoring_tests;
mod protection;
mod services;
mod storage;
mod tables;
mod text;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::load::Counts;
use cluster_proto::wire::codec::whole;

use crate::operations::boards::load;
use crate::queries::status;
use crate::{Client, Result};
use families::CounterSet;

pub use text::{MetricFamily, MetricKind, Metrics, Sample};

/// Collects the metrics from all boards.
///
/// # Errors
/// No board answers.
pub fn query(client: &mut Client) -> Result<Metrics> {
    let (status, view) = status::query_with_view(client)?;
    let mut counted = Vec::new();
    for board in load::reporting_boards(&view) {
        let guests = view.state.owned_by(board).map(|it| Some(it.0));
        for guest in [None].into_iter().chain(guests) {
            counted.extend(ask_counts(client, board, guest)?.map(|counts| CounterSet {
                board: client.board_name(board),
                guest: guest.map(|it| view.guest_name(it)),
                counts,
            }));
        }
    }
    Ok(families::page(&status, &counted).finish())
}

/// Queries the counters of a board, or of one of its guests.
fn ask_counts(
    client: &mut Client,
    board: BoardId,
    guest: Option<GuestId>,
) -> Result<Option<Counts>> {
    let question = ServiceMessage::AskCounts { guest };
    let reported = client.query(board, &question, |message| match message {
        ServiceMessage::Counts { guest: of, counts } if of == guest => Some(whole(counts).ok()),
        _ => None,
    });
    Ok(reported?.flatten())
}
