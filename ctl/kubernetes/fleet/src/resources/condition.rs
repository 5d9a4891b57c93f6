//! Conditions, as Kubernetes' own objects have them.

use hearth_client::clock::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Now;

/// The type of the condition that says whether an object is as its spec asks.
pub const READY: &str = "Ready";
/// The type of the condition that says whether a guest or service has all its sites.
pub const PLACED: &str = "Placed";

/// One aspect of an object's state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The aspect.
    pub r#type: String,
    /// Whether it holds.
    pub status: ConditionStatus,
    /// Why, in one word.
    pub reason: String,
    /// The same as a sentence.
    pub message: String,
    /// When `status` last changed.
    #[schemars(extend("format" = "date-time"))]
    pub last_transition_time: String,
    /// The `metadata.generation` that it was judged by.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    /// It does.
    True,
    /// It does not.
    False,
    /// Nobody can tell.
    #[default]
    Unknown,
}

/// The condition of that type.
pub fn condition<'a>(conditions: &'a [Condition], r#type: &str) -> Option<&'a Condition> {
    conditions.iter().find(|it| it.r#type == r#type)
}

impl Condition {
    /// A condition without a time.
    pub fn new(r#type: &str, status: ConditionStatus, reason: &str, message: String) -> Self {
        Self {
            r#type: r#type.into(),
            status,
            reason: reason.into(),
            message,
            ..Self::default()
        }
    }

    /// Gives it the time of the `earlier` one of its type if that has the same status, and otherwise the present time.
    #[must_use]
    pub fn following(self, earlier: &[Self], now: Now) -> Self {
        let same = condition(earlier, &self.r#type).filter(|it| it.status == self.status);
        Self {
            last_transition_time: same.map_or_else(
                || rfc3339(now.unix_ms),
                |it| it.last_transition_time.clone(),
            ),
            ..self
        }
    }
}
