//! Queries the CPU load of boards and their guests.

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::load::{BoardLoad, LoadHistories};
use cluster_proto::wire::codec::whole;

use crate::{Client, ClusterView, Result};

/// The boards, without witnesses, that have answered.
pub(crate) fn reporting_boards(view: &ClusterView) -> Vec<BoardId> {
    let boards = view.state.boards().filter(|(_, board)| !board.witness);
    boards
        .map(|(board, _)| board)
        .filter(|it| view.answers(*it))
        .collect()
}

/// Queries a board's load; `None` if it has not taken a sample yet.
fn ask(client: &mut Client, board: BoardId) -> Result<Option<BoardLoad>> {
    let reported = client.query(
        board,
        &ServiceMessage::AskLoad {},
        |message| match message {
            ServiceMessage::Load { load } => Some(whole(load).ok()),
            _ => None,
        },
    );
    Ok(reported?.flatten())
}

/// Queries the load of every board that reports one.
pub(crate) fn ask_all(
    client: &mut Client,
    view: &ClusterView,
) -> Result<Vec<(BoardId, BoardLoad)>> {
    let mut loads = Vec::new();
    for board in reporting_boards(view) {
        loads.extend(ask(client, board)?.map(|load| (board, load)));
    }
    Ok(loads)
}

/// Queries a board's load over the last minutes.
pub fn ask_histories(client: &mut Client, board: BoardId) -> Result<LoadHistories> {
    let reported = client.query(
        board,
        &ServiceMessage::AskCourses {},
        |message| match message {
            ServiceMessage::Courses { courses } => Some(whole(courses).ok()),
            _ => None,
        },
    );
    Ok(reported?.flatten().unwrap_or_default())
}

/// Converts thousandths to percent.
pub fn percent(thousandths: u16) -> f64 {
    f64::from(thousandths) / 10.0
}
