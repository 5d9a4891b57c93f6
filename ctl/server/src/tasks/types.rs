//! A task as the API shows it.

use hearth_client::{Preview, Progress};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::ApiError;
use crate::limits::MAX_TASK_MESSAGES;

/// How far a task is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// It is being planned or carried out.
    Running,
    /// It has a `plan`, has changed nothing, and continues only when it is confirmed.
    AwaitingConfirmation,
    /// The change has taken effect.
    Succeeded,
    /// It has ended short of its goal, or has found damage: `result` says what is so.
    Incomplete,
    /// It was refused, or has failed: `error` says why.
    Failed,
    /// It was cancelled, or not confirmed in time. What the cluster had accepted stays in effect.
    Cancelled,
    /// The server ended while it ran. What the cluster had accepted stays in effect.
    Interrupted,
}

impl TaskState {
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Running | Self::AwaitingConfirmation)
    }
}

/// What a task is doing now.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// The activity in words.
    pub text: String,
    /// How much is done, from 0 to 100, if that is known.
    pub percent: Option<u8>,
    /// The same in bytes.
    pub bytes: Option<u64>,
}

/// A change to the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Task {
    /// Its number.
    pub id: u32,
    /// The `operationId` of the route that has started it.
    pub operation: String,
    /// What it does, in words.
    pub title: String,
    /// The guest that it concerns.
    pub guest: Option<String>,
    /// The board that it concerns.
    pub board: Option<String>,
    /// The token that has started it.
    pub by: String,
    /// The request, with the names from its path and the defaults of the route.
    pub request: Value,
    pub state: TaskState,
    /// When it started, in milliseconds since 1970.
    pub started_unix_ms: i64,
    /// When it ended.
    pub ended_unix_ms: Option<i64>,
    /// What it does and destroys, once that is known.
    pub plan: Option<Preview>,
    /// What it is doing now.
    pub activity: Option<Activity>,
    /// Its last steps and remarks, the oldest first.
    pub messages: Vec<String>,
    /// The answer, as the matching command prints it with `--json`.
    pub result: Option<Value>,
    /// Why it has failed.
    pub error: Option<ApiError>,
}

impl Task {
    /// Takes a progress event, and returns whether a user would see a difference. `tidy` rewrites its text.
    pub fn advance(&mut self, event: Progress, tidy: impl Fn(&str) -> String) -> bool {
        let describe = |text: &str| Activity {
            text: tidy(text),
            percent: None,
            bytes: None,
        };
        let activity = match event {
            Progress::Step { text } | Progress::Note { text } => {
                if self.messages.len() == MAX_TASK_MESSAGES {
                    self.messages.remove(0);
                }
                self.messages.push(tidy(text.trim()));
                return true;
            }
            Progress::Waiting { text } => Some(describe(&text)),
            Progress::Status { text, .. } => Some(describe(&text)),
            Progress::Transfer {
                label,
                percent,
                bytes,
            } => Some(Activity {
                percent: u8::try_from(percent).ok(),
                bytes: Some(bytes),
                ..describe(&label)
            }),
            Progress::Ended { .. } => None,
        };
        std::mem::replace(&mut self.activity, activity) != self.activity
    }
}
