//! Walks through a zip archive by its central directory.

use std::fs::File;
use std::io::{self, Read};

use bzip2::read::BzDecoder;
use deflate64::Deflate64Decoder;
use flate2::read::DeflateDecoder;
use rawzip::{CompressionMethod, MAX_CENTRAL_DIRECTORY_RECORD_SIZE, ZipArchive};

use super::{Search, Stop};
use crate::formats::content::Obstacle;

impl From<rawzip::Error> for Stop {
    fn from(error: rawzip::Error) -> Self {
        Self::Damaged(io::Error::other(error))
    }
}

pub(super) fn walk(file: &File, search: &mut Search<'_>) -> Result<(), Stop> {
    let mut buffer = vec![0; MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
    let archive = ZipArchive::from_file(file.try_clone()?, &mut buffer)?;
    let mut headers = archive.entries(&mut buffer);
    while let Some(header) = headers.next_entry()? {
        let length = header.uncompressed_size_hint();
        if length == 0 {
            search.pass(0)?;
            continue;
        }
        let member = archive.get_entry(header.wayfinder())?;
        let packed = member.reader();
        let decoder: Box<dyn Read> = match header.compression_method() {
            _ if header.flags().is_encrypted() => return Err(Stop::Data(Obstacle::Unsupported)),
            CompressionMethod::STORE => Box::new(packed),
            CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(packed)),
            // Windows uses it for files of more than 2 GB.
            CompressionMethod::DEFLATE64 => Box::new(Deflate64Decoder::new(packed)),
            CompressionMethod::BZIP2 => Box::new(BzDecoder::new(packed)),
            _ => return Err(Stop::Data(Obstacle::Unsupported)),
        };
        // This fails on a wrong checksum, and as soon as there is more than the declared length.
        search.visit(length, &mut member.verifying_reader(decoder))?;
    }
    Ok(())
}
