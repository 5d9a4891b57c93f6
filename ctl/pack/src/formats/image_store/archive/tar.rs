//! Walks through a tar archive, which may be compressed, in one pass.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};

use super::super::decoder::{Compression, Decoder};
use super::super::unpack::check_trailer;
use super::{Search, Stop};
use crate::formats::content::read_start;
use crate::formats::tar_reader::TarReader;

/// The most that may follow the end of the archive in a compressed stream.
const MAX_PADDING_BYTES: u64 = 16 << 20;

/// `length` is that of the file.
pub(super) fn walk(mut file: &File, length: u64, search: &mut Search<'_>) -> Result<(), Stop> {
    let Some(compression) = Compression::of(&read_start(file)?) else {
        file.rewind()?;
        return walk_stream(&mut BufReader::new(file), search);
    };
    let mut decoder = Decoder::new(file, compression)?;
    walk_stream(&mut decoder, search)?;
    // The checksum is at the end of the stream.
    let mut padding = decoder.by_ref().take(MAX_PADDING_BYTES);
    if io::copy(&mut padding, &mut io::sink())? == MAX_PADDING_BYTES {
        return Err(io::Error::other("unknown bytes follow the archive").into());
    }
    Ok(check_trailer(file, decoder.offset, length)?)
}

fn walk_stream(stream: &mut dyn Read, search: &mut Search<'_>) -> Result<(), Stop> {
    let mut archive = TarReader::new(stream);
    while let Some(member) = archive.next_member()? {
        search.visit(member.length, &mut archive)?;
    }
    Ok(())
}
