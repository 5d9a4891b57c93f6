//! Where a disk image comes from.

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::Digest;
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};

use super::checksum::FileDigest;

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

/// An http(s) URL, and the checksum that its file must have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Download {
    url: String,
    pub(super) checksum: Checksum,
    is_raw: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Checksum {
    Digest(FileDigest),
    /// The URL of a list that has the digest.
    List(String),
}

impl ImageSource {
    /// Checks a file name or URL, and the checksum that was given with it: a SHA-256 or SHA-512 digest, or the URL of
    /// a checksum list.
    ///
    /// # Errors
    /// A URL has no valid checksum, or a file has one. The text has the form "problem: remedy".
    pub fn new(location: &Path, checksum: Option<&str>) -> Result<Self, String> {
        match (location.to_str().filter(|it| Self::is_url(it)), checksum) {
            (None, None) => Ok(Self::File(location.into())),
            (None, Some(_)) => Err("a checksum is for an http(s) URL, and this image is a file: leave it out".into()),
            (Some(_), None) => Err("a URL needs the SHA-256 or SHA-512 digest of its file: give that, or the URL \
                of the publisher's checksum list, as `--checksum`, or as `checksum` in a configuration".into()),
            (Some(url), Some(checksum)) => Ok(Self::Url(Download {
                url: url.into(),
                checksum: Checksum::parse(checksum)?,
                is_raw: false,
            })),
        }
    }

    /// The same file or URL, taken byte for byte.
    pub(crate) fn into_raw(self) -> Self {
        match self {
            Self::File(path) | Self::Raw(path) => Self::Raw(path),
            Self::Url(download) => Self::Url(Download {
                is_raw: true,
                ..download
            }),
        }
    }

    /// True if its own bytes are the disk, whatever they look like.
    pub fn is_raw(&self) -> bool {
        matches!(
            self,
            Self::Raw(_) | Self::Url(Download { is_raw: true, .. })
        )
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

impl Checksum {
    fn parse(text: &str) -> Result<Self, String> {
        if ImageSource::is_url(text.trim()) {
            return Ok(Self::List(text.trim().into()));
        }
        FileDigest::parse(text).map(Self::Digest).ok_or_else(|| {
            format!(
                "{text:?} is not a SHA-256 or SHA-512 digest: give 64 or 128 hexadecimal digits, or the http(s) URL \
                 of a checksum list"
            )
        })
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

    /// The digest in lower-case hexadecimal, or the URL of the checksum list.
    pub fn checksum(&self) -> &str {
        match &self.checksum {
            Checksum::Digest(digest) => digest.as_str(),
            Checksum::List(url) => url,
        }
    }

    /// Hexadecimal digits that tell it from other downloads without a request: its digest, or else that of its URL.
    pub(crate) fn identity(&self) -> String {
        match self.digest() {
            Some(digest) => digest.as_str().into(),
            None => Digest(Sha256::digest(&self.url).into()).to_string(),
        }
    }

    fn digest(&self) -> Option<&FileDigest> {
        match &self.checksum {
            Checksum::Digest(digest) => Some(digest),
            Checksum::List(_) => None,
        }
    }

    /// The URL without its query.
    fn path(&self) -> &str {
        self.url.split(['?', '#']).next().unwrap_or("")
    }

    /// The same without percent escapes, as a checksum list has its names.
    pub(super) fn decoded_path(&self) -> String {
        percent_decode_str(self.path()).decode_utf8_lossy().into()
    }

    /// The last part of the URL's path, reduced to a harmless file name.
    pub fn file_name(&self) -> String {
        let name = self.path().rsplit('/').next().unwrap_or("").chars();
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
