//! Waits for a change to take effect, by polling the cluster.

use std::time::Duration;

use cluster_proto::limits::{DISK_TIMEOUT, STALLS_IN_A_ROW};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Client, ClusterView, Code, Progress, Result, Text};

/// The pause between two polls.
pub const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How often an item is reported again while only its progress changes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a board may take for something that needs its disk, which may stall more than once.
pub(crate) const DISK_WAIT: Duration = Duration::from_micros(STALLS_IN_A_ROW * DISK_TIMEOUT.0);

/// Whether a request waits for its effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// Return as soon as the cluster has accepted the change.
    #[default]
    No,
    /// Wait until it has taken effect, or the wait is cancelled.
    Unlimited,
    /// Wait for at most this many seconds.
    Seconds(u64),
}

impl Wait {
    /// Whether to wait at all.
    pub fn waits(self) -> bool {
        self != Self::No
    }

    /// The limit of the wait, if it has one.
    pub fn timeout(self) -> Option<Duration> {
        match self {
            Self::Seconds(seconds) => Some(Duration::from_secs(seconds)),
            Self::No | Self::Unlimited => None,
        }
    }
}

/// How a wait has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Waited {
    /// Nothing is pending any more.
    Complete,
    /// The caller cancelled while this was pending.
    Cancelled(Vec<Text>),
    /// The time ran out while this was pending.
    TimedOut(Vec<Text>),
}

impl Waited {
    /// Why the wait ended early, if it did.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Complete => None,
            Self::Cancelled(_) => Some(Code::Cancelled),
            Self::TimedOut(_) => Some(Code::Timeout),
        }
    }
}

/// Polls the cluster until `pending` returns an empty list. A cluster that does not answer counts as pending, since
/// it may be electing a leader.
pub fn wait_until(
    client: &mut Client,
    timeout: Option<Duration>,
    pending: &mut dyn FnMut(&ClusterView) -> Vec<Text>,
) -> Result<Waited> {
    wait_asking(client, timeout, &mut |_, view| Ok(pending(view)))
}

/// Like [`wait_until`], for a `pending` that has to query boards. Its errors end the wait.
pub fn wait_asking(
    client: &mut Client,
    timeout: Option<Duration>,
    pending: &mut impl FnMut(&mut Client, &ClusterView) -> Result<Vec<Text>>,
) -> Result<Waited> {
    wait_for(client, timeout, &mut |client| match client.view() {
        Ok(view) => pending(client, &view),
        Err(error) => Ok(vec![error.message]),
    })
}

/// Calls `pending` until it returns an empty list or an error. Each new item is reported as [`Progress::Waiting`].
pub fn wait_for(
    client: &mut Client,
    timeout: Option<Duration>,
    pending: &mut dyn FnMut(&mut Client) -> Result<Vec<Text>>,
) -> Result<Waited> {
    let deadline = client.deadline(timeout.unwrap_or(Duration::MAX));
    let mut reported = Reported::default();
    let stopwatch = client.stopwatch();
    loop {
        let items = pending(client)?;
        if items.is_empty() {
            return Ok(Waited::Complete);
        }
        for text in reported.update(&items, stopwatch.elapsed()) {
            (client.progress)(Progress::Waiting { text });
        }
        if deadline.has_passed() {
            return Ok(Waited::TimedOut(items));
        }
        if client.pause(POLL_INTERVAL) {
            return Ok(Waited::Cancelled(items));
        }
    }
}

/// The pending items as they were last reported, and when.
#[derive(Default)]
struct Reported(Vec<(Text, Duration)>);

impl Reported {
    /// Returns the items to report. One whose progress, in its closing parentheses, has changed is not new.
    fn update(&mut self, items: &[Text], now: Duration) -> Vec<Text> {
        fn subject(text: &Text) -> &str {
            let parts = text
                .as_str()
                .strip_suffix(')')
                .and_then(|it| it.rsplit_once(" ("));
            parts.map_or(text.as_str(), |it| it.0)
        }
        let (earlier, mut due) = (std::mem::take(&mut self.0), Vec::new());
        for item in items {
            let known = earlier.iter().find(|(text, at)| {
                text == item || (subject(text) == subject(item) && now < *at + PROGRESS_INTERVAL)
            });
            due.extend(known.is_none().then(|| item.clone()));
            self.0.push(known.cloned().unwrap_or((item.clone(), now)));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_progress_is_reported_every_few_seconds_and_a_new_item_at_once() {
        let mut reported = Reported::default();
        for (second, item, is_due) in [
            (0, "web is migrating (9 MB left)", true),
            (1, "web is migrating (8 MB left)", false),
            (5, "web is migrating (4 MB left)", true),
            (6, "db is migrating (9 MB left)", true),
            (60, "db is migrating (9 MB left)", false),
        ] {
            let due = reported.update(&[item.into()], Duration::from_secs(second));
            assert_eq!(due.len(), usize::from(is_due), "{item} at {second} s");
        }
    }
}
