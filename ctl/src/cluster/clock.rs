//! The time of day between this tool and boards: it tells them its machine's, and learns what they go by.

use std::time::Duration;

use cluster_proto::ids::{BoardId, Span};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::time::{Source, TimeOfDay, is_time};
use hearth_common::report::Failure;
use lab_clock::{Instant, instant};
use serde::{Serialize, Serializer};

use super::session::{BoardReport, Session};

/// The first version of the protocol in which boards know the time of day.
pub const QUERIES_SINCE: u8 = 6;
/// How long a board is waited for that is asked.
const TIMEOUT: Duration = Duration::from_millis(300);
/// Between two questions.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What the cluster takes the time for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterTime {
    /// Who told it: `ntp`, `witness` or `tool`; nothing if nobody has.
    #[serde(serialize_with = "code")]
    pub source: Option<Source>,
    /// By how much it is ahead of this machine's clock, milliseconds.
    pub ahead_ms: i64,
}

/// A source, for programs.
fn code<S: Serializer>(source: &Option<Source>, to: S) -> Result<S::Ok, S::Error> {
    let code = source.map(|source| match source {
        Source::Ntp => "ntp",
        Source::Witness => "witness",
        Source::Tool => "tool",
    });
    code.serialize(to)
}

/// What this machine's clock says, milliseconds since 1970.
pub fn own_ms() -> u64 {
    u64::try_from(instant::since_epoch().as_millis()).unwrap_or(u64::MAX)
}

impl Session {
    /// Tells those who have answered what this machine's clock says. They take it if they know nothing better. A clock
    /// that was never set says nothing.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn send_time(&mut self, reports: &[Option<BoardReport>]) -> Result<(), Failure> {
        let (unix_ms, source, age) = (own_ms(), Source::Tool, Span(0));
        if !is_time(unix_ms) {
            return Ok(());
        }
        let time = Some(TimeOfDay {
            unix_ms,
            source,
            age,
        });
        for (at, report) in reports.iter().enumerate() {
            let speaks = report.as_ref().map_or(0, |report| report.status.speaks);
            if speaks >= QUERIES_SINCE {
                // A description has at most 16.
                self.send(BoardId(at as u8), &ServiceMessage::Time { time })?;
            }
        }
        Ok(())
    }

    /// What time a board goes by; nothing if it does not answer.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn cluster_time(&mut self, board: BoardId) -> Result<Option<ClusterTime>, Failure> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            self.send(board, &ServiceMessage::AskTime {})?;
            let again = Instant::now() + POLL_INTERVAL;
            while Instant::now() < again {
                let left = again.saturating_duration_since(Instant::now());
                let Some((from, bytes)) = self.receive(left)? else {
                    continue;
                };
                if let Ok(ServiceMessage::Time { time }) = ServiceMessage::get(&bytes)
                    && from == board
                {
                    return Ok(Some(ClusterTime::of(time, own_ms())));
                }
            }
        }
        Ok(None)
    }
}

impl ClusterTime {
    fn of(time: Option<TimeOfDay>, own: u64) -> Self {
        let ahead = time.map_or(0, |time| i128::from(time.unix_ms) - i128::from(own));
        Self {
            source: time.map(|time| time.source),
            // Boards know no time beyond 2100.
            ahead_ms: i64::try_from(ahead).unwrap_or(i64::MAX),
        }
    }
}
