//! The volumes that follow a guest's record in its file (`docs/reference/record.md`).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::state::types::Name;
use cluster_proto::wire::codec::{Reader, Wire as _, Writer};
use el2_hyp::record::checksum::update;

use crate::Result;

const MAGIC: [u8; 8] = *b"HEARTHSV";
const VERSION: u32 = 1;
/// The size of the header, and the unit of the checksum. Volumes are aligned to it, so that their zeros can be holes.
const SEGMENT: usize = 64 << 10;
/// The header's first bytes are not checksummed: the magic, the version, and the checksum itself.
const UNSUMMED: usize = 16;

/// A volume in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVolume {
    pub name: String,
    /// Its offset in the file.
    pub from: u64,
    pub bytes: u64,
}

/// The offset of the first volume, after a record of `record` bytes.
pub fn first_byte(record: u64) -> u64 {
    record.next_multiple_of(SEGMENT as u64) + SEGMENT as u64
}

/// Writes the header for volumes of these names and sizes. Their contents must already be in the file.
pub fn seal(file: &File, record: u64, volumes: &[(&str, u64)]) -> io::Result<()> {
    let mut head = vec![0; SEGMENT];
    let mut to = Writer::new(&mut head[UNSUMMED..]);
    let mut fits = (volumes.len() as u8).put(&mut to);
    for (name, bytes) in volumes {
        let name = Name::try_from(*name).unwrap_or_default();
        fits = fits.and(name.put(&mut to)).and(bytes.put(&mut to));
    }
    assert!(fits.is_ok(), "a guest has a few disks");
    file.write_all_at(&head, record)?;
    let sum = sum(file, record)?;
    file.write_all_at(
        &[&MAGIC[..], &VERSION.to_le_bytes(), &sum.to_le_bytes()].concat(),
        record,
    )
}

/// The CRC-32C of the offset and the bytes of each segment after the checksum. Segments of zeros are skipped.
fn sum(file: &File, record: u64) -> io::Result<u32> {
    let (length, zeros) = (file.metadata()?.len(), vec![0; SEGMENT]);
    let (mut sum, mut segment) = (0, vec![0; SEGMENT]);
    for at in (record + UNSUMMED as u64..length).step_by(SEGMENT) {
        let segment = &mut segment[..(length - at).min(SEGMENT as u64) as usize];
        file.read_exact_at(segment, at)?;
        if *segment != zeros[..segment.len()] {
            sum = update(update(sum, &at.to_le_bytes()), segment);
        }
    }
    Ok(sum)
}

/// Validates and lists the volumes after a record of `record` bytes. There are none if the file ends there.
pub fn read(file: &File, record: u64) -> Result<Vec<StoredVolume>, String> {
    let unread = |error: io::Error| read_error(&error);
    let length = file.metadata().map_err(unread)?.len();
    if length == record {
        return Ok(Vec::new());
    }
    let mut head = vec![0; (length - record).min(SEGMENT as u64) as usize];
    file.read_exact_at(&mut head, record).map_err(unread)?;
    let head = head
        .strip_prefix(&MAGIC)
        .ok_or("something follows its end")?;
    let mut from = Reader::new(head);
    let damaged = |_| "its list of volumes is damaged or cut off";
    let version = u32::get(&mut from).map_err(damaged)?;
    if version != VERSION {
        return Err(format!(
            "its volumes are of version {version} of their format, and this tool reads {VERSION}"
        ));
    }
    let stored_sum = u32::get(&mut from).map_err(damaged)?;
    let (mut all, mut end) = (Vec::new(), first_byte(record));
    for _ in 0..u8::get(&mut from).map_err(damaged)? {
        let name = Name::get(&mut from).map_err(damaged)?.to_string();
        let bytes = u64::get(&mut from).map_err(damaged)?;
        all.push(StoredVolume {
            name,
            from: end,
            bytes,
        });
        end = end.saturating_add(bytes);
    }
    if end > length {
        return Err("it is truncated within its volumes".into());
    }
    if end < length
        || all.len() > MAX_GUEST_VOLUMES
        || sum(file, record).map_err(unread)? != stored_sum
    {
        return Err("its volumes are damaged".into());
    }
    Ok(all)
}

/// Describes an I/O error on a saved guest's file.
pub fn read_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "it is truncated".into(),
        _ => format!("it cannot be read: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: u64 = 1_000;

    fn sealed() -> File {
        let file = tempfile::tempfile().unwrap();
        let first = first_byte(RECORD);
        file.set_len(first + (3 << 20)).unwrap();
        file.write_all_at(b"root", first + 5).unwrap();
        file.write_all_at(b"data", first + (2 << 20)).unwrap();
        seal(&file, RECORD, &[("root", 2 << 20), ("data", 1 << 20)]).unwrap();
        file
    }

    #[test]
    fn volumes_are_found_where_they_were_put() {
        let found = read(&sealed(), RECORD).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|it| (&*it.name, it.from, it.bytes))
            .collect();
        assert_eq!(
            found,
            [("root", 131_072, 2 << 20), ("data", 2_228_224, 1 << 20)]
        );
    }

    #[test]
    fn no_byte_changes_unnoticed_and_none_is_missing() {
        let (first, length) = (first_byte(RECORD), first_byte(RECORD) + (3 << 20));
        for at in (RECORD..RECORD + 50).chain([first - 1, first + 5, first + 99_999, length - 1]) {
            let (file, mut byte) = (sealed(), [0]);
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[byte[0] ^ 0x40], at).unwrap();
            assert!(read(&file, RECORD).is_err(), "byte {at}");
        }
        for length in [RECORD + 1, RECORD + 20, first, length - 1, length + 1] {
            let file = sealed();
            file.set_len(length).unwrap();
            assert!(read(&file, RECORD).is_err(), "{length} bytes");
        }
    }
}
