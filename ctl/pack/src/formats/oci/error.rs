//! The ways in which an image is refused.

use std::fmt::{self, Display};
use std::io;

use hearth_common::size::Size;

use crate::formats::content::Unusable;
use crate::formats::image_store::ImageError;
use crate::formats::image_store::decoder::MAX_WINDOW_BYTES;
use crate::formats::tar_reader::MAX_HEADER_BYTES;

/// How much of the start and of the end of a long text is shown.
const QUOTED_CHARACTERS: usize = 200;

pub type Result<T> = std::result::Result<T, ImageError>;

/// `what` follows the image's name.
pub fn refused(what: impl Into<String>, help: impl Into<String>) -> ImageError {
    Unusable::new(what, help).into()
}

pub fn damaged(why: impl Display) -> ImageError {
    refused(
        format!("is damaged or invalid ({})", printable(&why.to_string())),
        "fetch or export it again, or ask its publisher for a new build",
    )
}

/// Fails if there are more than `limit` of `what`.
pub fn check_count(count: usize, limit: usize, what: &str) -> Result<()> {
    match count <= limit {
        true => Ok(()),
        false => Err(beyond_limit(format_args!("{limit} {what}"))),
    }
}

/// Fails if `what` has more than `limit` bytes.
pub fn check_size(bytes: u64, limit: u64, what: &str) -> Result<()> {
    match bytes <= limit {
        true => Ok(()),
        false => Err(beyond_limit(format_args!("{} for {what}", Size(limit)))),
    }
}

fn beyond_limit(limit: impl Display) -> ImageError {
    refused(
        format!("exceeds the limit of {limit}"),
        "use an image within the limits in docs/reference/limits.md",
    )
}

pub fn lacks_arm64(platforms: &[String]) -> ImageError {
    if platforms.is_empty() {
        return damaged("it contains no image");
    }
    refused(
        format!(
            "has no build for linux/arm64, only for {}",
            printable(&platforms.join(", "))
        ),
        "choose another image or tag, or build or pull it with Docker's `--platform linux/arm64`",
    )
}

pub fn missing_program(program: &str, package: &str, error: &io::Error) -> ImageError {
    refused(
        format!("needs {program}, which does not start ({error})"),
        format!("install it (on Debian: apt install {package})"),
    )
}

/// Makes a stranger's text short and safe for a terminal.
pub fn printable(text: &str) -> String {
    let mut text = text.replace(char::is_control, " ");
    let mut offsets = text.char_indices().map(|it| it.0);
    if let (Some(start), Some(end)) = (
        offsets.nth(QUOTED_CHARACTERS),
        offsets.nth_back(QUOTED_CHARACTERS),
    ) {
        text.replace_range(start..end, "…");
    }
    text
}

/// An error on its way through code that knows only [`io::Error`].
#[derive(Debug)]
struct Wrapped(ImageError);

impl Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl std::error::Error for Wrapped {}

/// Lets a reader or writer fail with `error`, which [`from_stream`] recovers.
pub fn into_stream(error: ImageError) -> io::Error {
    io::Error::other(Wrapped(error))
}

/// Explains why a tar stream could not be read or copied.
pub fn from_stream(error: io::Error) -> ImageError {
    match error.downcast::<Wrapped>() {
        Ok(Wrapped(error)) => error,
        Err(error) if error.raw_os_error().is_some() => error.into(),
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => beyond_limit(format_args!(
            "{} for a file's tar headers, or that of {} for a compressor's window",
            Size(MAX_HEADER_BYTES),
            Size(MAX_WINDOW_BYTES)
        )),
        Err(error) => damaged(error),
    }
}
