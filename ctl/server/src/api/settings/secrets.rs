//! The secrets in requests, and the files in `cluster.secrets/` that they go to.
//!
//! Each gets a new file under a random name, so none is ever overwritten, and no request has a say in a path. The one
//! write of `cluster.toml` then switches to all of them at once.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use hearth_client::settings::Setting;
use hearth_client::{Error, Result};
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tempfile::TempPath;

use crate::limits::MAX_SECRET_BYTES;
use crate::state::create_private_folder;

/// One line of text that no answer, task or log repeats.
#[derive(JsonSchema)]
pub struct Secret(String);

impl<'de> Deserialize<'de> for Secret {
    /// The usual error for a value of the wrong type would quote it.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Its file also has a line feed.
        let is_line = |text: &str| {
            (1..MAX_SECRET_BYTES).contains(&text.trim().len()) && !text.contains(char::is_control)
        };
        match Value::deserialize(deserializer)? {
            Value::String(text) if is_line(&text) => Ok(Self(text.trim().into())),
            _ => Err(D::Error::custom(format!(
                "a secret is one line of text, shorter than {MAX_SECRET_BYTES} bytes"
            ))),
        }
    }
}

impl Secret {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// The new files of one change. They are deleted unless it [keeps](Self::keep) them.
pub struct SecretFiles {
    folder: PathBuf,
    files: Vec<TempPath>,
}

impl SecretFiles {
    pub fn beside(configuration: &Path) -> Self {
        Self {
            folder: configuration.with_extension("secrets"),
            files: Vec::new(),
        }
    }

    /// Writes a file that only this user can read, and returns its path as the configuration has to name it.
    pub fn add(&mut self, prefix: &str, suffix: &str, text: &str) -> Result<Setting> {
        create_private_folder(&self.folder)?;
        let write = || -> io::Result<TempPath> {
            let mut file = tempfile::Builder::new()
                .prefix(prefix)
                .suffix(suffix)
                .tempfile_in(&self.folder)?;
            writeln!(file, "{text}")?;
            file.as_file().sync_all()?;
            File::open(&self.folder)?.sync_all()?;
            Ok(file.into_temp_path())
        };
        let path = write().map_err(|error| Error::file("write to", &self.folder, error))?;
        let name = path.file_name().unwrap_or_default().display().to_string();
        self.files.push(path);
        Ok(path_in(&self.folder, &name))
    }

    pub fn keep(&mut self) {
        for mut file in self.files.drain(..) {
            file.disable_cleanup(true);
        }
    }

    /// Deletes a file if it is in this folder. Others belong to whoever has edited the configuration by hand.
    pub fn delete_if_own(&self, path: &Path) -> Result<()> {
        if path.parent() != Some(&self.folder) || !path.exists() {
            return Ok(());
        }
        fs::remove_file(path).map_err(|error| Error::file("delete", path, error))
    }
}

/// The path of something in a folder beside the configuration. It is relative, so that both can be moved together.
pub fn path_in(folder: &Path, name: &str) -> Setting {
    let folder = folder.file_name().unwrap_or_default();
    Setting::Text(format!("{}/{name}", folder.display()))
}
