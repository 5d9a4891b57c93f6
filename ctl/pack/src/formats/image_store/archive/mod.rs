//! Takes the boot disk out of a tar, OVA or zip archive.
//!
//! An archive may also be a guest's data, which must stay as it is. So it counts as a published disk only if one member
//! is a boot disk, and the others are small beside it. Members are judged by their contents: their names are never
//! read, and the disk goes into a scratch file without a name.

mod tar;
#[cfg(test)]
mod tests;
mod zip;

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};

use super::decoder::Compression;
use super::detect;
use super::task::{ImageError, Task};
use super::unpack::{self, RAW_HELP};
use crate::formats::content::{Obstacle, Packaging, Unusable, read_start};

/// The most members, including folders and links.
const MAX_MEMBERS: usize = 256;
/// The most that all members beside the disk may hold. They must also be smaller than the disk.
const MAX_OTHER_BYTES: u64 = 128 << 20;
/// They may hold this much however small the disk is.
const SMALL_OTHER_BYTES: u64 = 1 << 20;

/// Returns the archive's boot disk, or else why the archive is to be taken as it is. The disk may be compressed or in
/// any format.
///
/// # Errors
/// It has a boot disk, and is damaged; that disk is too large; or the task is cancelled.
pub fn extract(
    mut file: &File,
    packaging: Packaging,
    task: &Task<'_>,
) -> Result<Result<File, Obstacle>, ImageError> {
    let length = file.seek(SeekFrom::End(0))?;
    if detect::may_be_export(length) {
        return Ok(Err(Obstacle::MayBeExport));
    }
    let mut search = Search {
        task,
        members: 0,
        other_bytes: 0,
        has_seen_disk: false,
        disk: None,
    };
    let walked = match packaging {
        Packaging::Zip if Compression::of(&read_start(file)?).is_some() => {
            Err(Stop::Data(Obstacle::Unsupported))
        }
        Packaging::Zip => zip::walk(file, &mut search),
        _ => tar::walk(file, length, &mut search),
    };
    let has_seen_disk = search.has_seen_disk;
    match walked.and_then(|()| search.finish()) {
        Ok(disk) => Ok(Ok(disk)),
        Err(Stop::Data(obstacle)) => Ok(Err(obstacle)),
        Err(Stop::Damaged(error)) if has_seen_disk => {
            // The tar reader's errors quote the archive.
            let error = error.to_string().replace(char::is_control, " ");
            Err(Unusable::new(
                format!("is {packaging} that is damaged or cut short ({error})"),
                format!("download it again; {RAW_HELP}"),
            )
            .into())
        }
        Err(Stop::Damaged(_)) => Ok(Err(Obstacle::Damaged)),
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// Why a search has ended without a disk.
enum Stop {
    /// The archive is not a published disk.
    Data(Obstacle),
    Damaged(io::Error),
    Failed(ImageError),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::OutOfMemory => Self::Data(Obstacle::Unsupported),
            _ => Self::Damaged(error),
        }
    }
}

impl From<ImageError> for Stop {
    fn from(error: ImageError) -> Self {
        Self::Failed(error)
    }
}

/// Looks at an archive's members, one after another.
struct Search<'a> {
    task: &'a Task<'a>,
    members: usize,
    other_bytes: u64,
    has_seen_disk: bool,
    /// The disk's file and its length, once it is complete.
    disk: Option<(File, u64)>,
}

impl Search<'_> {
    /// Takes a member of `length` bytes. Only a disk is read to its end.
    fn visit(&mut self, length: u64, contents: &mut dyn Read) -> Result<(), Stop> {
        let mut start = Vec::new();
        unpack::read_piece(contents, &mut start)?;
        if !detect::starts_boot_disk(&start).map_err(ImageError::from)? {
            return self.pass(length);
        }
        if std::mem::replace(&mut self.has_seen_disk, true) {
            return Err(Stop::Data(Obstacle::SeveralDisks));
        }
        let disk = unpack::write_scratch::<Stop>(start, length, self.task, |piece, done| {
            self.task.report("unpacking", done, Some(length))?;
            Ok(unpack::read_piece(contents, piece)?)
        })?;
        if disk.metadata().map_err(ImageError::from)?.len() != length {
            return Err(Stop::Damaged(io::ErrorKind::UnexpectedEof.into()));
        }
        self.disk = Some((disk, length));
        Ok(())
    }

    /// Counts a member of `length` bytes that is not a disk.
    fn pass(&mut self, length: u64) -> Result<(), Stop> {
        self.members += 1;
        self.other_bytes = self.other_bytes.saturating_add(length);
        if self.members >= MAX_MEMBERS || self.other_bytes > MAX_OTHER_BYTES {
            return Err(Stop::Data(Obstacle::OtherFiles));
        }
        Ok(self.task.check_cancelled()?)
    }

    fn finish(self) -> Result<File, Stop> {
        let (disk, length) = self.disk.ok_or(Stop::Data(Obstacle::NoDisk))?;
        match self.other_bytes <= length.max(SMALL_OTHER_BYTES) {
            true => Ok(disk),
            false => Err(Stop::Data(Obstacle::OtherFiles)),
        }
    }
}
