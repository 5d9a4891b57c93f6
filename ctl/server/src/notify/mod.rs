//! Tells people of trouble. `docs/internals/server.md` has the design.
//!
//! | module | does |
//! |---|---|
//! | `kind`, `findings`, `inbox` | say what is worth a message |
//! | `reporter` | decides when, and gathers one cause's effects |
//! | `message`, `format` | word it, and give it a target's form |
//! | `outbox`, `courier`, `send` | keep it, and try until it is delivered |
//! | `watcher` | the thread that joins them |

mod courier;
mod findings;
mod format;
mod inbox;
mod kind;
mod message;
mod outbox;
mod reporter;
mod send;
#[cfg(test)]
mod tests;
mod watcher;

use hearth_client::{Code, Result};
use hearth_pack::Outline;
use hearth_pack::notify::NotifyTarget;
use serde::Serialize;

use crate::clock::now_ms;
use crate::limits::DELIVERY_TIMEOUT;
use format::Notification;
use kind::Kind;
use message::Message;

pub use courier::TargetStatus;
pub use findings::Finding;
pub use inbox::Inbox;
pub use outbox::{Delivery, Outbox};
pub use watcher::start;

/// What has become of a test message.
#[derive(Debug, Serialize)]
pub struct TestedTarget {
    /// The name of the `[[notify]]`.
    pub name: String,
    /// Its kind.
    pub kind: &'static str,
    /// Why it has not taken the message; `None` if it has.
    pub trouble: Option<String>,
}

/// Sends a test message to each `[[notify]]`, or to the one called `only`. It needs neither a server nor the boards.
///
/// # Errors
/// The configuration has no such target. One that fails is part of the answer.
pub fn test_notifications(outline: &Outline, only: Option<&str>) -> Result<Vec<TestedTarget>> {
    let all = &outline.notify.targets;
    if all.is_empty() {
        return Err(Code::Configuration.error(
            "the configuration has no [[notify]]: add one, such as kind = \"ntfy\" with url_file = \"phone.url\"",
        ));
    }
    let chosen: Vec<_> = all
        .iter()
        .filter(|it| only.is_none_or(|name| it.name == name))
        .collect();
    if let (Some(name), []) = (only, &chosen[..]) {
        let names: Vec<_> = all.iter().map(|it| it.name.as_str()).collect();
        return Err(Code::NotFound.error(format!(
            "no [[notify]] is called {name}; there are: {}",
            names.join(", ")
        )));
    }
    let text =
        "This is a test. While `hearth serve` runs, the cluster's trouble is reported here.".into();
    let message = Message::new(Kind::Test, "notifications work", &[text]);
    let now = now_ms().cast_unsigned();
    let notification = Notification::new(outline.cluster.to_string(), None, now, message);
    let test = |target: &NotifyTarget| TestedTarget {
        name: target.name.clone(),
        kind: target.channel.kind(),
        trouble: send::send(&target.channel, &notification, DELIVERY_TIMEOUT)
            .err()
            .map(|it| it.trouble),
    };
    Ok(chosen.into_iter().map(test).collect())
}
