//! The configuration's text in the cluster, for whoever has the key and nothing else.
//!
//! It is one small image, which the boards copy and archive like firmware. `keep` uploads it, and `pull` writes it
//! back with the files that it names. `references` finds those in the text. Until then, a board has it `packaged`.
//!
//! With a server guest, several folders share it. Each `folder` then knows its ancestor, `incoming` and `merge` work
//! out what it lacks, `ancestry` keeps it from undoing that, and `follow` is the server's side.

mod ancestry;
mod folder;
mod follow;
mod incoming;
mod keep;
mod merge;
mod packaged;
mod pull;
mod references;

use std::collections::BTreeMap;

use cluster_proto::manifest::Digest;
use serde::{Deserialize, Serialize};
use toml_edit::{DocumentMut, TomlError};

use crate::{ClusterView, Code, Result};

pub use ancestry::{PushPlan, check_shareable, plan_push, pull_changes};
pub(crate) use ancestry::{check_current, require_current};
pub use folder::write;
pub(crate) use follow::{export, import};
pub use follow::{follow, is_followed};
pub use incoming::Merged;
pub(crate) use keep::{keep, keep_ahead, keep_for_server};
pub use keep::{share, unshare};
pub use pull::{PullRequest, Pulled, pull};

/// The version of [`Bundle`].
const FORMAT: u32 = 1;

/// What the image holds, as JSON.
#[derive(Clone, Serialize, Deserialize)]
struct Bundle {
    format: u32,
    /// The text of `cluster.toml`.
    configuration: String,
    /// The text of `cluster.lock`.
    lock: Option<String>,
    /// The files that the configuration cannot be read without, by their paths as it writes them.
    files: BTreeMap<String, KeptFile>,
    /// The secret files of backups and notifications, likewise. Only a configuration that is shared has this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secrets: Option<BTreeMap<String, String>>,
}

impl Bundle {
    /// The contents of a file that is no image.
    fn text(&self, name: &str) -> Option<&str> {
        match self.files.get(name) {
            Some(KeptFile::Text(text)) => Some(text),
            _ => self.secrets.as_ref()?.get(name).map(String::as_str),
        }
    }
}

/// A bundle with its image.
struct Kept {
    bundle: Bundle,
    bytes: Vec<u8>,
    /// The SHA-256 of `bytes`.
    digest: String,
}

impl Kept {
    /// The configuration's number according to its lock, or 0.
    fn edition(&self) -> u32 {
        let lock: toml_edit::DocumentMut = self
            .bundle
            .lock
            .as_deref()
            .unwrap_or_default()
            .parse()
            .unwrap_or_default();
        let edition = lock.get("edition").and_then(|it| it.as_integer());
        edition.and_then(|it| it.try_into().ok()).unwrap_or(0)
    }

    fn decode(bytes: Vec<u8>) -> Result<Self> {
        let bundle = serde_json::from_slice(&bytes)
            .ok()
            .filter(|it: &Bundle| it.format == FORMAT);
        let later = || {
            Code::Unsupported
                .error("a later release of Hearth has stored the configuration: use that")
        };
        Ok(Self {
            bundle: bundle.ok_or_else(later)?,
            digest: hearth_pack::digest(&bytes).to_string(),
            bytes,
        })
    }
}

fn kept_digest(view: &ClusterView) -> Option<String> {
    view.state.configuration().map(|it| Digest(*it).to_string())
}

fn parse(text: &str) -> Result<DocumentMut> {
    text.parse().map_err(|error: TomlError| {
        Code::Configuration.error(format!(
            "a configuration or its lock is not TOML: {}",
            error.message()
        ))
    })
}

/// Where a file's contents are.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeptFile {
    /// In the cluster's image with this SHA-256.
    Image(String),
    /// Here.
    Text(String),
}
