//! The option `--sha256`, with which an image may be a URL.

use std::path::{Path, PathBuf};

use hearth_client::{Code, Result};
use hearth_pack::ImageSource;

use crate::render::progress::terminal_environment;

#[derive(clap::Args)]
pub struct DownloadOptions {
    /// The SHA-256 digest of an image that is an http(s) URL. It is downloaded once, into ~/.cache/hearth/images.
    #[arg(long, value_name = "DIGEST")]
    sha256: Option<String>,
}

impl DownloadOptions {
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
