//! Boards' alerts: what only a board itself knows to be wrong with it.

use std::fmt;

use cluster_proto::ids::{BoardId, BoardSet, Micros};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::alerts::{self, AlertPage};
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::clock::rfc3339;
use crate::{Advice, Client, ClusterView, Result, Text};

/// An alert of a board.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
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
    pub board: String,
    /// When it began.
    #[serde(skip)]
    pub(crate) raised: BoardTimestamp,
    /// When it ended, if it has.
    #[serde(skip)]
    pub(crate) cleared: Option<BoardTimestamp>,
}

/// A moment that a board reports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BoardTimestamp {
    /// By the board's clock, which gives the same value whenever it is asked.
    pub on_board: Micros,
    /// By this machine's, in milliseconds since 1970.
    pub unix_ms: u64,
}

impl Alert {
    fn new(board: String, unix_ms: u64, alert: &alerts::Alert, now: Micros) -> Self {
        let timestamp = |on_board| BoardTimestamp {
            on_board,
            unix_ms: unix_ms.saturating_sub(now.since(on_board).0 / 1_000),
        };
        let raised = timestamp(alert.raised_at);
        Self {
            kind: alert.kind.to_string(),
            failure: alert.is_failure,
            // Some parts of the kernel do not know their board's name.
            text: alert.text.as_str().replace("BOARD", &board),
            since: rfc3339(raised.unix_ms),
            board,
            raised,
            cleared: alert.cleared_at.map(timestamp),
        }
    }

    /// Its text after the board's name, with the commands that it advises.
    pub fn sentence(&self) -> Text {
        let mut advice = Vec::from(possible_advice(&self.board));
        advice.retain(|it| self.text.contains(&it.to_string()));
        advice.sort_by_key(|it| self.text.find(&it.to_string()));
        Text::from_parts(self.to_string(), advice)
    }

    /// True if it says that its board cannot use its disk now.
    pub(crate) fn is_disk_lost(&self) -> bool {
        self.kind == "disk" && self.cleared.is_none()
    }

    /// The name of the reason, if this is the alert that says why its board restarted.
    pub(crate) fn restart_reason(&self) -> Option<&str> {
        self.kind.strip_prefix(alerts::RESTART_PREFIX)
    }
}

/// All that an alert of `board` can advise. Boards send words, some of which come from a disk, so no other command
/// that they quote counts.
fn possible_advice(board: &str) -> [Advice; 10] {
    [
        advice!("hearth board disks {board}"),
        advice!("hearth board use-disk {board} DISK --adopt"),
        advice!("hearth flash"),
        advice!("hearth flash --update"),
        advice!("hearth reform"),
        advice!("hearth status"),
        advice!("hearth upgrade"),
        advice!("hearth volume check DISK"),
        advice!("hearth volume convert DISK"),
        advice!("hearth volume list"),
    ]
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.board, self.text)
    }
}

/// The alerts of all boards and witnesses that answer, also those that have ended.
pub(crate) fn ask_all(client: &mut Client, view: &ClusterView) -> Result<Vec<Alert>> {
    ask_each(client, view, view.state.boards().map(|it| it.0).collect())
}

/// A sentence for each of these boards that cannot use its disk now.
pub(crate) fn lost_disks(
    client: &mut Client,
    view: &ClusterView,
    boards: BoardSet,
) -> Result<Vec<Text>> {
    let alerts = ask_each(client, view, boards)?;
    let lost = alerts.iter().filter(|it| it.is_disk_lost());
    Ok(lost.map(Alert::sentence).collect())
}

/// A sentence for each of these boards on which a resync waits for space to keep a diverged copy.
pub(crate) fn waiting_resyncs(
    client: &mut Client,
    view: &ClusterView,
    boards: BoardSet,
) -> Result<Vec<Text>> {
    let alerts = ask_each(client, view, boards)?;
    let waiting = alerts
        .iter()
        .filter(|it| it.kind == "resync_waits" && it.cleared.is_none());
    Ok(waiting.map(Alert::sentence).collect())
}

fn ask_each(client: &mut Client, view: &ClusterView, boards: BoardSet) -> Result<Vec<Alert>> {
    let mut all = Vec::new();
    for board in boards.iter().filter(|it| view.answers(*it)) {
        all.extend(ask(client, board, &view.board_name(board))?.unwrap_or_default());
    }
    Ok(all)
}

/// The alerts of one board, which has that name; `None` if it does not answer.
pub(crate) fn ask(client: &mut Client, board: BoardId, name: &str) -> Result<Option<Vec<Alert>>> {
    let mut all = Vec::new();
    for index in 0..=u8::MAX {
        let page =
            client.query_reliably(board, &ServiceMessage::AskAlert { index }, |it| match it {
                ServiceMessage::Alert { index: of, page } if of == index => {
                    whole::<AlertPage>(page).ok()
                }
                _ => None,
            })?;
        let Some(AlertPage { alert, now }) = page else {
            return Ok(None);
        };
        let Some(alert) = alert else { break };
        all.push(Alert::new(name.into(), client.unix_ms(), &alert, now));
    }
    Ok(Some(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(kind: alerts::Kind, cleared_at: Option<Micros>) -> Alert {
        let mut alert = alerts::Alert::new(
            kind,
            Micros(1),
            format_args!("see `hearth board disks BOARD`"),
        );
        alert.cleared_at = cleared_at;
        Alert::new("alpha".into(), 0, &alert, Micros(3))
    }

    #[test]
    fn commands_name_the_board() {
        let alert = reported(alerts::Kind::Disk, None);
        assert_eq!(alert.text, "see `hearth board disks alpha`");
        assert_eq!(
            alert.sentence().advice(),
            [advice!("hearth board disks {}", "alpha")]
        );
    }

    #[test]
    fn a_disks_own_words_are_no_advice() {
        let mut alert = reported(alerts::Kind::Disk, None);
        alert.text = "its USB disk `hearth guest delete db` is missing".into();
        assert_eq!(alert.sentence().advice(), []);
    }

    #[test]
    fn a_disk_is_lost_only_while_its_alert_lasts() {
        assert!(reported(alerts::Kind::Disk, None).is_disk_lost());
        assert!(!reported(alerts::Kind::Disk, Some(Micros(2))).is_disk_lost());
        assert!(!reported(alerts::Kind::DiskErrors, None).is_disk_lost());
    }
}
