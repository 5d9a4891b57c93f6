//! The events by which a long operation reports how far it is.

use std::sync::Arc;

use crate::Text;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Receives progress events, on the thread that runs the operation.
pub type ProgressSink = Arc<dyn Fn(Progress) + Send + Sync>;

/// An event of a running operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Progress {
    /// A step has begun or ended.
    Step {
        /// The step.
        text: Text,
    },
    /// The operator should know this, though it does not stop the operation.
    Note {
        /// The remark.
        text: Text,
    },
    /// The operation has begun to wait for something.
    Waiting {
        /// What it waits for.
        text: Text,
    },
    /// A transfer has advanced. This may come for every frame, so a sink should limit how often it draws.
    Transfer {
        /// The activity's name.
        label: String,
        /// How much is done, from 0 to 100.
        percent: u64,
        /// The same in bytes.
        bytes: u64,
    },
    /// An activity of unknown length has advanced. The text replaces the previous one.
    Status {
        /// The activity's name.
        label: String,
        /// Its present state.
        text: String,
    },
    /// No more `transfer` or `status` events follow for an activity, whether it has succeeded or not.
    Ended {
        /// The activity's name.
        label: String,
    },
}

/// Reports the progress of one activity, and its end when dropped.
pub struct Meter {
    pub(crate) label: String,
    pub(crate) sink: ProgressSink,
}

impl Meter {
    /// Reports that `done` of `total` bytes are done.
    pub fn show_part(&self, done: u64, total: u64) {
        self.show(done * 100 / total.max(1), done);
    }

    /// Reports a percentage, and the bytes that it stands for.
    pub fn show(&self, percent: u64, bytes: u64) {
        (self.sink)(Progress::Transfer {
            label: self.label.clone(),
            percent: percent.min(100),
            bytes,
        });
    }

    /// Reports the present state in words.
    pub fn status(&self, text: impl Into<String>) {
        (self.sink)(Progress::Status {
            label: self.label.clone(),
            text: text.into(),
        });
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        (self.sink)(Progress::Ended {
            label: std::mem::take(&mut self.label),
        });
    }
}
