//! Boards' alerts: what only a board itself knows to be wrong with it.

use std::fmt;

use cluster_proto::ids::{BoardId, Micros};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::alerts::{self, AlertPage};
use cluster_proto::wire::codec::whole;
use hearth_common::report::Failure;
use serde::Serialize;

use super::clock::own_ms;
use super::session::{ClusterView, Session};
use super::view::ClusterStatus;
use super::when;

/// An alert of a board.
#[derive(Clone, Debug, Serialize)]
pub struct Alert {
    /// What it is about, such as `copied_card`.
    pub kind: String,
    /// Whether the cluster is not well while it lasts.
    pub failure: bool,
    /// What is wrong.
    pub text: String,
    /// When it began, in UTC.
    pub since: String,
    /// The board's name.
    #[serde(skip)]
    pub board: String,
    /// When it began.
    #[serde(skip)]
    pub raised: BoardTimestamp,
    /// When it ended, if it has.
    #[serde(skip)]
    pub cleared: Option<BoardTimestamp>,
}

/// A moment that a board reports.
#[derive(Clone, Copy, Debug)]
pub struct BoardTimestamp {
    /// By the board's clock, which gives the same value whenever it is asked.
    pub on_board: Micros,
    /// By this machine's, in milliseconds since 1970.
    pub unix_ms: u64,
}

impl Alert {
    fn new(board: String, alert: &alerts::Alert, now: Micros) -> Self {
        let timestamp = |on_board| BoardTimestamp {
            on_board,
            unix_ms: own_ms().saturating_sub(now.since(on_board).0 / 1_000),
        };
        let raised = timestamp(alert.raised_at);
        Self {
            kind: alert.kind.to_string(),
            failure: alert.is_failure,
            text: alert.text.to_string(),
            since: when::rfc3339(raised.unix_ms),
            board,
            raised,
            cleared: alert.cleared_at.map(timestamp),
        }
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.board, self.text)
    }
}

/// The alerts of all boards and witnesses that answer, also those that have ended. Older releases report none.
///
/// # Errors
/// The network is broken.
pub fn ask_all(client: &mut Session, view: &ClusterView) -> Result<Vec<Alert>, Failure> {
    let boards = view.state.boards().map(|(board, _)| board);
    let boards: Vec<BoardId> = boards.filter(|it| view.report(*it).is_some()).collect();
    let mut all = Vec::new();
    for board in boards {
        for index in 0..=u8::MAX {
            let page = client.query(board, &ServiceMessage::AskAlert { index }, |it| match it {
                ServiceMessage::Alert { index: of, page } if of == index => {
                    whole::<AlertPage>(page).ok()
                }
                _ => None,
            })?;
            let Some((alert, now)) = page.and_then(|it| Some((it.alert?, it.now))) else {
                break;
            };
            all.push(Alert::new(view.board_name(board), &alert, now));
        }
    }
    Ok(all)
}

impl ClusterStatus {
    /// Adds the alerts that last: failures as troubles, the others as notes.
    ///
    /// # Errors
    /// The network is broken.
    pub fn ask_alerts(&mut self, client: &mut Session, view: &ClusterView) -> Result<(), Failure> {
        let all = ask_all(client, view)?;
        for alert in all.into_iter().filter(|it| it.cleared.is_none()) {
            self.well &= !alert.failure;
            match alert.failure {
                true => self.troubles.push(alert.to_string()),
                false => self.notes.push(alert.to_string()),
            }
            if let Some(row) = self.boards.iter_mut().find(|it| it.name == alert.board) {
                row.alerts.push(alert);
            }
        }
        Ok(())
    }
}
