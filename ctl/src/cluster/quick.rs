//! `hearth up` where there is no description yet: in an empty folder it makes one of three boards and a web server.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use hearth_common::report::Failure;
use hearth_lab::carried;

/// The description that a folder's cluster has.
pub const CONFIGURATION: &str = "cluster.toml";
/// The web server beside it.
const GUEST: &str = "web.img";
/// What the first cluster is called, and its lab.
pub const NAME: &str = "home";
/// What is written as [`CONFIGURATION`].
pub const FIRST: &str = include_str!("first.toml");

/// What `up` is to start.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice {
    /// What this file describes.
    Existing(PathBuf),
    /// A first cluster, which this folder is to have.
    First,
}

/// The description that is given, or named by the variable, or lies in `folder`; a first one for a folder that is empty
/// but for hidden files.
///
/// # Errors
/// There is none, and the folder has something else.
pub fn choose(
    given: Option<&Path>,
    variable: Option<PathBuf>,
    folder: &Path,
) -> Result<Choice, Failure> {
    if let Some(named) = given.map(Path::to_path_buf).or(variable) {
        return Ok(Choice::Existing(named));
    }
    let own = folder.join(CONFIGURATION);
    if own.exists() {
        return Ok(Choice::Existing(own));
    }
    // This folder is the empty path, which cannot be read.
    let entries = fs::read_dir(Path::new(".").join(folder))
        .map_err(|error| Failure::file("read", folder, error))?;
    let mut names = entries.filter_map(|entry| Some(entry.ok()?.file_name()));
    match names.find(|name| !name.as_encoded_bytes().starts_with(b".")) {
        None => Ok(Choice::First),
        Some(_) => Err(Failure::Trouble(format!(
            "there is no {CONFIGURATION} in this folder: `hearth up FILE` starts what FILE describes. \
             To begin, go to an empty folder: mkdir first && cd first && hearth up"
        ))),
    }
}

/// The web server that a first cluster has.
///
/// # Errors
/// The program was built without it.
pub fn guest() -> Result<&'static [u8], Failure> {
    carried::web_guest().ok_or_else(|| {
        Failure::Trouble(
            "this program carries no guest to begin with: build it with `scripts/build`, or describe your own in cluster.toml".into(),
        )
    })
}

/// Writes a first cluster's files into `folder`, with that `description`; their names.
///
/// # Errors
/// The folder cannot be written to; then it is as it was.
pub fn write(folder: &Path, configuration: &str) -> Result<[&'static str; 2], Failure> {
    let guest = guest()?;
    // The description comes last: where it is, all is.
    write_new(&folder.join(GUEST), guest)?;
    write_new(&folder.join(CONFIGURATION), configuration.as_bytes())
        .inspect_err(|_| drop(fs::remove_file(folder.join(GUEST))))?;
    Ok([CONFIGURATION, GUEST])
}

/// Writes a file that is not there yet, or leaves none.
fn write_new(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let trouble = |error| Failure::file("write", path, error);
    let mut file = File::create_new(path).map_err(trouble)?;
    file.write_all(bytes).map_err(|error| {
        // What is half there would not be taken for a guest.
        let _ = fs::remove_file(path);
        trouble(error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_is_looked_for_before_one_is_made() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let described = |file: &Path| Choice::Existing(file.into());
        fs::write(folder.join(".hidden"), "").unwrap();
        assert_eq!(choose(None, None, folder).unwrap(), Choice::First);

        fs::write(folder.join("notes"), "").unwrap();
        let Err(Failure::Trouble(trouble)) = choose(None, None, folder) else {
            panic!("a folder with something else in it was taken");
        };
        assert!(trouble.contains("`hearth up FILE`"), "{trouble}");

        let own = folder.join(CONFIGURATION);
        fs::write(&own, "").unwrap();
        assert_eq!(choose(None, None, folder).unwrap(), described(&own));
        let variable = PathBuf::from("variable.toml");
        let named = choose(None, Some(variable.clone()), folder).unwrap();
        assert_eq!(named, described(&variable));
        let given = Path::new("given.toml");
        let named = choose(Some(given), Some(variable), folder).unwrap();
        assert_eq!(named, described(given));
    }

    #[test]
    fn nothing_is_written_over_and_nothing_half_left() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(CONFIGURATION);
        write_new(&path, b"one").unwrap();
        assert!(write_new(&path, b"two").is_err());
        assert_eq!(fs::read(&path).unwrap(), b"one");
    }
}
