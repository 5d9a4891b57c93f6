//! The configuration's text in the cluster, for whoever has the key and nothing else.
//!
//! It is one small image, which the boards copy and archive like firmware. `keep` uploads it, and `pull` writes it
//! back with the files that it names. `references` finds those in the text.

mod keep;
mod pull;
mod references;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use keep::keep;
pub use pull::{PullRequest, Pulled, pull};

/// The version of [`Bundle`].
const FORMAT: u32 = 1;

/// What the image holds, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Bundle {
    format: u32,
    /// The text of `cluster.toml`.
    configuration: String,
    /// The text of `cluster.lock`.
    lock: Option<String>,
    /// The files that the configuration cannot be read without, by their paths as it writes them.
    files: BTreeMap<String, KeptFile>,
}

/// Where a file's contents are.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeptFile {
    /// In the cluster's image with this SHA-256.
    Image(String),
    /// Here.
    Text(String),
}
