//! The settings disk: JSON, followed by zeros.
//!
//! A guest keeps its init until it is updated, and the disk's digest tells whether its settings have changed. So equal
//! settings must always give the same bytes. For that reason four fields are stored as JSON in one entry of `env`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The most JSON that the disk holds.
pub const MAX_SETTINGS_BYTES: usize = 256 << 10;
/// The most bytes in all supplied files. In Base64 they take two thirds of the settings disk.
pub const MAX_SUPPLIED_BYTES: usize = 128 << 10;

/// The entry of the stored `env` that holds the [`NestedFields`]. No variable can have this name.
const NESTED_ENTRY: &str = "hearth extras";

/// What the operator has chosen. It names no guest, so that clones and a group's members share it.
///
/// Only [`Self::to_disk`] and [`Self::from_disk`] encode all fields.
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
    /// The image is Docker's engine, and runs Compose projects.
    #[serde(skip)]
    pub is_compose: bool,
    /// The staged update of those projects that the guest may try. Any other one is discarded.
    #[serde(skip)]
    pub update: Option<String>,
    /// The URL of a [share](crate::share::Share) for each path at which one is mounted.
    #[serde(skip)]
    pub shares: BTreeMap<String, String>,
    /// Files that the container gets before it starts, by their paths.
    #[serde(skip)]
    pub files: BTreeMap<String, SuppliedFile>,
}

/// The stored form of those fields of [`Settings`]. It is left out if all have their defaults.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NestedFields {
    is_compose: bool,
    update: Option<String>,
    shares: BTreeMap<String, String>,
    files: BTreeMap<String, SuppliedFile>,
}

/// A file that the operator supplies. It may hold secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuppliedFile {
    mode: u32,
    base64: String,
}

impl SuppliedFile {
    /// A file with these contents and permissions.
    pub fn new(bytes: &[u8], mode: u32) -> Self {
        Self {
            mode: mode & 0o777,
            base64: STANDARD.encode(bytes),
        }
    }

    /// Its contents.
    pub fn bytes(&self) -> Vec<u8> {
        STANDARD.decode(&self.base64).unwrap_or_default()
    }

    /// Its permissions.
    pub fn mode(&self) -> u32 {
        self.mode & 0o777
    }
}

impl fmt::Debug for SuppliedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SuppliedFile")
    }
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
        let mut stored = self.clone();
        let nested = NestedFields {
            is_compose: stored.is_compose,
            update: stored.update.take(),
            shares: std::mem::take(&mut stored.shares),
            files: std::mem::take(&mut stored.files),
        };
        stored.env.remove(NESTED_ENTRY);
        if nested != NestedFields::default() {
            let json = serde_json::to_string(&nested).ok()?;
            stored.env.insert(NESTED_ENTRY.into(), json);
        }
        let json = serde_json::to_vec(&stored).ok()?;
        (json.len() <= MAX_SETTINGS_BYTES).then_some(json)
    }

    /// Reads the start of a disk. A failure has no reason, since that could quote a secret.
    pub fn from_disk(bytes: &[u8]) -> Option<Self> {
        let mut stored: Self = serde_json::from_slice(bytes.split(|it| *it == 0).next()?).ok()?;
        let nested = match stored.env.remove(NESTED_ENTRY) {
            Some(json) => serde_json::from_str(&json).ok()?,
            None => NestedFields::default(),
        };
        Some(Self {
            is_compose: nested.is_compose,
            update: nested.update,
            shares: nested.shares,
            files: nested.files,
            ..stored
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk in the format of 0.2.0, with this `env`.
    fn disk(env: &str) -> Vec<u8> {
        let before =
            r#""reference":"app","digest":"sha256:1","entrypoint":null,"command":null,"user":null"#;
        let after = r#""secrets":{},"volumes":[],"stop_timeout_ms":null,"salt":"""#;
        format!(r#"{{{before},"env":{{{env}}},{after}}}"#).into_bytes()
    }

    #[test]
    fn stored_settings_keep_their_bytes() {
        let plain = disk(r#""A":"1""#);
        assert_eq!(Settings::from_disk(&plain).unwrap().to_disk(), Some(plain));

        let nested = r#"{"is_compose":true,"update":null,"shares":{"/a":"nfs://nas/a"},"files":{"/b":{"mode":384,"base64":"aGk="}}}"#;
        let stored = disk(&format!(r#""A":"1","hearth extras":{nested:?},"z":"2""#));
        let settings = Settings::from_disk(&stored).unwrap();
        assert!(settings.is_compose && settings.env.keys().eq(["A", "z"]));
        assert_eq!(settings.shares["/a"], "nfs://nas/a");
        assert_eq!(settings.files["/b"], SuppliedFile::new(b"hi", 0o600));
        assert_eq!(settings.to_disk(), Some(stored));
    }

    #[test]
    fn damaged_nested_fields_are_an_error() {
        assert_eq!(Settings::from_disk(&disk(r#""hearth extras":"{""#)), None);
    }
}
