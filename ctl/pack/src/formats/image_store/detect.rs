//! Tells packed disk images from a guest's data. A guest may read an archive or a compressed stream straight from a
//! disk, and must then get the same bytes back.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use super::convert::ForeignFormat;
use super::decoder::{Compression, Decoder};
use crate::formats::content::{Packaging, read_start};

/// Volumes are multiples of this. A compressor's output almost never is.
const VOLUME_UNIT_BYTES: u64 = 1 << 20;
/// The offsets and magic numbers of qcow2, partition tables and FAT, and ISO 9660.
const BOOT_DISK_MAGIC: [(usize, &[u8]); 3] =
    [(0, b"QFI\xfb"), (510, b"\x55\xaa"), (0x8001, b"CD001")];
/// Those of SquashFS, XFS, EROFS, ext4 and Btrfs.
const FILE_SYSTEM_MAGIC: [(usize, &[u8]); 5] = [
    (0, b"hsqs"),
    (0, b"XFSB"),
    (1024, b"\xe2\xe1\xf5\xe0"),
    (1080, b"\x53\xef"),
    (0x1_0040, b"_BHRfS_M"),
];
/// Enough for all of those.
const PEEK_BYTES: u64 = 65 << 10;

/// What a file is, if it is recognisably not a disk image.
pub fn packaging(mut file: &File) -> io::Result<Option<Packaging>> {
    if Compression::of(&read_start(file)?).is_some() && may_be_export(file.seek(SeekFrom::End(0))?)
    {
        return Ok(Some(Packaging::ExportedStream));
    }
    Ok(Packaging::of(&unpacked_start(file)?))
}

/// True if a file of this length may be the export of a volume.
pub fn may_be_export(length: u64) -> bool {
    length.is_multiple_of(VOLUME_UNIT_BYTES)
}

/// True if the file is an archive in which a boot disk is looked for.
pub fn is_archive(path: &Path) -> io::Result<bool> {
    Ok(packaging(&File::open(path)?)?.is_some_and(|it| it.archive_format().is_some()))
}

/// True if the file is not an archive, and is decompressed or converted for a volume.
pub fn needs_unpacking(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let start = read_start(&file)?;
    let is_packed = Compression::of(&start).is_some() || ForeignFormat::of(&start).is_some();
    Ok(is_packed && packaging(&file)?.is_none())
}

/// True if the file, once decompressed, has a known disk format, a partition table or a common file system.
pub fn holds_known_disk(path: &Path) -> io::Result<bool> {
    let start = unpacked_start(&File::open(path)?)?;
    Ok(is_boot_disk(&start) || has_magic(&start, &FILE_SYSTEM_MAGIC))
}

/// True if a file with this start, once decompressed, has a known disk format or a partition table, or is an ISO.
pub fn starts_boot_disk(start: &[u8]) -> io::Result<bool> {
    if Compression::of(start).is_none() {
        return Ok(is_boot_disk(start));
    }
    let mut file = tempfile::tempfile()?;
    file.write_all(start)?;
    Ok(is_boot_disk(&unpacked_start(&file)?))
}

fn is_boot_disk(start: &[u8]) -> bool {
    ForeignFormat::of(start).is_some() || has_magic(start, &BOOT_DISK_MAGIC)
}

fn has_magic(start: &[u8], any_of: &[(usize, &[u8])]) -> bool {
    let has =
        |(at, magic): &(usize, &[u8])| start.get(*at..).is_some_and(|it| it.starts_with(magic));
    any_of.iter().any(has)
}

/// The first bytes of a file, as far as they can be decompressed.
fn unpacked_start(file: &File) -> io::Result<Vec<u8>> {
    let mut start = read_start(file)?;
    if let Some(compression) = Compression::of(&start) {
        start.clear();
        // Damage is reported when the whole file is unpacked.
        let _ = Decoder::new(file, compression)
            .and_then(|it| it.take(PEEK_BYTES).read_to_end(&mut start));
    }
    Ok(start)
}
