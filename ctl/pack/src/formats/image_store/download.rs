//! Fetches a URL with `curl` into `CACHE/DIGEST/NAME`. A file gets its name only once its digest is verified.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_proto::manifest::Digest;
use rustix::fs::{AtFlags, CWD, linkat};
use sha2::{Digest as _, Sha256};

use super::scratch::{Scratch, write_error};
use super::source::Download;
use super::task::{ImageError, Task};
use crate::formats::content::{Packaging, Unusable, read_start};
use crate::formats::helper::{Helper, path_of, read_output};

const BUFFER_BYTES: usize = 1 << 20;
/// How long a server may be silent.
const TIMEOUT_SECONDS: &str = "60";
const CACHE_HELP: &str = "free some space there, or set XDG_CACHE_HOME";

pub fn fetch(download: &Download, cache: &Path, task: &Task<'_>) -> Result<PathBuf, ImageError> {
    let folder = cache.join(download.sha256());
    // Another URL may have supplied the same file under another name.
    for entry in fs::read_dir(&folder).into_iter().flatten() {
        let path = entry?.path();
        if path.is_file() && sha256(&File::open(&path)?, task)? == download.sha256() {
            return Ok(path);
        }
    }
    let scratch = Scratch::with_help(cache.into(), CACHE_HELP)?;
    run_curl(download.url(), &scratch, task)?;
    let digest = sha256(&scratch.file, task)?;
    if digest != download.sha256() {
        return Err(match Packaging::of(&read_start(&scratch.file)?) {
            Some(page @ Packaging::WebPage) => page.refusal(),
            _ => Unusable::new(
                format!("has the SHA-256 digest {digest}, not {}", download.sha256()),
                "compare with the publisher's checksum list, since the file behind a URL may have been replaced",
            ),
        }.into());
    }
    let path = folder.join(download.file_name());
    let stored = fs::create_dir_all(&folder).and_then(|()| store(&scratch.file, &path, cache));
    stored.map_err(|error| write_error(&folder, &error, CACHE_HELP))?;
    Ok(path)
}

fn run_curl(url: &str, scratch: &Scratch, task: &Task<'_>) -> Result<(), ImageError> {
    let headers = tempfile::tempfile()?;
    let mut command = Command::new("curl");
    command
        .args([
            "--disable",
            "--silent",
            "--show-error",
            "--fail",
            "--location",
            "--globoff",
        ])
        .args(["--proto", "=http,https", "--proto-redir", "=http,https"])
        .args([
            "--connect-timeout",
            TIMEOUT_SECONDS,
            "--speed-time",
            TIMEOUT_SECONDS,
        ])
        .args(["--url", url, "--dump-header"])
        .arg(path_of(&headers)?)
        .stdout(scratch.file.try_clone()?);
    let curl = Helper::spawn(&mut command).map_err(|error| {
        Unusable::new(
            format!("needs curl, which does not start ({error})"),
            "install it, or download the file yourself",
        )
    })?;
    let outcome = curl.wait(|| {
        let (done, total) = (
            scratch.file.metadata()?.len(),
            content_length(&read_output(&headers)?),
        );
        scratch.check_space(total.unwrap_or(0).saturating_sub(done))?;
        task.report("downloading", done, total)
    })?;
    match outcome.status.success() {
        true => Ok(()),
        false => Err(Unusable::new(
            format!("cannot be fetched ({})", outcome.errors),
            "check the URL, and try again",
        )
        .into()),
    }
}

/// The length of the last response. Those before it are redirects.
fn content_length(headers: &str) -> Option<u64> {
    let lines = headers
        .lines()
        .rev()
        .take_while(|it| !it.starts_with("HTTP/"));
    let (_, value) = lines
        .filter_map(|it| it.split_once(':'))
        .find(|it| it.0.eq_ignore_ascii_case("content-length"))?;
    value.trim().parse().ok()
}

fn sha256(mut file: &File, task: &Task<'_>) -> Result<String, ImageError> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; BUFFER_BYTES]);
    let total = file.metadata()?.len();
    file.rewind()?;
    while let count @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..count]);
        task.report("verifying", file.stream_position()?, Some(total))?;
    }
    Ok(Digest(hash.finalize().into()).to_string())
}

/// Gives an unnamed file in `cache` the name `path`.
fn store(mut file: &File, path: &Path, cache: &Path) -> io::Result<()> {
    if linkat(CWD, path_of(file)?, CWD, path, AtFlags::SYMLINK_FOLLOW).is_ok() {
        return Ok(());
    }
    // A damaged copy is in the way, or the file system lacks O_TMPFILE.
    let mut copy = tempfile::NamedTempFile::new_in(cache)?;
    file.rewind()?;
    io::copy(&mut file, copy.as_file_mut())?;
    copy.persist(path)?;
    Ok(())
}
