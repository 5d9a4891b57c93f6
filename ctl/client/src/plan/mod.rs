//! Changes in two steps: a plan that can be shown, and its execution.

pub(crate) mod batch;
pub mod executor;
mod identity;
pub(crate) mod loss;
pub(crate) mod planned;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Client, Code, Result, Text, Waited};

/// A change that has passed its checks. Making a plan changes nothing, and neither does dropping it.
pub trait Plan {
    /// The answer of the execution.
    type Output;

    /// Describes what the execution would do.
    fn preview(&self) -> Preview;

    /// Makes the change, with the progress sink and cancel token of the client's environment.
    ///
    /// A wait that times out or is cancelled is not an error if the change stays in effect: the answer says so.
    ///
    /// # Errors
    /// The cluster refuses or does not answer, or has changed so that the plan no longer applies.
    fn execute(self, client: &mut Client) -> Result<Self::Output>;
}

/// What a plan would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The changes, in order.
    pub steps: Vec<Text>,
    /// What would be lost for good. An operator should confirm this first.
    pub destroys: Vec<Text>,
}

impl Preview {
    /// A single step that destroys nothing.
    pub fn step(text: impl Into<Text>) -> Self {
        Self {
            steps: vec![text.into()],
            destroys: Vec::new(),
        }
    }
}

/// The answer of a change that has no further data to return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Done {
    /// What was done, in words.
    pub done: Text,
    /// Whether the change has taken full effect. Absent if the request did not wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete: Option<bool>,
    /// `timeout` or `cancelled`, if that is what ended the wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// What was still pending when the wait ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<Text>,
}

impl Done {
    /// The answer of a request that did not wait.
    pub fn new(done: impl Into<Text>) -> Self {
        Self {
            done: done.into(),
            complete: None,
            code: None,
            waits_for: Vec::new(),
        }
    }

    /// The answer after a wait, with the sentence for a `complete` or an `incomplete` change.
    pub(crate) fn after(
        waited: Waited,
        complete: impl Into<Text>,
        incomplete: impl Into<Text>,
    ) -> Self {
        let code = waited.code();
        match waited {
            Waited::Complete => Self {
                complete: Some(true),
                ..Self::new(complete)
            },
            Waited::Cancelled(waits_for) | Waited::TimedOut(waits_for) => Self {
                done: incomplete.into(),
                complete: Some(false),
                code,
                waits_for,
            },
        }
    }

    /// The answer of a request that did `done` and then waited for `goal`.
    pub(crate) fn with_goal(done: Text, goal: &str, waited: Waited) -> Self {
        Self::after(
            waited,
            text!("{done}\n{goal}"),
            text!("{done}\nthe cluster keeps trying; still missing:"),
        )
    }
}

/// Returns "what now -> wanted" if the two differ.
pub(crate) fn difference<T: PartialEq + std::fmt::Display>(
    what: &str,
    now: T,
    wanted: T,
) -> Option<String> {
    (now != wanted).then(|| format!("{what} {now} -> {wanted}"))
}
