//! The files of a Compose project, and the commands of `hearth-compose`, which the tool runs in the guest by `exec`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The name under which a Compose guest has the init.
pub const PROGRAM: &str = "hearth-compose";
/// The most bytes in a project's files.
pub const MAX_PROJECT_BYTES: usize = 8 << 20;
/// The most files and folders of a project.
pub const MAX_PROJECT_ENTRIES: usize = 2_000;
/// The most projects of one guest. With their failures, they fit into a report.
pub const MAX_PROJECTS: usize = 32;
/// The longest name of a project.
pub const MAX_NAME_BYTES: usize = 40;
/// The longest path within a project.
pub const MAX_PATH_BYTES: usize = 512;
/// The longest encoded [`Order`].
pub const MAX_ORDER_BYTES: usize = 4 * MAX_PROJECT_BYTES;
/// The names by which Compose finds a project's file, in its order.
pub const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
/// What the engine's HEALTHCHECK says until an update has passed.
pub const ON_TRIAL: &str = "an update is being tried";
/// The exit code of an [`Order::Stage`] that has found nothing new.
pub const NOTHING_NEW: u8 = 10;
/// The exit code of an order whose files have a mistake. Any other failure has 1.
pub const MISTAKE: u8 = 11;

/// A file or folder.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its permissions.
    pub mode: u32,
    /// `None` for a folder.
    pub contents: Option<Vec<u8>>,
}

/// Entries by their relative paths. They hold secrets, and so are not `Debug`.
pub type Files = BTreeMap<String, Entry>;

/// A project as it is sent.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The project's name.
    pub name: String,
    /// Identifies these files to their sender.
    pub version: String,
    /// Its files and folders.
    pub files: Files,
    /// Files that were sent earlier stay although they are not among these.
    pub is_partial: bool,
    /// The files that are written even if the app has changed them.
    pub replace: BTreeSet<String>,
}

/// The files in a guest that a bundle would cost, each with its present size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChanges {
    /// Those that the bundle no longer has.
    pub deleted: BTreeMap<String, u64>,
    /// Those that get other contents.
    pub replaced: BTreeMap<String, u64>,
}

impl FileChanges {
    /// Whether no file is lost.
    pub fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.replaced.is_empty()
    }

    /// A file that this deletes or replaces, and `approved` does not.
    pub fn first_beyond(&self, approved: &Self) -> Option<&str> {
        let deleted = self
            .deleted
            .keys()
            .filter(|it| !approved.deleted.contains_key(*it));
        let replaced = self
            .replaced
            .keys()
            .filter(|it| !approved.replaced.contains_key(*it));
        deleted.chain(replaced).next().map(String::as_str)
    }
}

/// What `hearth-compose order` reads from its standard input. It writes its progress and its error to standard error.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Adds or changes a project, and starts it. It fails if that would delete or replace a file.
    Up(Bundle),
    /// Stops a project until its next `Up`.
    Down {
        /// The project.
        project: String,
        /// Deletes its containers, images, folder and volumes.
        with_data: bool,
    },
    /// Prints how many bytes `with_data` would delete.
    Measure(String),
    /// Prints a project's [`Source`] as JSON.
    Show(String),
    /// Restarts a project, or one of its services.
    Restart(String, Option<String>),
    /// Prints the log of the same, with secrets masked.
    Logs {
        /// The project.
        project: String,
        /// One of its services.
        service: Option<String>,
        /// How many lines of each container.
        tail: Option<u32>,
        /// Keeps printing.
        follow: bool,
    },
    /// Pulls newer images, and prepares an update. It changes nothing that runs, and prints what is new, line by line.
    Stage {
        /// The guest tries the update when it boots with this in its [settings](crate::settings::Settings::update).
        id: String,
        /// How long the services then get to become healthy.
        timeout_s: u64,
        /// New files for some projects.
        bundles: Vec<Bundle>,
    },
    /// Prints the [`FileChanges`] of a [digested](Bundle::digested) bundle as JSON.
    Preview(Bundle),
    /// Like `Up`, but it may make these changes.
    Change(Bundle, FileChanges),
}

/// What a user may edit of a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The name of its Compose file.
    pub file: String,
    /// That file's text.
    pub text: String,
    /// The names in its `.env`.
    pub variables: Vec<String>,
}

