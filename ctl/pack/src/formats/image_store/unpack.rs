//! Decompresses an image into a scratch file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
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
const RAW_HELP: &str = "`--raw` or `raw = true` stores it as it is";

pub fn unpack(
    mut file: &File,
    compression: Compression,
    task: &Task<'_>,
) -> Result<File, ImageError> {
    let failed = |error| decoding_error(compression, &error);
    let packed_bytes = file.seek(SeekFrom::End(0))?;
    let mut decoder = Decoder::new(file, compression).map_err(failed)?;
    let declared_bytes = decoder.declared_bytes();
    let mut next = |buffer: &mut Vec<u8>| {
        buffer.clear();
        decoder
            .by_ref()
            .take(BUFFER_BYTES)
            .read_to_end(buffer)
            .map_err(failed)
    };
    let mut buffer = Vec::new();
    next(&mut buffer)?;
    if Compression::of(&buffer).is_some() {
        return Err(Unusable::new("is compressed twice", unpack_first(compression)).into());
    }
    task.check_length(qcow2_length(&buffer).unwrap_or(0))?;
    let is_raw = qcow2_length(&buffer).is_none() && ForeignFormat::of(&buffer).is_none();

    let scratch = Scratch::new(task.folder)?;
    let mut offset = 0;
    while !buffer.is_empty() {
        let end = offset + buffer.len() as u64;
        let file_bytes = end.max(declared_bytes);
        task.check_length(if is_raw {
            file_bytes
        } else {
            file_bytes.saturating_sub(FORMAT_OVERHEAD_BYTES) / 2
        })?;
        scratch.append(&buffer, offset)?;
        task.report("unpacking", file.stream_position()?, Some(packed_bytes))?;
        offset = end;
        next(&mut buffer)?;
    }
    check_trailer(file, decoder.offset, packed_bytes).map_err(failed)?;
    Ok(scratch.file)
}

/// Unknown bytes after the last member may be another member with a damaged header, without which the disk would
/// silently end early.
fn check_trailer(file: &File, offset: u64, end: u64) -> io::Result<()> {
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
