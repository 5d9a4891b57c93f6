//! `hearth backup files` and `hearth backup get`.

use std::path::{Path, PathBuf};

use hearth_backup::{BrowseRequest, Selection};
use hearth_client::Result;

use super::repository::RepositoryOptions;
use crate::commands::{Output, cancel_on_interrupt};
use crate::render::time::{FORMATS, LocalTime, TimeSpec};

/// List a folder in a guest's backup. It needs e2fsprogs, and not the boards.
///
/// It reads ext4, on a whole volume or in a partition. A container's files have the paths that the container sees,
/// but those that it has left as they are in its image are not listed.
#[derive(clap::Args)]
#[command(after_long_help = FORMATS)]
pub struct List {
    /// The guest.
    guest: String,
    /// The folder or file, as the guest names it.
    #[arg(default_value = "/")]
    path: PathBuf,
    #[command(flatten)]
    source: Source,
}

/// Fetch a file or folder from a guest's backup. It needs e2fsprogs, and not the boards.
///
/// The files belong to you, and keep their permissions and times. Devices, and links that lead out of the folder, are
/// left out.
#[derive(clap::Args)]
#[command(after_long_help = FORMATS)]
pub struct Get {
    /// The guest.
    guest: String,
    /// The file or folder, as `hearth backup files` shows it.
    path: PathBuf,
    /// What to call it here, or a folder that exists to put it into.
    #[arg(long, value_name = "PATH", default_value = ".")]
    to: PathBuf,
    /// Replace a file that exists.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    source: Source,
}

#[derive(clap::Args)]
struct Source {
    /// The backup's number, as `hearth backup list` shows it; by default the newest.
    #[arg(long)]
    number: Option<u32>,
    /// The newest backup from before this time.
    #[arg(long, value_name = "TIME", conflicts_with = "number")]
    before: Option<TimeSpec>,
    /// A Compose guest's project. The path then begins in its folder, or with --volume in that volume of it.
    #[arg(long, value_name = "NAME")]
    project: Option<String>,
    /// The guest's volume, if several have ext4; by default the first.
    #[arg(long)]
    volume: Option<String>,
    /// The partition, counted from the start of the volume; by default the largest with ext4.
    #[arg(long, value_name = "NUMBER")]
    partition: Option<usize>,
    #[command(flatten)]
    repository: RepositoryOptions,
}

impl Source {
    fn request(&self, guest: &str, path: &Path) -> BrowseRequest {
        let mut request = BrowseRequest::new(guest, path);
        request.backup = Selection {
            number: self.number,
            before: self
                .before
                .as_ref()
                .map(|it| it.resolve(&LocalTime::now()) / 1000),
        };
        request.project.clone_from(&self.project);
        request.volume.clone_from(&self.volume);
        request.partition = self.partition;
        request
    }
}

impl List {
    pub fn run(&self) -> Result<Output> {
        let store = self.source.repository.store()?;
        cancel_on_interrupt()?;
        Ok(Output::of(&store.list_files(
            &self.source.request(&self.guest, &self.path),
        )?))
    }
}

impl Get {
    pub fn run(&self) -> Result<Output> {
        let (store, request) = (
            self.source.repository.store()?,
            self.source.request(&self.guest, &self.path),
        );
        cancel_on_interrupt()?;
        let fetched = store.get_files(&request, &self.to, self.force)?;
        Ok(Output::of(&fetched).failed_if(!fetched.failed.is_empty()))
    }
}
