//! Reads a compressed file as one stream, in bounded memory.
//!
//! Parallel compressors write several members one after another, and each member's checksum is verified.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use bzip2::bufread::BzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

/// The largest dictionary or window, which is that of `xz -9` and `zstd --ultra -21`. Beyond it, reading fails with
/// [`io::ErrorKind::OutOfMemory`].
pub const MAX_WINDOW_BYTES: u64 = 64 << 20;
/// The dictionary and the xz decoder's other buffers.
const XZ_MEMORY_KIB: u32 = (MAX_WINDOW_BYTES >> 10) as u32 + 1024;
const XZ_FOOTER_BYTES: usize = 12;
const MAX_XZ_INDEX_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Xz,
    Gzip,
    Zstd,
    Bzip2,
}

impl Compression {
    pub fn of(start: &[u8]) -> Option<Self> {
        match start {
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            [0x1f, 0x8b, 8, ..] => Some(Self::Gzip),
            // `pzstd` begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => Some(Self::Bzip2),
            _ => None,
        }
    }

    /// Also the name of its program.
    pub fn name(self) -> &'static str {
        match self {
            Self::Xz => "xz",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
        }
    }
}

type Input<'a> = BufReader<&'a File>;

enum Member<'a> {
    /// All of the file's streams.
    Xz(Box<XzReader<Input<'a>>>),
    Gzip(Box<GzDecoder<Input<'a>>>),
    Zstd(Box<StreamingDecoder<Input<'a>, FrameDecoder>>),
    Bzip2(BzDecoder<Input<'a>>),
}

pub struct Decoder<'a> {
    file: &'a File,
    compression: Compression,
    /// `None` after the last one.
    member: Option<Member<'a>>,
    /// The offset of the current member, or of whatever follows the last one.
    pub offset: u64,
}

impl<'a> Decoder<'a> {
    pub fn new(file: &'a File, compression: Compression) -> io::Result<Self> {
        Self::at(file, compression, 0)
    }

    /// Reads the compressed data that begin at `offset`.
    pub fn at(file: &'a File, compression: Compression, offset: u64) -> io::Result<Self> {
        let mut decoder = Self {
            file,
            compression,
            member: None,
            offset,
        };
        decoder.member = decoder.open_member()?;
        Ok(decoder)
    }

    /// A lower bound of the unpacked length, as far as the file declares one.
    pub fn declared_bytes(&self) -> u64 {
        match &self.member {
            Some(Member::Zstd(frame)) => frame.decoder.content_size(),
            Some(Member::Xz(_)) => last_xz_stream_bytes(self.file).unwrap_or(0),
            _ => 0,
        }
    }

    fn open_member(&mut self) -> io::Result<Option<Member<'a>>> {
        loop {
            let mut magic = [0; 6];
            let count = self.file.read_at(&mut magic, self.offset)?;
            if Compression::of(&magic[..count]) != Some(self.compression) {
                return Ok(None);
            }
            self.file.seek(SeekFrom::Start(self.offset))?;
            let input = BufReader::new(self.file);
            return Ok(Some(match self.compression {
                Compression::Xz => Member::Xz(Box::new(XzReader::new_mem_limit(
                    input,
                    true,
                    XZ_MEMORY_KIB,
                ))),
                Compression::Gzip => Member::Gzip(Box::new(GzDecoder::new(input))),
                Compression::Bzip2 => Member::Bzip2(BzDecoder::new(input)),
                Compression::Zstd => {
                    match StreamingDecoder::new_with_max_window_size(input, MAX_WINDOW_BYTES) {
                        Ok(frame) => Member::Zstd(Box::new(frame)),
                        Err(FrameDecoderError::ReadFrameHeaderError(
                            ReadFrameHeaderError::SkipFrame { length, .. },
                        )) => {
                            // The length excludes itself and the magic number.
                            self.offset += 8 + u64::from(length);
                            continue;
                        }
                        Err(FrameDecoderError::WindowSizeTooBig { .. }) => {
                            return Err(io::ErrorKind::OutOfMemory.into());
                        }
                        Err(error) => return Err(io::Error::other(error)),
                    }
                }
            }));
        }
    }
}

impl Member<'_> {
    /// Ends a member that has been read, and returns the offset after it.
    fn finish(self) -> io::Result<u64> {
        let mut input = match self {
            Self::Xz(it) => it.into_inner(),
            Self::Gzip(it) => it.into_inner(),
            Self::Bzip2(it) => it.into_inner(),
            Self::Zstd(it) => {
                let (input, frame) = it.into_parts();
                let stored = frame.get_checksum_from_data();
                if stored.is_some() && stored != frame.get_calculated_checksum() {
                    return Err(io::Error::other("wrong checksum"));
                }
                input
            }
        };
        input.stream_position()
    }
}

impl Read for Decoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(mut member) = self.member.take() {
            let read = match &mut member {
                Member::Xz(it) => it.read(buffer),
                Member::Gzip(it) => it.read(buffer),
                Member::Zstd(it) => it.read(buffer),
                Member::Bzip2(it) => it.read(buffer),
            };
            if !matches!(read, Ok(0)) || buffer.is_empty() {
                self.member = Some(member);
                return read;
            }
            self.offset = member.finish()?;
            self.member = self.open_member()?;
        }
        Ok(0)
    }
}

/// Sums the unpacked sizes in the index at the end of an xz file (The .xz File Format, sections 2.1.2 and 4).
fn last_xz_stream_bytes(file: &File) -> Option<u64> {
    let mut footer = [0; XZ_FOOTER_BYTES];
    let end = file
        .metadata()
        .ok()?
        .len()
        .checked_sub(XZ_FOOTER_BYTES as u64)?;
    file.read_exact_at(&mut footer, end).ok()?;
    let length = (u64::from(u32::from_le_bytes(*footer[4..].first_chunk()?)) + 1) * 4;
    if !footer.ends_with(b"YZ") || length > MAX_XZ_INDEX_BYTES {
        return None;
    }
    let mut index = vec![0; length as usize];
    file.read_exact_at(&mut index, end.checked_sub(length)?)
        .ok()?;
    let varints = index[1..].split_inclusive(|byte| byte & 0x80 == 0);
    let mut numbers = varints.map(|bytes| {
        bytes
            .iter()
            .rfold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f))
    });
    // Each record is a packed size and an unpacked size.
    (0..numbers.next()?).try_fold(0u64, |sum, _| sum.checked_add(numbers.nth(1)?))
}
