//! Plans that can be stored, or sent to another process, before they are executed.
//!
//! Such a plan holds the request and the losses that the user has seen, and none of the conclusions that planning drew
//! from the cluster. Executing it repeats every check, and refuses if anything else would now be lost.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::loss::Loss;
use crate::{Code, Done, Preview, Text, Wait};

/// A request, and what carrying it out does and destroys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Planned<R> {
    /// What was asked for.
    pub request: R,
    /// What will be done, one sentence each.
    pub steps: Vec<Text>,
    /// Everything that the execution may destroy or roll back.
    pub destroys: Vec<Loss>,
}

impl<R> Planned<R> {
    /// A plan that permits no loss, for callers that have nobody to show one to. The execution still makes all checks.
    pub fn lossless(request: R) -> Self {
        Self {
            request,
            steps: Vec::new(),
            destroys: Vec::new(),
        }
    }

    /// The same steps and losses for another form of the request.
    pub fn map_request<T>(self, convert: impl FnOnce(R) -> T) -> Planned<T> {
        Planned {
            request: convert(self.request),
            steps: self.steps,
            destroys: self.destroys,
        }
    }

    pub(crate) fn to_preview(&self) -> Preview {
        Preview {
            steps: self.steps.clone(),
            destroys: self.destroys.iter().map(|it| it.text.clone()).collect(),
        }
    }
}

/// The default of `wait` in requests that wait unless told otherwise.
pub(crate) fn wait_unlimited() -> Wait {
    Wait::Unlimited
}

/// The answer of an operation that reports the guest's state when it is cancelled.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Cancellable<T> {
    /// The operation ran to its end.
    Complete(T),
    /// It was cancelled, and has cleaned up.
    Cancelled(Done),
}

impl<T> Cancellable<T> {
    pub(crate) fn cancelled(state: impl fmt::Display) -> Self {
        Self::Cancelled(Done {
            complete: Some(false),
            code: Some(Code::Cancelled),
            ..Done::new(format!("cancelled: {state}"))
        })
    }
}
