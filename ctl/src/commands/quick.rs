//! The quick start: in an empty folder, `hearth up` creates a configuration with three boards and a web server.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use hearth_client::{Code, Error, Result};
use hearth_common::private::git;
use hearth_lab::carried;

/// The default name of a configuration.
pub const CONFIGURATION: &str = "cluster.toml";
/// The file name of the web server's image.
const GUEST: &str = "web.img";
/// The name of the quick start's cluster and lab.
pub const NAME: &str = "home";
/// The quick start's configuration.
pub const FIRST: &str = include_str!("first.toml");

/// What `up` starts.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice {
    /// The configuration in this file.
    Existing(PathBuf),
    /// The quick start, which has yet to be written.
    First,
}

/// Chooses the `given` configuration, or that of the environment variable, or that in `folder`. If there is none, the
/// folder must be empty except for hidden files.
pub fn choose(given: Option<&Path>, variable: Option<PathBuf>, folder: &Path) -> Result<Choice> {
    if let Some(named) = given.map(Path::to_path_buf).or(variable) {
        return Ok(Choice::Existing(named));
    }
    let own = folder.join(CONFIGURATION);
    if own.exists() {
        return Ok(Choice::Existing(own));
    }
    // The current folder is the empty path, which `read_dir` does not accept.
    let entries = fs::read_dir(Path::new(".").join(folder))
        .map_err(|error| Error::file("read", folder, error))?;
    let mut names = entries.filter_map(|entry| Some(entry.ok()?.file_name()));
    match names.find(|name| !name.as_encoded_bytes().starts_with(b".")) {
        None => Ok(Choice::First),
        Some(_) => Err(Code::NotFound.error(text!(
            "there is no {CONFIGURATION} in this folder: `hearth up FILE` starts what \
             FILE describes. To begin, go to an empty folder: mkdir first && cd first && \
             hearth up"
        ))),
    }
}

/// The web server's image, if this program was built with it.
pub fn guest() -> Result<&'static [u8]> {
    carried::web_guest().ok_or_else(|| {
        Code::NotFound.error(
            "this program carries no guest to begin with: build it with `scripts/build`, \
             or describe your own in cluster.toml",
        )
    })
}

/// Writes `configuration` and the web server into `folder`, and returns the files' names. After a failure the folder is
/// unchanged.
pub fn write(folder: &Path, configuration: &str) -> Result<[&'static str; 2]> {
    let guest = guest()?;
    // The configuration comes last, so that its presence means that everything is there.
    write_new(&folder.join(GUEST), guest)?;
    write_new(&folder.join(CONFIGURATION), configuration.as_bytes())
        .inspect_err(|_| drop(fs::remove_file(folder.join(GUEST))))?;
    // If this fails, the first command that writes a secret tries again, and says why.
    let _ = git::protect_configuration(&folder.join(CONFIGURATION));
    Ok([CONFIGURATION, GUEST])
}

/// Writes a new file completely or not at all.
fn write_new(path: &Path, bytes: &[u8]) -> Result<()> {
    let trouble = |error| Error::file("write", path, error);
    let mut file = File::create_new(path).map_err(trouble)?;
    file.write_all(bytes).map_err(|error| {
        // A truncated file must not be mistaken for a guest.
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
        let Err(Error {
            message: trouble, ..
        }) = choose(None, None, folder)
        else {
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
