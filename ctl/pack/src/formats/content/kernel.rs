//! Kernels as distributions ship them: compressed, or in an EFI application that unpacks them (Linux' "zboot",
//! drivers/firmware/efi/libstub/zboot-header.S). What is inside is taken out until it is a kernel that a board starts.

use std::io::{self, Read};

use el2_hyp::image::Foreign;
use flate2::read::GzDecoder;
use ruzstd::decoding::StreamingDecoder;

use super::elf;
use super::{Content, MAX_KERNEL_BYTES, Unusable, too_long};

/// How many wrappings are taken off: a compressed file of an EFI application with a compressed ELF file in it, and no
/// more.
const MAX_WRAPPINGS: usize = 4;

/// In a zboot file: the payload's offset and length, and the name of its compression with a zero behind it.
const ZBOOT_PAYLOAD: usize = 8;
const ZBOOT_LENGTH: usize = 12;
const ZBOOT_COMPRESSION: std::ops::Range<usize> = 24..56;

/// The kernel in `content`. One that is no wrapping known here is left as it is; whether it can start is for others to
/// say.
///
/// # Errors
/// The compression is another, the file is damaged, or the kernel becomes too long.
pub fn unpack(mut content: Content) -> Result<Content, Unusable> {
    for _ in 0..MAX_WRAPPINGS {
        let start = content.start()?;
        let whole = (0, content.length());
        content = match Foreign::of(&start) {
            Some(Foreign::Compressed("gzip")) => inflate(content, "gzip", whole)?,
            Some(Foreign::Compressed("zstd")) => inflate(content, "zstd", whole)?,
            Some(Foreign::Compressed(by)) => return Err(unknown(by, "is")),
            Some(Foreign::EfiZboot) => unpack_zboot(content, &start)?,
            Some(Foreign::Elf) => return elf::flatten(content),
            _ => return Ok(content),
        };
    }
    Err(Unusable::new(
        "is packed too many times over",
        "unpack it first",
    ))
}

fn unknown(by: &str, how: &str) -> Unusable {
    let help = match by {
        "xz" | "lz4" | "bzip2" | "lzop" => format!("unpack it first: {by} -dc FILE > Image"),
        "lzma" => "unpack it first: xz -dc FILE > Image".into(),
        _ => "give the uncompressed Image".into(),
    };
    Unusable::new(format!("{how} compressed with {by}"), help)
}

fn unpack_zboot(mut content: Content, start: &[u8]) -> Result<Content, Unusable> {
    let word = |at: usize| {
        let bytes = start.get(at..).and_then(|rest| rest.first_chunk());
        bytes.map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
    };
    let (offset, length): (u64, u64) = (word(ZBOOT_PAYLOAD), word(ZBOOT_LENGTH));
    if length == 0 || offset + length > content.length() {
        return Err(Unusable::new(
            "is an EFI kernel that is cut short",
            "copy it again, whole",
        ));
    }
    let name = start.get(ZBOOT_COMPRESSION).unwrap_or_default();
    let name = name.split(|byte| *byte == 0).next().unwrap_or_default();
    content.wrapping.push("EFI zboot");
    match name {
        b"gzip" => inflate(content, "gzip", (offset, length)),
        b"zstd" | b"zstd22" => inflate(content, "zstd", (offset, length)),
        other => {
            let name = String::from_utf8_lossy(other);
            Err(Unusable::new(
                format!("is an EFI kernel compressed with {name:?}"),
                "give one compressed with gzip or zstd, or the uncompressed Image",
            ))
        }
    }
}

/// Unpacks what is compressed within `length` bytes from `offset` on.
fn inflate(
    mut content: Content,
    by: &'static str,
    (offset, length): (u64, u64),
) -> Result<Content, Unusable> {
    let packed = content.stream(offset, length);
    let unpacked = match by {
        "gzip" => read_limited(GzDecoder::new(packed)),
        _ => StreamingDecoder::new(packed)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
            .and_then(read_limited),
    };
    let bytes = unpacked.map_err(|error| {
        Unusable::new(
            format!("is compressed with {by} and cannot be unpacked: {error}"),
            "copy it again, whole",
        )
    })?;
    if bytes.len() as u64 > MAX_KERNEL_BYTES {
        return Err(too_long());
    }
    content.wrapping.push(by);
    Ok(Content::made(bytes).taken_out_of(&content.wrapping))
}

/// All bytes of `from`, or one more than a kernel may have.
fn read_limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(MAX_KERNEL_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
