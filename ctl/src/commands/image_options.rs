//! The options of commands that take a disk image.

use std::path::{Path, PathBuf};

use hearth_client::{Code, Result};
use hearth_pack::ImageSource;

use crate::render::progress::terminal_environment;

#[derive(clap::Args)]
pub struct ImageOptions {
    /// The SHA-256 digest of an image that is an http(s) URL. It is downloaded once, into ~/.cache/hearth/images.
    #[arg(long, value_name = "DIGEST")]
    sha256: Option<String>,
    /// Store the file byte for byte, even if it looks compressed or like qcow2 or another format.
    #[arg(long)]
    pub raw: bool,
}

impl ImageOptions {
    /// The file that holds `image`.
    pub fn fetch(&self, image: &Path) -> Result<PathBuf> {
        let source = ImageSource::new(image, self.sha256.as_deref())
            .map_err(|it| Code::InvalidRequest.error(it))?;
        terminal_environment().fetch_image(&source)
    }

    /// The same for an optional image.
    pub fn fetch_any(&self, image: Option<&Path>) -> Result<Option<PathBuf>> {
        if image.is_none() && self.sha256.is_some() {
            return Err(
                Code::InvalidRequest.error("--sha256 is for an image's URL, and none is given")
            );
        }
        image.map(|it| self.fetch(it)).transpose()
    }
}
