//! Works off one target's queue, or sends its heartbeats. Each target has a thread, so a slow one holds up no other.

use std::sync::Mutex;
use std::time::Duration;

use hearth_client::Result;
use hearth_pack::notify::{Channel, NotifyTarget};
use schemars::JsonSchema;
use serde::Serialize;

use super::format::Request;
use super::outbox::Outbox;
use super::send::{fetch, send};
use crate::limits::{FIRST_RETRY, LONGEST_RETRY};
use crate::threads::lock;

/// The pause between two messages. Slack takes one a second.
const PACE: Duration = Duration::from_secs(1);

/// How a `[[notify]]` is doing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TargetStatus {
    /// Its name.
    pub name: String,
    /// `json`, `ntfy`, `slack`, `mail` or `heartbeat`.
    pub kind: &'static str,
    /// The notifications that it has yet to take.
    pub waiting: u32,
    /// Why the last attempt has failed, if it has.
    pub trouble: Option<String>,
}

pub struct Courier {
    pub target: NotifyTarget,
    timeout: Duration,
    /// The failures in a row, and the reason for the last.
    failures: Mutex<Option<(u32, String)>>,
    /// The last notification that the target has taken. A full disk may keep that from being recorded.
    delivered: Mutex<Option<i64>>,
}

impl Courier {
    pub fn new(target: NotifyTarget, timeout: Duration) -> Self {
        Self {
            target,
            timeout,
            failures: Mutex::default(),
            delivered: Mutex::default(),
        }
    }

    /// Makes one attempt if there is anything to send, and returns the pause before the next. `log` gets a line when
    /// the target begins to fail, fails differently, or works again.
    pub fn attempt(&self, outbox: &Outbox, log: impl Fn(&str)) -> Result<Duration> {
        let name = &self.target.name;
        let (outcome, pace) = match &self.target.channel {
            Channel::Heartbeat(interval, endpoint) => (
                fetch(endpoint, &Request::default(), self.timeout),
                *interval,
            ),
            channel => {
                let Some((id, notification)) = outbox.next(name)? else {
                    return Ok(PACE);
                };
                let mut delivered = lock(&self.delivered);
                let outcome = match *delivered == Some(id) {
                    true => Ok(()),
                    false => send(channel, &notification, self.timeout),
                };
                *delivered = outcome.is_ok().then_some(id);
                outbox.record_attempt(id, outcome.as_ref().err())?;
                (outcome, PACE)
            }
        };
        let mut failures = lock(&self.failures);
        let (count, earlier) = failures.take().unzip();
        let Err(failure) = outcome else {
            earlier.inspect(|_| log(&format!("[[notify]] {name} works again")));
            return Ok(pace);
        };
        if earlier.as_ref() != Some(&failure.trouble) {
            log(&format!(
                "[[notify]] {name} fails, and is tried again: {}",
                failure.trouble
            ));
        }
        let count = count.unwrap_or(0);
        *failures = Some((count.saturating_add(1), failure.trouble));
        let pause = FIRST_RETRY
            .saturating_mul(2_u32.saturating_pow(count))
            .min(LONGEST_RETRY);
        Ok(if !self.is_heartbeat() {
            pause
        } else if failure.is_rate_limited {
            // Early retries would keep it over the limit.
            pace
        } else {
            pause.min(pace)
        })
    }

    pub fn is_heartbeat(&self) -> bool {
        matches!(self.target.channel, Channel::Heartbeat(..))
    }

    pub fn status(&self, outbox: &Outbox) -> Result<TargetStatus> {
        Ok(TargetStatus {
            name: self.target.name.clone(),
            kind: self.target.channel.kind(),
            waiting: outbox.waiting(&self.target.name)?,
            trouble: lock(&self.failures).as_ref().map(|it| it.1.clone()),
        })
    }
}
