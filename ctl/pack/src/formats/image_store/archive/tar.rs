//! Walks through a tar archive, which may be compressed, in one pass.
//!
//! The `tar` crate expands GNU's own sparse members. Those of the pax format, which `bsdtar` writes, are expanded here
//! (GNU tar's manual, appendix "Storing Sparse Files").

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};

use tar::{Archive, Entry};

use super::super::decoder::{Compression, Decoder};
use super::super::unpack::check_trailer;
use super::{Search, Stop};
use crate::formats::content::read_start;

/// The most that a member's headers may take, with its names and its map of holes. They are held in memory.
const MAX_HEADER_BYTES: u64 = 2 << 20;
/// The most that may follow the end of the archive in a compressed stream.
const MAX_PADDING_BYTES: u64 = 16 << 20;
const BLOCK_BYTES: usize = 512;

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
    let budget = &Cell::new(MAX_HEADER_BYTES);
    for entry in Archive::new(Budgeted { stream, budget }).entries()? {
        let mut entry = entry?;
        let map = match entry.header().entry_type().is_file() {
            true => SparseMap::read(&mut entry)?,
            false => None,
        };
        budget.set(u64::MAX);
        match map {
            Some(map) => search.visit(map.length, &mut map.expand(&mut entry))?,
            None => search.visit(entry.size(), &mut entry)?,
        }
        // The search has bounded what is left. Skipping it must not use up the next header's budget.
        io::copy(&mut entry, &mut io::sink())?;
        budget.set(MAX_HEADER_BYTES);
    }
    Ok(())
}

/// Fails once `budget` bytes have been read, since the `tar` crate allocates whatever a header declares.
struct Budgeted<'a> {
    stream: &'a mut dyn Read,
    budget: &'a Cell<u64>,
}

impl Read for Budgeted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        let left = self.budget.get().checked_sub(count as u64);
        self.budget.set(left.ok_or(io::ErrorKind::OutOfMemory)?);
        Ok(count)
    }
}

/// Where the stored bytes of a sparse member belong.
struct SparseMap {
    /// The member's length with its holes.
    length: u64,
    /// Ascending, and within that length.
    extents: VecDeque<std::ops::Range<u64>>,
}

impl SparseMap {
    /// The map of a sparse member in the pax format. It leaves `entry` at the first stored byte.
    fn read(entry: &mut Entry<'_, impl Read>) -> io::Result<Option<Self>> {
        let (mut length, mut numbers, mut is_in_data) = (None, Vec::new(), false);
        // The crate cannot split a record with a line feed in its value, such as a binary extended attribute.
        for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
            let value = record.value_bytes();
            match record.key_bytes().strip_prefix(b"GNU.sparse.") {
                Some(b"size" | b"realsize") => length = Some(parse_number(value)?),
                Some(b"major") => is_in_data = value != b"0",
                Some(b"offset" | b"numbytes" | b"map") => {
                    for digits in value.split(|it| *it == b',') {
                        numbers.push(parse_number(digits)?);
                    }
                }
                _ => {}
            }
        }
        let Some(length) = length else {
            return Ok(None);
        };
        let mut stored_bytes = entry.size();
        if is_in_data {
            let text = read_map_text(entry)?;
            stored_bytes -= text.len() as u64;
            let mut lines = text.split(|it| *it == b'\n').map(parse_number);
            let count = lines.next().transpose()?.unwrap_or(0) as usize;
            numbers = lines.take(2 * count).collect::<io::Result<_>>()?;
        }
        let map = Self::checked(length, &numbers, stored_bytes);
        map.map(Some).ok_or_else(invalid_map)
    }

    /// `numbers` are pairs of an offset and a length.
    fn checked(length: u64, numbers: &[u64], stored_bytes: u64) -> Option<Self> {
        let (mut extents, mut end, mut sum) = (VecDeque::new(), 0, 0);
        for &[offset, bytes] in numbers.as_chunks().0 {
            if offset < end {
                return None;
            }
            end = offset.checked_add(bytes)?;
            sum += bytes;
            extents.push_back(offset..end);
        }
        (end <= length && sum == stored_bytes).then_some(Self { length, extents })
    }

    fn expand(self, stored: &mut dyn Read) -> impl Read {
        Expanded {
            map: self,
            stored,
            offset: 0,
        }
    }
}

/// Reads the whole blocks that hold a map: a line with the number of extents, and two lines for each.
fn read_map_text(entry: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut text, mut lines) = (Vec::new(), 0);
    loop {
        let mut block = [0; BLOCK_BYTES];
        entry.read_exact(&mut block)?;
        text.extend(block);
        lines += block.split(|it| *it == b'\n').count() as u64 - 1;
        let first = text[..BLOCK_BYTES].split(|it| *it == b'\n').next();
        if lines > parse_number(first.unwrap_or_default())?.saturating_mul(2) {
            return Ok(text);
        }
    }
}

fn parse_number(digits: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(digits).ok().and_then(|it| it.parse().ok());
    number.ok_or_else(invalid_map)
}

fn invalid_map() -> io::Error {
    io::Error::other("a sparse member has an invalid map")
}

/// A sparse member with zeros in its holes.
struct Expanded<'a> {
    map: SparseMap,
    stored: &'a mut dyn Read,
    offset: u64,
}

impl Read for Expanded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let SparseMap { length, extents } = &mut self.map;
        while extents.pop_front_if(|it| it.end <= self.offset).is_some() {}
        let next = extents.front().cloned().unwrap_or(*length..*length);
        let count = match self.offset < next.start {
            true => io::repeat(0).take(next.start - self.offset).read(buffer),
            false => self.stored.take(next.end - self.offset).read(buffer),
        }?;
        self.offset += count as u64;
        Ok(count)
    }
}
