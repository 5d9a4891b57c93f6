//! The request to apply a configuration, and its answer.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::managers::Unmanaged;
use super::step::ObjectKind;
use crate::Text;

/// Asks to apply the configuration that the client was opened with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(default)]
pub struct ApplyRequest {
    /// Restart the guests that need it, one after another, and replace groups' outdated members.
    pub restart: bool,
    /// Give up when a step makes no progress for this many seconds.
    pub timeout_s: u64,
    /// After the last step, wait until back ends pass the health checks that have changed.
    pub wait: bool,
}

impl ApplyRequest {
    /// The default of `timeout_s`.
    pub const DEFAULT_TIMEOUT_S: u64 = 120;
}

impl Default for ApplyRequest {
    fn default() -> Self {
        Self {
            restart: false,
            timeout_s: Self::DEFAULT_TIMEOUT_S,
            wait: true,
        }
    }
}

/// One difference between the configuration and the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedChange {
    /// The kind of object that changes.
    #[serde(default)]
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
    /// The change as a sentence.
    pub change: Text,
    /// True if it takes effect only when the guest next starts.
    pub at_next_start: bool,
}

impl PlannedChange {
    /// The change, and when it takes effect.
    pub fn text(&self) -> Text {
        let when = if self.at_next_start {
            " (when it starts next; --restart: now)"
        } else {
            ""
        };
        text!("{}{when}", self.change)
    }
}

impl fmt::Display for PlannedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text().fmt(f)
    }
}

/// What was found, and what was done about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// A summary sentence.
    pub done: Text,
    /// What differed.
    pub changes: Vec<PlannedChange>,
    /// True if the changes were made.
    pub applied: bool,
    /// The configuration's edition number.
    pub edition: u32,
    /// What is left to do by hand.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<Text>,
    /// What others manage, which is left alone.
    #[serde(default)]
    pub unmanaged: Vec<Unmanaged>,
    /// Volumes that a guest has used and that no board has any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_volumes: Vec<String>,
}
