//! Tells from a command's operands whether it is meant for a disk or for the running cluster.

use std::path::Path;

use hearth_client::volumes::volume_name;
use hearth_client::{Code, Result};
use storage::VolumeName;

use crate::commands::Target;

#[derive(clap::Args)]
pub struct OnBoards {
    /// The board whose disk is meant; may be given several times. Otherwise the boards of the volume's guest.
    #[arg(long = "board", value_name = "BOARD", value_delimiter = ',')]
    pub boards: Vec<String>,
    #[command(flatten)]
    pub target: Target,
}

impl OnBoards {
    /// Passes `disk` through, unless boards were named as well.
    pub fn offline<'a>(&self, disk: Option<&'a Path>) -> Option<&'a Path> {
        if disk.is_some() && !self.boards.is_empty() {
            needs_cluster("--board");
        }
        disk
    }
}

pub fn needs_cluster(option: &str) -> ! {
    usage_error(&format!(
        "{option} is for the boards of a running cluster: leave out the disk"
    ))
}

/// Interprets the arguments `[DISK] NAME`.
pub fn named<'a>(first: &'a Path, name: Option<&VolumeName>) -> (Option<&'a Path>, VolumeName) {
    if let Some(name) = name {
        return (Some(first), name.clone());
    }
    let text = first.to_str().unwrap_or_default();
    let name = volume_name(text).unwrap_or_else(|why| {
        usage_error(&format!(
            "{text:?} is no name for a volume of a running cluster: {why}. On a disk \
             whose board is off, the name comes after the disk"
        ))
    });
    (None, name)
}

/// Interprets the arguments `[DISK] NAME FILE`.
pub fn named_file<'a>(
    first: &'a Path,
    second: &'a Path,
    third: Option<&'a Path>,
) -> (Option<&'a Path>, VolumeName, &'a Path) {
    let Some(file) = third else {
        return (None, named(first, None).1, second);
    };
    let name = volume_name(second.to_str().unwrap_or_default());
    let name =
        name.unwrap_or_else(|why| usage_error(&format!("{second:?} is no volume's name: {why}")));
    (Some(first), name, file)
}

/// Exits as clap does for an invalid command line.
pub fn usage_error(why: &str) -> ! {
    clap::Error::raw(clap::error::ErrorKind::ValueValidation, format!("{why}\n")).exit()
}

/// Catches a board's name in the place of a disk, which means that the running cluster was intended.
pub fn existing_disk(disk: &Path) -> Result<&Path> {
    let name = disk.to_str().and_then(VolumeName::new);
    match name.filter(|_| !disk.exists()) {
        Some(name) => Err(Code::NotFound.error(text!(
            "there is no disk {name}; on a board of that name, in a running cluster: \
             `hearth volume list`, and `--board {name}` for the other commands"
        ))),
        None => Ok(disk),
    }
}
