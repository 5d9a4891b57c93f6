//! Fetches a URL into `CACHE/DIGEST/NAME`. A file gets its name only once its digest is verified.
//!
//! That also makes it safe to resume: if the file on the server has changed meanwhile, the parts do not add up to the
//! digest, and the download starts over.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};

use hearth_common::size::Size;

use super::checksum::FileDigest;
use super::curl::{Ending, Request};
use super::partial::Partial;
use super::source::{Checksum, Download};
use super::task::{ImageError, Task};
use crate::formats::content::{NotADisk, Packaging, Unusable, read_start};

/// The longest checksum list.
const MAX_LIST_BYTES: u64 = 4 << 20;
/// The most requests for one file. A connection that breaks is only replaced if it has brought something.
const MAX_REQUESTS: u32 = 20;
const RETRY_HELP: &str = "check the URL, and try again";

pub fn fetch(download: &Download, cache: &Path, task: &Task<'_>) -> Result<PathBuf, ImageError> {
    let digest = match &download.checksum {
        Checksum::Digest(digest) => digest.clone(),
        Checksum::List(list) => look_up(download, list, task)?,
    };
    let folder = cache.join(digest.as_str());
    if let Some(path) = find_intact(&folder, &digest, task)? {
        return Ok(path);
    }
    let partial = Partial::open(cache, &digest, task)?;
    // Another command may have finished it while this one waited.
    if let Some(path) = find_intact(&folder, &digest, task)? {
        return Ok(path);
    }
    let completed = complete(download.url(), &digest, &partial, task);
    if let Err(ImageError::NoSpace(_)) = completed {
        partial.clear()?;
    }
    completed?;
    partial.finish(&folder, &download.file_name())
}

/// Another URL may have supplied the same file under another name.
fn find_intact(
    folder: &Path,
    digest: &FileDigest,
    task: &Task<'_>,
) -> Result<Option<PathBuf>, ImageError> {
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry?.path();
        if path.is_file() && digest.measure(&File::open(&path)?, task)? == *digest {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Fetches what `partial` lacks, and verifies it. It starts over at most once.
fn complete(
    url: &str,
    digest: &FileDigest,
    partial: &Partial,
    task: &Task<'_>,
) -> Result<(), ImageError> {
    let (mut requests, mut may_start_over) = (0, true);
    loop {
        let offset = partial.length()?;
        let ending = fetch_rest(url, offset, partial, task)?;
        requests += 1;
        let (why, is_resumption_at_fault) = match ending {
            Ending::Failed(_) if partial.length()? > offset && requests < MAX_REQUESTS => continue,
            Ending::Failed(errors) => return Err(interruption(&errors, partial)?.into()),
            Ending::CannotResume => {
                let what = "cannot be fetched: the server breaks off, and does not resume";
                (Unusable::new(what, "try again, or use a mirror"), true)
            }
            Ending::Complete => match mismatch(digest, &partial.scratch.file, task)? {
                Some(why) => (why, offset > 0),
                None => return Ok(()),
            },
        };
        partial.clear()?;
        if !(is_resumption_at_fault && std::mem::take(&mut may_start_over)) {
            return Err(why.into());
        }
        task.observer.note(&format!(
            "the download of {} starts over, since the server cannot continue it or its file has changed",
            task.name
        ));
    }
}

fn fetch_rest(
    url: &str,
    offset: u64,
    partial: &Partial,
    task: &Task<'_>,
) -> Result<Ending, ImageError> {
    let request = Request {
        url,
        to: &partial.scratch.file,
        offset,
        keeps_encryption: false,
    };
    request.run(|length| {
        let done = partial.length()?;
        let total = length.map(|it| it.saturating_add(offset));
        let missing = total.unwrap_or(0).saturating_sub(done);
        partial.scratch.check_space(missing)?;
        task.report("downloading", done, total)
    })
}

fn interruption(errors: &str, partial: &Partial) -> Result<Unusable, ImageError> {
    let help = match partial.is_worth_keeping() {
        true => format!(
            "{RETRY_HELP}: the download resumes after the {} that have arrived",
            Size(partial.length()?)
        ),
        false => RETRY_HELP.into(),
    };
    Ok(Unusable::new(format!("cannot be fetched ({errors})"), help))
}

/// What is wrong with `file`, unless it has the `expected` digest.
fn mismatch(
    expected: &FileDigest,
    file: &File,
    task: &Task<'_>,
) -> Result<Option<Unusable>, ImageError> {
    let digest = expected.measure(file, task)?;
    if digest == *expected {
        return Ok(None);
    }
    Ok(Some(match Packaging::of(&read_start(file)?) {
        Some(packaging @ Packaging::WebPage) => NotADisk {
            packaging,
            obstacle: None,
        }
        .refusal(),
        _ => Unusable::new(
            format!(
                "has the {} digest {}, not {}",
                digest.algorithm(),
                digest.as_str(),
                expected.as_str()
            ),
            "compare with the publisher's checksum list, since the file behind a URL may have been replaced",
        ),
    }))
}

/// Fetches the checksum list at `list`, and finds the download in it. The list is not cached, since it changes with
/// the file behind a URL such as `latest`.
fn look_up(download: &Download, list: &str, task: &Task<'_>) -> Result<FileDigest, ImageError> {
    let refusal = |what: &str, help: &str| {
        let what = format!("cannot be verified: its checksum list {list} {what}");
        ImageError::from(Unusable::new(what, help))
    };
    let list_help = "give the direct link to a file such as SHA512SUMS";
    let mut file = tempfile::tempfile()?;
    let request = Request {
        url: list,
        to: &file,
        offset: 0,
        // Nothing else vouches for the list.
        keeps_encryption: true,
    };
    let ending = request.run(|length| {
        let done = file.metadata()?.len();
        if done.max(length.unwrap_or(0)) > MAX_LIST_BYTES {
            let what = format!("has more than {}", Size(MAX_LIST_BYTES));
            return Err(refusal(&what, list_help));
        }
        task.report("fetching the checksum of", done, length)
    })?;
    if let Ending::Failed(errors) = ending {
        let what = format!("cannot be fetched ({errors})");
        return Err(refusal(&what, RETRY_HELP));
    }
    if Packaging::of(&read_start(&file)?) == Some(Packaging::WebPage) {
        return Err(refusal("is a web page", list_help));
    }
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    let digest = FileDigest::from_list(&String::from_utf8_lossy(&bytes), &download.decoded_path());
    digest.map_err(|why| match why {
        Unusable::Refused { what, help } => refusal(&what, &help),
        other @ Unusable::Io(_) => other.into(),
    })
}
