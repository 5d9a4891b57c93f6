//! The cluster's metrics. `families` and its neighbours define them, and `text` has Prometheus' format.

mod backups;
mod damage;
mod families;
mod health;
#[cfg(test)]
mod monitoring_tests;
mod protection;
mod services;
mod storage;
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
        let name = client.board_name(board);
        let counts = ask_counts(client, board, None)?;
        counted.extend(counts.map(|counts| CounterSet {
            board: name.clone(),
            guest: None,
            counts,
        }));
        let guests: Vec<_> = view.state.owned_by(board).map(|it| it.0).collect();
        for guest in guests {
            let counts = ask_counts(client, board, Some(guest))?;
            let of = view.state.guest(guest);
            let guest = of.map(|it| it.spec.name.to_string());
            counted.extend(counts.map(|counts| CounterSet {
                board: name.clone(),
                guest,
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
