//! Paths inside an image. They are bytes, and are never given to this machine's file system.

use super::error::{Result, check_count, damaged};
use super::limits::MAX_PATH_BYTES;

/// Fails unless Linux accepts these bytes as a path or as a link's target.
pub fn check(path: &[u8]) -> Result<()> {
    if path.contains(&0) {
        return Err(damaged("a path has a NUL byte"));
    }
    check_count(path.len(), MAX_PATH_BYTES, "bytes in a path")
}

/// The parts of a path, without `.` and empty ones.
pub fn split(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    path.split(|it| *it == b'/')
        .filter(|it| !matches!(*it, b"" | b"."))
}

/// The parts of a member's path. As in Docker, `..` cancels the part before it, and does nothing at the root.
pub fn normalize(path: &[u8]) -> Result<Vec<&[u8]>> {
    check(path)?;
    let mut parts = Vec::new();
    for part in split(path) {
        if part == b".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    Ok(parts)
}
