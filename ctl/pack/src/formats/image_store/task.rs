//! What the steps of preparing an image share: limits, progress, cancellation and errors.

use std::io;
use std::path::Path;

use hearth_common::size::Size;

use crate::formats::content::Unusable;
use crate::progress::Observer;

/// Why an image cannot be opened.
#[derive(Debug)]
pub enum ImageError {
    /// It cannot be fetched or read, or is not a disk.
    Unusable(Unusable),
    /// It does not fit its volume, or this machine's disk.
    NoSpace(Unusable),
    /// The observer has cancelled.
    Cancelled,
}

impl From<Unusable> for ImageError {
    fn from(why: Unusable) -> Self {
        Self::Unusable(why)
    }
}

impl From<io::Error> for ImageError {
    fn from(error: io::Error) -> Self {
        Self::Unusable(error.into())
    }
}

impl From<ImageError> for Unusable {
    fn from(error: ImageError) -> Self {
        match error {
            ImageError::Unusable(why) | ImageError::NoSpace(why) => why,
            ImageError::Cancelled => {
                Self::new("was not read to its end", "the command was cancelled")
            }
        }
    }
}

/// The preparation of one image.
pub struct Task<'a> {
    /// The image's name in progress reports.
    pub name: String,
    pub max_bytes: u64,
    /// Where to write; `None` for the default scratch folder.
    pub folder: Option<&'a Path>,
    pub observer: &'a dyn Observer,
}

impl Task<'_> {
    /// Reports that `done` of `total` bytes are processed, and fails if the task is cancelled.
    pub fn report(&self, activity: &str, done: u64, total: Option<u64>) -> Result<(), ImageError> {
        let (name, size) = (&self.name, Size(done));
        match total.and_then(|total| (done * 100).checked_div(total)) {
            Some(percent) => self.observer.status(format_args!(
                "{activity} {name}: {} % ({size})",
                percent.min(100)
            )),
            None => self
                .observer
                .status(format_args!("{activity} {name}: {size} so far")),
        }
        self.check_cancelled()
    }

    pub fn check_cancelled(&self) -> Result<(), ImageError> {
        match self.observer.is_cancelled() {
            true => Err(ImageError::Cancelled),
            false => Ok(()),
        }
    }

    /// Fails if a disk of at least `bytes` is too large.
    pub fn check_length(&self, bytes: u64) -> Result<(), ImageError> {
        if bytes <= self.max_bytes {
            return Ok(());
        }
        let what = format!(
            "unpacks to at least {}, and its disk has only {}",
            Size(bytes),
            Size(self.max_bytes)
        );
        Err(ImageError::NoSpace(Unusable::new(
            what,
            "give it a larger volume",
        )))
    }
}