impl Order {
    /// The bytes for standard input.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("all lengths are known")
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// It is malformed, or names a project or a file in a way that [`Bundle::check`] refuses.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let order = postcard::from_bytes(bytes).map_err(|_| {
            "the guest's init does not know this request: `hearth guest update GUEST --init-only` gives it this tool's"
        })?;
        match &order {
            Self::Up(bundle) | Self::Preview(bundle) | Self::Change(bundle, _) => bundle.check(),
            Self::Stage { bundles, .. } => bundles.iter().try_for_each(Bundle::check),
            Self::Down { project, .. }
            | Self::Measure(project)
            | Self::Show(project)
            | Self::Restart(project, _)
            | Self::Logs { project, .. } => check_name(project),
        }?;
        Ok(order)
    }
}

/// Stands for a file's contents in a comparison.
pub fn digest(contents: &[u8]) -> Vec<u8> {
    Sha256::digest(contents).to_vec()
}

impl Bundle {
    /// A copy with the [`digest`] of each file in place of its contents, which is much quicker to send.
    #[must_use]
    pub fn digested(&self) -> Self {
        let mut copy = self.clone();
        for entry in copy.files.values_mut() {
            entry.contents = entry.contents.as_deref().map(digest);
        }
        copy
    }

    /// Checks its name, paths and size.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn check(&self) -> Result<(), String> {
        check_name(&self.name)?;
        let is_file = |path: &str| self.files.get(path).is_some_and(|it| it.contents.is_some());
        let is_plain = |part: &str| !["", ".", ".."].contains(&part) && !part.contains('\0');
        for path in self.files.keys() {
            let mut parents = path.match_indices('/').map(|it| &path[..it.0]);
            if path.len() > MAX_PATH_BYTES || !path.split('/').all(is_plain) || parents.any(is_file)
            {
                return Err(format!(
                    "{path:.MAX_PATH_BYTES$?} is not a path within the project's folder"
                ));
            }
        }
        if let Some(path) = self.replace.iter().find(|it| !is_file(it)) {
            return Err(format!(
                "{path:?} cannot be replaced: the project has no such file. Give its path within the folder"
            ));
        }
        let sizes = self.files.values().flat_map(|it| &it.contents);
        if sizes.map(Vec::len).sum::<usize>() > MAX_PROJECT_BYTES
            || self.files.len() > MAX_PROJECT_ENTRIES
        {
            return Err(too_large());
        }
        if !self.is_partial && !COMPOSE_FILES.into_iter().any(is_file) {
            return Err(format!(
                "the project {} has no compose.yaml or docker-compose.yml",
                self.name
            ));
        }
        Ok(())
    }
}

/// The error for a project beyond the limits.
pub fn too_large() -> String {
    format!(
        "a project may have {} MiB in {MAX_PROJECT_ENTRIES} files and folders",
        MAX_PROJECT_BYTES >> 20
    )
}

/// Checks a project's name, which is also that of its folder in the guest.
///
/// # Errors
/// A sentence for the user.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = name.len() <= MAX_NAME_BYTES
        && name.bytes().all(is_allowed)
        && name.starts_with(|it: char| it.is_ascii_alphanumeric());
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "a project's name has up to {MAX_NAME_BYTES} lower-case letters, digits, `-` and `_`, and begins with a \
             letter or a digit"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(name: &str, paths: &[&str]) -> Result<(), String> {
        let file = Entry {
            mode: 0o644,
            contents: Some(Vec::new()),
        };
        let bundle = Bundle {
            name: name.into(),
            files: paths
                .iter()
                .map(|it| (it.to_string(), file.clone()))
                .collect(),
            ..Bundle::default()
        };
        Order::decode(&Order::Up(bundle).encode()).map(drop)
    }

    #[test]
    fn no_path_or_name_leads_out_of_the_project() {
        assert_eq!(send("app", &["compose.yaml", "conf/a..b"]), Ok(()));
        for path in ["../x", "/x", "a/../../x", "a//b", ".", "", "compose.yaml/x"] {
            assert!(send("app", &["compose.yaml", path]).is_err(), "{path}");
        }
        for name in ["", "..", ".hearth", "a/b", "-p", "App"] {
            assert!(send(name, &["compose.yaml"]).is_err(), "{name}");
        }
        assert!(
            send("app", &["README"])
                .unwrap_err()
                .contains("no compose.yaml")
        );
    }
}
