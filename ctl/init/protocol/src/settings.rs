//! The settings disk: JSON, followed by zeros.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The most JSON that the disk holds.
pub const MAX_SETTINGS_BYTES: usize = 256 << 10;

/// What the operator has chosen. It names no guest, so that clones and a group's members share it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The image as the operator has named it, which `update` resolves again.
    pub reference: String,
    /// The digest to which that is pinned, as `sha256:…`.
    pub digest: String,
    /// The image before the last update, which going back returns to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousImage>,
    /// Replaces ENTRYPOINT, and then CMD does not apply.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces CMD.
    pub command: Option<Vec<String>>,
    /// Replaces USER.
    pub user: Option<String>,
    /// Variables that override the image's and the `secrets`.
    pub env: BTreeMap<String, String>,
    /// The variables of the environment file.
    pub secrets: Secrets,
    /// Absolute paths that are kept like the image's VOLUMEs.
    pub volumes: Vec<String>,
    /// The time from STOPSIGNAL to SIGKILL, if it is not the init's default.
    pub stop_timeout_ms: Option<u64>,
    /// Random text if there are `secrets`, so that they cannot be guessed from the disk's digest.
    pub salt: String,
}

/// An image that an update has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousImage {
    /// Its former [`Settings::reference`].
    pub reference: String,
    /// Its former [`Settings::digest`].
    pub digest: String,
}

/// Variables whose values are never shown.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets(pub BTreeMap<String, String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Settings {
    /// The start of the disk; `None` if that would exceed [`MAX_SETTINGS_BYTES`].
    pub fn to_disk(&self) -> Option<Vec<u8>> {
        let json = serde_json::to_vec(self).ok()?;
        (json.len() <= MAX_SETTINGS_BYTES).then_some(json)
    }

    /// Reads the start of a disk. A failure has no reason, since that could quote a secret.
    pub fn from_disk(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes.split(|it| *it == 0).next()?).ok()
    }
}
