//! Where a disk image comes from.

use std::fmt;
use std::path::{Path, PathBuf};

const SHA256_DIGITS: usize = 64;
const SHA512_DIGITS: usize = 128;
const MAX_NAME_BYTES: usize = 128;

/// A disk image's file or URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// A file of this machine.
    File(PathBuf),
    /// A file whose own bytes are the disk, whatever they look like.
    Raw(PathBuf),
    /// A file on a web server.
    Url(Download),
}

/// An http(s) URL, and the digest that its file must have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Download {
    url: String,
    sha256: String,
}

impl ImageSource {
    /// Checks a file name or URL, and the digest that was given with it.
    ///
    /// # Errors
    /// A URL has no valid digest, or a file has one. The text has the form "problem: remedy".
    pub fn new(location: &Path, sha256: Option<&str>) -> Result<Self, String> {
        match (location.to_str().filter(|it| Self::is_url(it)), sha256) {
            (None, None) => Ok(Self::File(location.into())),
            (None, Some(_)) => Err("sha256 is for an http(s) URL, and this image is a file: leave it out".into()),
            (Some(_), None) => Err("a URL needs the SHA-256 digest of its file: copy it from the publisher's checksum list into \
                `--sha256`, or into `sha256` in a configuration".into()),
            (Some(url), Some(sha256)) => Ok(Self::Url(Download { url: url.into(), sha256: parse_digest(sha256)? })),
        }
    }

    /// A file, whose format is detected unless `is_raw`.
    pub fn file(path: &Path, is_raw: bool) -> Self {
        if is_raw {
            Self::Raw(path.into())
        } else {
            Self::File(path.into())
        }
    }

    /// True if `location` is an http or https URL.
    pub fn is_url(location: &str) -> bool {
        let scheme = location.split_once("://").map_or("", |it| it.0);
        scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
    }
}

/// Accepts a digest alone, after `sha256:`, or as a line of `sha256sum`.
fn parse_digest(text: &str) -> Result<String, String> {
    let word = text
        .split_whitespace()
        .next()
        .unwrap_or("")
        .to_ascii_lowercase();
    let digits = word.strip_prefix("sha256:").unwrap_or(&word);
    match (digits.len(), digits.bytes().all(|it| it.is_ascii_hexdigit())) {
        (SHA256_DIGITS, true) => Ok(digits.into()),
        (SHA512_DIGITS, true) => Err("this is a SHA-512 digest: download the file, check it with `sha512sum`, and give the file".into()),
        _ => Err(format!("{text:?} is not a SHA-256 digest: give {SHA256_DIGITS} hexadecimal digits")),
    }
}

impl<P: AsRef<Path> + ?Sized> From<&P> for ImageSource {
    fn from(path: &P) -> Self {
        Self::File(path.as_ref().into())
    }
}

impl fmt::Display for ImageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) | Self::Raw(path) => path.display().fmt(f),
            Self::Url(download) => f.write_str(&download.url),
        }
    }
}

impl Download {
    /// The URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The digest in lower-case hexadecimal.
    pub fn sha256(&self) -> &str {
        &self.sha256
    }

    /// The last part of the URL's path, reduced to a harmless file name.
    pub fn file_name(&self) -> String {
        let path = self.url.split(['?', '#']).next().unwrap_or("");
        let name = path.rsplit('/').next().unwrap_or("").chars();
        let name = name.filter(|it| it.is_ascii_alphanumeric() || "._-+".contains(*it));
        let name: String = name
            .skip_while(|it| *it == '.')
            .take(MAX_NAME_BYTES)
            .collect();
        if name.is_empty() {
            "image".into()
        } else {
            name
        }
    }
}
