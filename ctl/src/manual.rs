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
