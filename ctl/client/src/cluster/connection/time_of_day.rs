//! Boards have no battery-backed clock. The client offers them its time of day, and reads which one they use.

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::time::{Source, TimeOfDay, is_time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::view::BoardReport;
use crate::base::ids::identifiers;
use crate::{Client, Result};

identifiers! {
    /// Where a cluster has its time of day from.
    TimeSource from Source {
        Ntp = "ntp",
        Witness = "witness",
        Tool = "tool",
    }
}

/// The cluster's time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterTime {
    /// Its source. Absent if the boards do not know the time.
    pub source: Option<TimeSource>,
    /// How far it is ahead of the client's clock, in milliseconds.
    pub ahead_ms: i64,
}

impl Client {
    /// Offers the time to the boards that have answered, unless this clock was never set. They take it if they have
    /// no better source. The server guest offers none, since it has its time from them.
    pub(super) fn send_time(&mut self, reports: &[Option<BoardReport>]) -> Result<()> {
        let unix_ms = self.unix_ms();
        if !is_time(unix_ms) || self.is_inside_cluster() {
            return Ok(());
        }
        let time = Some(TimeOfDay {
            unix_ms,
            source: Source::Tool,
            age: Span(0),
        });
        for (board, report) in (0..).map(BoardId).zip(reports) {
            if report.is_some() {
                self.send(board, &ServiceMessage::Time { time })?;
            }
        }
        Ok(())
    }

    /// Reads a board's time of day; `None` if it does not answer.
    pub(crate) fn cluster_time(&mut self, board: BoardId) -> Result<Option<ClusterTime>> {
        let reply = self.query(
            board,
            &ServiceMessage::AskTime {},
            |message| match message {
                ServiceMessage::Time { time } => Some(time),
                _ => None,
            },
        )?;
        Ok(reply.map(|time| {
            let ahead = time.map_or(0, |it| i128::from(it.unix_ms) - i128::from(self.unix_ms()));
            ClusterTime {
                source: time.map(|it| it.source.into()),
                // Boards accept no time beyond 2100, so this fits.
                ahead_ms: i64::try_from(ahead).unwrap_or(i64::MAX),
            }
        }))
    }
}
