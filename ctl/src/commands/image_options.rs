//! The options of commands that take a disk image.

use std::path::{Path, PathBuf};

use hearth_client::{Code, Result};
use hearth_pack::ImageSource;

use crate::render::progress::terminal_environment;

#[derive(clap::Args)]
pub struct ImageOptions {
    /// For an image that is an http(s) URL: its SHA-256 or SHA-512 digest, or the URL of a checksum list such as
    /// SHA512SUMS. The image is downloaded once, into ~/.cache/hearth/images.
    #[arg(long, visible_aliases = ["sha256", "sha512"], value_name = "DIGEST|URL")]
    checksum: Option<String>,
    /// Store the file byte for byte, even if it looks like an archive, a compressed file or a format such as qcow2.
    #[arg(long)]
    pub raw: bool,
}

impl ImageOptions {
    /// The file that holds `image`.
    pub fn fetch(&self, image: &Path) -> Result<PathBuf> {
        let source = ImageSource::new(image, self.checksum.as_deref())
            .map_err(|it| Code::InvalidRequest.error(it))?;
        terminal_environment().fetch_image(&source)
    }

    /// The same for an optional image.
    pub fn fetch_any(&self, image: Option<&Path>) -> Result<Option<PathBuf>> {
        if image.is_none() && self.checksum.is_some() {
            return Err(
                Code::InvalidRequest.error("a checksum is for an image's URL, and none is given")
            );
        }
        image.map(|it| self.fetch(it)).transpose()
    }
}
