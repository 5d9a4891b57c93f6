//! The wording of messages.

use std::collections::BTreeSet;

use hearth_client::ids::PhaseId;
use hearth_client::status::ClusterStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::findings::{Finding, guest_named};
use super::kind::{Kind, Severity};

const MAX_TITLE_BYTES: usize = 200;
/// Mail allows 998 bytes in a line.
const MAX_LINE_BYTES: usize = 600;
/// The lines that list trouble. With the advice and the date, a message stays below ntfy's 4,096 bytes.
const MAX_LIST_BYTES: usize = 2_400;
/// The most pieces of advice.
const MAX_ADVICE: usize = 2;

/// What a notification says.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NotificationText")]
pub struct Message {
    pub kind: Kind,
    pub severity: Severity,
    /// One line.
    pub title: String,
    /// What is wrong and what to do, as lines of plain text.
    pub text: String,
    /// Whether the cluster was well; `null` if that is not known.
    pub well: Option<bool>,
    /// The boards concerned.
    pub boards: BTreeSet<String>,
    /// The guests concerned.
    pub guests: BTreeSet<String>,
}

/// A finding with its history.
pub struct Item<'a> {
    pub finding: &'a Finding,
    pub occurrences: u32,
    pub is_flapping: bool,
}

impl Item<'_> {
    fn line(&self, status: Option<&ClusterStatus>) -> String {
        let (finding, text) = (self.finding, &self.finding.text);
        if finding.kind == Kind::GuestFailedOver {
            let row = status.and_then(|it| guest_named(it, finding.guest.as_deref()));
            return match row.map(|it| (it.phase_id, &it.board)) {
                Some((PhaseId::Running, Some(board))) => format!("{text}, and now runs on {board}"),
                Some((PhaseId::Starting, Some(board))) => {
                    format!("{text}, and is starting on {board}")
                }
                _ => format!("{text}, and does not run now"),
            };
        }
        let because = self.finding.reason.as_ref().map(|it| format!(": {it}"));
        self.counted(text) + &because.unwrap_or_default()
    }

    fn counted(&self, text: &str) -> String {
        match self.occurrences {
            0 | 1 => text.into(),
            count => format!("{text} ({count} times)"),
        }
    }

    fn advice(&self) -> String {
        let board = self.finding.board.as_deref().unwrap_or("the board");
        let guest = self.finding.guest.as_deref().unwrap_or("GUEST");
        let advice = self.finding.kind.advice().replace("{board}", board);
        format!("What to do: {}", advice.replace("{guest}", guest))
    }
}

impl Message {
    /// Control characters in `title` and `lines` become spaces, so that no name can start a line or a header.
    pub fn new(kind: Kind, title: &str, lines: &[String]) -> Self {
        let lines: Vec<_> = lines
            .iter()
            .map(|it| one_line(it, MAX_LINE_BYTES))
            .collect();
        Self {
            kind,
            severity: kind.severity(),
            title: one_line(title, MAX_TITLE_BYTES),
            text: lines.join("\n"),
            well: None,
            boards: BTreeSet::new(),
            guests: BTreeSet::new(),
        }
    }

    /// Reports `items`, of which the first names the message.
    pub fn of_trouble(items: &[Item<'_>], status: Option<&ClusterStatus>) -> Option<Self> {
        let first = items.first()?;
        let kind = first.finding.kind;
        let again = if first.is_flapping { ", again" } else { "" };
        let title = match items.iter().filter(|it| it.finding.kind == kind).count() - 1 {
            0 => format!("{}{again}", first.finding.title),
            more => format!("{}{again} (and {more} more)", first.finding.title),
        };
        let mut lines = list(items.iter().map(|it| it.line(status)));
        let mut advised: Vec<_> = items.iter().collect();
        advised.dedup_by_key(|it| it.finding.kind);
        // What a lost board has caused needs no advice of its own.
        advised.retain(|it| it.finding.kind == kind || !kind.is_widespread());
        lines.push(String::new());
        lines.extend(advised.iter().take(MAX_ADVICE).map(|it| it.advice()));
        if first.is_flapping {
            lines.push("This comes and goes. The next message follows when it has stayed away for a while.".into());
        }
        Some(Self::new(kind, &title, &lines).concerning(items, status))
    }

    /// Reports that `over` has ended, and the `failovers` that it has caused since it was reported.
    pub fn of_recovery(
        over: &[Item<'_>],
        failovers: &[Item<'_>],
        status: Option<&ClusterStatus>,
        is_well: bool,
    ) -> Self {
        let (kind, title) = match over.iter().min_by_key(|it| it.finding.kind) {
            Some(first) if !is_well => {
                (Kind::Resolved, format!("resolved: {}", first.finding.title))
            }
            _ => (Kind::Well, "the cluster is well again".into()),
        };
        let ended = over
            .iter()
            .map(|it| format!("resolved: {}", it.counted(&it.finding.title)));
        let all_well =
            is_well.then(|| "every guest that should run does, with all its copies".into());
        let remaining = status
            .iter()
            .flat_map(|it| &it.troubles)
            .map(|it| format!("still wrong: {it}"));
        let failovers = failovers.iter().map(|it| it.line(status));
        let lines = list(ended.chain(failovers).chain(all_well).chain(remaining));
        Self::new(kind, &title, &lines).concerning(over, status)
    }

    fn concerning(mut self, items: &[Item<'_>], status: Option<&ClusterStatus>) -> Self {
        self.well = status.map(|it| it.well);
        for item in items {
            self.boards.extend(item.finding.board.clone());
            self.guests.extend(item.finding.guest.clone());
        }
        self
    }
}

/// As many of the lines as fit, and a count of the others.
fn list(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines: Vec<_> = lines
        .map(|it| one_line(&format!("- {it}"), MAX_LINE_BYTES))
        .collect();
    let mut bytes = 0;
    let fitting = lines.iter().take_while(|it| {
        bytes += it.len() + 1;
        bytes <= MAX_LIST_BYTES
    });
    let fitting = fitting.count();
    let omitted = lines.split_off(fitting).len();
    lines.extend((omitted > 0).then(|| format!("- and {omitted} more: see `hearth status`")));
    lines
}

/// `text` without anything that ends a line, cut to `max_bytes`.
pub fn one_line(text: &str, max_bytes: usize) -> String {
    let mut line = text.replace(
        |it: char| it.is_control() || matches!(it, '\u{2028}' | '\u{2029}'),
        " ",
    );
    if line.len() > max_bytes {
        let end = line.floor_char_boundary(max_bytes - '…'.len_utf8());
        line.replace_range(end.., "…");
    }
    line
}
