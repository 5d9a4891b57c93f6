//! The settings that came after [`Settings`] was released. That struct may gain no field, so they are stored as JSON in
//! one entry of its `env`, under a name that no variable can have.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::settings::Settings;

const ENTRY: &str = "hearth extras";

/// The most bytes in all supplied files. In Base64 they take two thirds of the settings disk.
pub const MAX_SUPPLIED_BYTES: usize = 128 << 10;

/// Further choices of the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Extras {
    /// The image is Docker's engine, and runs Compose projects.
    pub is_compose: bool,
    /// The staged update of those projects that the guest may try. Any other one is discarded.
    pub update: Option<String>,
    /// The URL of a [share](crate::share::Share) for each path at which one is mounted.
    pub shares: BTreeMap<String, String>,
    /// Files that the container gets before it starts, by their paths.
    pub files: BTreeMap<String, SuppliedFile>,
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

impl Extras {
    /// Those of `settings`.
    pub fn of(settings: &Settings) -> Self {
        let json = settings.env.get(ENTRY);
        json.and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_default()
    }

    /// Replaces those of `settings`. The defaults leave no trace, so a guest without extras keeps its settings' digest.
    pub fn store(&self, settings: &mut Settings) {
        settings.env.remove(ENTRY);
        if *self != Self::default() {
            let json = serde_json::to_string(self).expect("all keys are strings");
            settings.env.insert(ENTRY.into(), json);
        }
    }
}

/// The `env` of `settings` without the extras.
pub fn plain_variables(settings: &Settings) -> BTreeMap<String, String> {
    let mut variables = settings.env.clone();
    variables.remove(ENTRY);
    variables
}
