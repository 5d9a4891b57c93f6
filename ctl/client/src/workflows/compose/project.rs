//! The files of a project, from a folder or from a request.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::Digest;
use hearth_init_protocol::project::{
    Bundle, COMPOSE_FILES, Entry, Files, MAX_NAME_BYTES, MAX_PATH_BYTES, MAX_PROJECT_BYTES,
    MAX_PROJECT_ENTRIES, Order, too_large,
};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

use crate::{Client, Code, Error, Result};

/// These digits of a digest tell two versions apart, and do not help to confirm a guessed secret by much.
const VERSION_DIGITS: usize = 12;

/// A Compose project. Its files hold secrets, so they are never printed or serialised.
#[derive(Clone, PartialEq, Eq, JsonSchema)]
#[schemars(with = "ProjectTexts")]
pub struct ComposeProject {
    pub(crate) bundle: Bundle,
    /// Where it was read from.
    pub(crate) folder: Option<PathBuf>,
}

/// A project's files as text.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ProjectTexts {
    /// The project's name.
    name: String,
    /// The text of each file by its path in the project's folder, such as `compose.yaml` and `.env`.
    files: BTreeMap<String, String>,
    /// Files that were sent earlier stay, although they are not among these.
    #[serde(default)]
    partial: bool,
}

impl ComposeProject {
    /// Reads a project's folder, or the one that has this Compose file. The project is named after the folder.
    ///
    /// # Errors
    /// It has no Compose file, is too large, has a link that leads out of it, or holds the client's configuration.
    pub fn read(client: &Client, path: &Path) -> Result<Self> {
        let mut folder = path
            .canonicalize()
            .map_err(|it| Error::file("read", path, it))?;
        if COMPOSE_FILES.iter().any(|it| folder.ends_with(it)) {
            folder.pop();
        }
        let invalid = |why: &str| Code::InvalidRequest.error(format!("{} {why}", path.display()));
        if !COMPOSE_FILES.iter().any(|it| folder.join(it).is_file()) {
            return Err(invalid(
                "is no folder with a compose.yaml or docker-compose.yml: name the project's folder",
            ));
        }
        if client
            .config()
            .path
            .canonicalize()
            .is_ok_and(|it| it.starts_with(&folder))
        {
            return Err(invalid(
                "has the cluster's configuration, and its key must not reach a guest: give the project a folder of its own",
            ));
        }
        let mut reader = Reader {
            root: &folder,
            files: Files::new(),
            bytes: 0,
        };
        reader.read_folder(&folder, "")?;
        let project = Self::checked(name_of(&folder), reader.files, false)?;
        Ok(Self {
            folder: Some(folder),
            ..project
        })
    }

    /// A project of text files. If it is `partial`, they are laid over those that were sent last.
    ///
    /// # Errors
    /// Its name or a path is invalid, it is too large, or it has no Compose file.
    pub fn from_texts(name: &str, files: BTreeMap<String, String>, partial: bool) -> Result<Self> {
        let entry = |(path, text): (String, String)| {
            let contents = Some(text.into_bytes());
            (
                path,
                Entry {
                    mode: 0o644,
                    contents,
                },
            )
        };
        Self::checked(name.into(), files.into_iter().map(entry).collect(), partial)
    }

    fn checked(name: String, files: Files, is_partial: bool) -> Result<Self> {
        let mut bundle = Bundle {
            name,
            files,
            is_partial,
            ..Bundle::default()
        };
        bundle
            .check()
            .map_err(|why| Code::InvalidRequest.error(why))?;
        let digest = Digest(Sha256::digest(Order::Up(bundle.clone()).encode()).into());
        bundle.version = format!("{:.VERSION_DIGITS$}", digest.to_string());
        Ok(Self {
            bundle,
            folder: None,
        })
    }

    /// Its name in the guest.
    pub fn name(&self) -> &str {
        &self.bundle.name
    }
}

/// The name of the project in a folder, by Compose's own rule.
pub(super) fn name_of(folder: &Path) -> String {
    let name = folder
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let kept = name
        .chars()
        .filter(|it| it.is_ascii_alphanumeric() || "-_".contains(*it));
    kept.skip_while(|it| "-_".contains(*it))
        .take(MAX_NAME_BYTES)
        .collect()
}

struct Reader<'a> {
    /// It has no links.
    root: &'a Path,
    files: Files,
    bytes: usize,
}

impl Reader<'_> {
    fn read_folder(&mut self, folder: &Path, prefix: &str) -> Result<()> {
        for entry in fs::read_dir(folder).map_err(|it| Error::file("read", folder, it))? {
            let entry = entry.map_err(|it| Error::file("read", folder, it))?;
            let (path, name) = (entry.path(), entry.file_name());
            let refuse =
                |why: &str| Err(Code::InvalidRequest.error(format!("{} {why}", path.display())));
            let Some(name) = name.to_str() else {
                return refuse("has a name that is not UTF-8: rename it");
            };
            if name == ".git" {
                continue;
            }
            let target = path
                .canonicalize()
                .ok()
                .filter(|it| it.starts_with(self.root));
            let Some(target) =
                target.filter(|it| !folder.starts_with(it) && prefix.len() < MAX_PATH_BYTES)
            else {
                return refuse(
                    "is a link that leads out of the project's folder, in a circle or nowhere: put a copy in its place",
                );
            };
            let unreadable = |error| Error::file("read", &path, error);
            let metadata = target.metadata().map_err(unreadable)?;
            let mut contents = None;
            if metadata.is_file() {
                let (file, left) = (
                    File::open(&target).map_err(unreadable)?,
                    MAX_PROJECT_BYTES - self.bytes,
                );
                let read = file
                    .take(left as u64 + 1)
                    .read_to_end(contents.insert(Vec::new()));
                self.bytes += read.map_err(unreadable)?;
            } else if !metadata.is_dir() {
                continue;
            }
            if self.bytes > MAX_PROJECT_BYTES || self.files.len() == MAX_PROJECT_ENTRIES {
                return refuse(&format!(
                    "does not fit, since {}. Move the app's data out of the folder, and copy it in over the network",
                    too_large()
                ));
            }
            let mode = metadata.permissions().mode() & 0o777;
            self.files
                .insert(format!("{prefix}{name}"), Entry { mode, contents });
            if metadata.is_dir() {
                self.read_folder(&target, &format!("{prefix}{name}/"))?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for ComposeProject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ComposeProject").field(&self.name()).finish()
    }
}

impl Serialize for ComposeProject {
    /// Writes only its name. Reading that fails, which is better than a project without files.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([("name", self.name())])
    }
}

impl<'de> Deserialize<'de> for ComposeProject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = ProjectTexts::deserialize(deserializer)?;
        Self::from_texts(&texts.name, texts.files, texts.partial).map_err(serde::de::Error::custom)
    }
}
