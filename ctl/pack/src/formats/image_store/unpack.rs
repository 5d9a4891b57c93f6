//! Decompresses an image into a scratch file.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use super::convert::ForeignFormat;
use super::decoder::{Compression, Decoder, MAX_WINDOW_BYTES};
use super::scratch::Scratch;
use super::task::{ImageError, Task};
use crate::formats::content::{Unusable, qcow2_length};

const BUFFER_BYTES: u64 = 1 << 20;
/// With its tables and snapshots, a file that is not raw may be twice as long as its disk, plus this.
const FORMAT_OVERHEAD_BYTES: u64 = 64 << 20;
/// What follows the compressed data is ignored up to this size, if it is padding or a signature.
const MAX_TRAILER_BYTES: u64 = 1 << 20;
/// OpenWrt appends metadata and a signature to its images. The last 16 bytes of either begin with this.
const OPENWRT_MAGIC: &[u8] = b"FWx0";
pub const RAW_HELP: &str = "`--raw` or `raw = true` stores it as it is";

pub fn unpack(
    mut file: &File,
    compression: Compression,
    task: &Task<'_>,
) -> Result<File, ImageError> {
    let failed = |error| decoding_error(compression, &error);
    let packed_bytes = file.seek(SeekFrom::End(0))?;
    let mut decoder = Decoder::new(file, compression).map_err(failed)?;
    let declared_bytes = decoder.declared_bytes();
    let mut start = Vec::new();
    read_piece(&mut decoder, &mut start).map_err(failed)?;
    if Compression::of(&start).is_some() {
        return Err(Unusable::new("is compressed twice", unpack_first(compression)).into());
    }
    let unpacked = write_scratch::<ImageError>(start, declared_bytes, task, |piece, _| {
        task.report("unpacking", file.stream_position()?, Some(packed_bytes))?;
        Ok(read_piece(&mut decoder, piece).map_err(failed)?)
    })?;
    check_trailer(file, decoder.offset, packed_bytes).map_err(failed)?;
    Ok(unpacked)
}

/// Replaces `piece` by the next bytes of `stream`. It is empty only at the end.
pub fn read_piece(stream: &mut dyn Read, piece: &mut Vec<u8>) -> io::Result<()> {
    piece.clear();
    stream.take(BUFFER_BYTES).read_to_end(piece).map(drop)
}

/// Writes an image of at least `declared_bytes` into a scratch file, and stops as soon as its disk is known to be too
/// large. `piece` is its start. `next` replaces that by the following piece, and is told how much has been written.
pub fn write_scratch<E: From<ImageError>>(
    mut piece: Vec<u8>,
    declared_bytes: u64,
    task: &Task<'_>,
    mut next: impl FnMut(&mut Vec<u8>, u64) -> Result<(), E>,
) -> Result<File, E> {
    task.check_length(qcow2_length(&piece).unwrap_or(0))?;
    let is_raw = qcow2_length(&piece).is_none()
        && ForeignFormat::of(&piece).is_none()
        && Compression::of(&piece).is_none();

    let scratch = Scratch::new(task.folder).map_err(ImageError::from)?;
    let mut offset = 0;
    while !piece.is_empty() {
        let end = offset + piece.len() as u64;
        let file_bytes = end.max(declared_bytes);
        task.check_length(if is_raw {
            file_bytes
        } else {
            file_bytes.saturating_sub(FORMAT_OVERHEAD_BYTES) / 2
        })?;
        scratch.append(&piece, offset)?;
        offset = end;
        next(&mut piece, offset)?;
    }
    Ok(scratch.file)
}

/// Unknown bytes after the last member may be another member with a damaged header, without which the disk would
/// silently end early.
pub fn check_trailer(file: &File, offset: u64, end: u64) -> io::Result<()> {
    let length = end
        .checked_sub(offset)
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    if length <= MAX_TRAILER_BYTES {
        let mut trailer = vec![0; length as usize];
        file.read_exact_at(&mut trailer, offset)?;
        let is_signature = trailer
            .last_chunk::<16>()
            .is_some_and(|it| it.starts_with(OPENWRT_MAGIC));
        if is_signature || trailer.iter().all(|it| *it == 0) {
            return Ok(());
        }
    }
    Err(io::Error::other(format!(
        "{length} unknown bytes follow the compressed data"
    )))
}

fn decoding_error(compression: Compression, error: &io::Error) -> Unusable {
    let name = compression.name();
    if error.kind() == io::ErrorKind::OutOfMemory {
        let what = format!(
            "is compressed with {name} and a window of more than {} MiB",
            MAX_WINDOW_BYTES >> 20
        );
        return Unusable::new(what, unpack_first(compression));
    }
    Unusable::new(
        format!("is compressed with {name}, and damaged or cut short ({error})"),
        format!("download it again; {RAW_HELP}"),
    )
}

fn unpack_first(compression: Compression) -> String {
    format!(
        "unpack it first: {} -dk FILE; {RAW_HELP}",
        compression.name()
    )
}
