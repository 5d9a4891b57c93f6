//! The commands `completions` and `manual`: shell completions and manual pages, generated from the tool's help.

#[cfg(test)]
mod reference;

use std::fmt;
use std::fs;
use std::path::PathBuf;

use hearth_common::report::Failure;
use serde::Serialize;

/// Print a shell's completion script for this tool.
#[derive(clap::Args)]
pub struct Completions {
    /// The shell. Save the output in its completions folder.
    shell: clap_complete::Shell,
}

impl Completions {
    /// Prints them for the tool whose command line is `command`.
    pub fn print(&self, mut command: clap::Command) {
        clap_complete::generate(self.shell, &mut command, "hearth", &mut std::io::stdout());
    }
}

/// Write this tool's manual pages, one for each command.
#[derive(clap::Args)]
pub struct Pages {
    /// The output folder, created if missing. `man hearth` looks in ~/.local/share/man/man1.
    folder: PathBuf,
}

/// What was written.
#[derive(Debug, Serialize)]
pub struct Written {
    folder: PathBuf,
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the manual is in {}: hearth.1 is its first page",
            self.folder.display()
        )
    }
}

impl Pages {
    /// Writes them for the tool whose command line is `command`.
    ///
    /// # Errors
    /// The folder cannot be written to.
    pub fn write(&self, command: clap::Command) -> Result<Written, Failure> {
        let folder = &self.folder;
        fs::create_dir_all(folder)
            .and_then(|()| clap_mangen::generate_to(command, folder))
            .map_err(|error| Failure::file("write to", folder, error))?;
        Ok(Written {
            folder: folder.clone(),
        })
    }
}

/// Asserts that the file at `path` holds `text`. With `HEARTH_UPDATE_DOCS` set, it writes the file instead.
#[cfg(test)]
#[track_caller]
pub fn assert_current(path: &str, text: &str) {
    if std::env::var_os("HEARTH_UPDATE_DOCS").is_some() {
        fs::write(path, text).expect("the file written");
    }
    let kept = fs::read_to_string(path).unwrap_or_default();
    let difference = kept.lines().zip(text.lines()).find(|(old, new)| old != new);
    assert!(
        kept == text,
        "{path} is out of date; run `HEARTH_UPDATE_DOCS=1 cargo test -p hearth --lib`\n{difference:#?}"
    );
}
