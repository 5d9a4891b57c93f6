//! The holes in a member's contents (GNU tar's manual, appendix "Storing Sparse Files").

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;

use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader};

use super::{BLOCK_BYTES, Headers, Member, parse_number};

/// Where a member's stored bytes belong, and how far its contents have been read.
pub struct Extents {
    /// The member's length with its holes.
    pub length: u64,
    /// Ascending, and within that length.
    stored: VecDeque<Range<u64>>,
    offset: u64,
}

impl Extents {
    /// Those of a member without holes.
    pub fn whole(length: u64) -> Self {
        Self {
            length,
            stored: std::iter::once(0..length).collect(),
            offset: 0,
        }
    }

    /// Reads the map that follows a sparse member's header. If it is a part of `stored_bytes`, they are reduced.
    pub(super) fn of(
        member: &Member,
        headers: &mut Headers<'_>,
        stored_bytes: &mut u64,
    ) -> io::Result<Self> {
        let pax_length = member
            .record("GNU.sparse.realsize")
            .or(member.record("GNU.sparse.size"));
        let (length, numbers) = match (member.header.entry_type(), pax_length) {
            (EntryType::GNUSparse, _) => read_gnu_map(member, headers)?,
            (EntryType::Regular, Some(length)) => {
                let numbers = match member.record("GNU.sparse.major") {
                    None | Some(b"0") => map_in_records(member)?,
                    Some(_) => read_text_map(headers, stored_bytes)?,
                };
                (parse_number(length)?, numbers)
            }
            _ => return Ok(Self::whole(*stored_bytes)),
        };
        Self::checked(length, &numbers, *stored_bytes).ok_or_else(invalid_map)
    }

    /// `numbers` are pairs of an offset and a length.
    fn checked(length: u64, numbers: &[u64], stored_bytes: u64) -> Option<Self> {
        let (mut stored, mut end, mut sum) = (VecDeque::new(), 0, 0);
        for &[offset, bytes] in numbers.as_chunks().0 {
            if offset < end {
                return None;
            }
            end = offset.checked_add(bytes)?;
            sum += bytes;
            stored.push_back(offset..end);
        }
        (end <= length && sum == stored_bytes).then_some(Self {
            length,
            stored,
            offset: 0,
        })
    }

    /// Reads the next contents, with zeros in the holes.
    pub fn read(&mut self, stream: &mut dyn Read, buffer: &mut [u8]) -> io::Result<usize> {
        let Self {
            length,
            stored,
            offset,
        } = self;
        while stored.pop_front_if(|it| it.end <= *offset).is_some() {}
        let next = stored.front().cloned().unwrap_or(*length..*length);
        let count = match *offset < next.start {
            true => io::repeat(0).take(next.start - *offset).read(buffer),
            false => stream.take(next.end - *offset).read(buffer),
        }?;
        *offset += count as u64;
        Ok(count)
    }
}

/// Returns the member's length and its map, which begins in the header and may continue in further blocks.
fn read_gnu_map(member: &Member, headers: &mut Headers<'_>) -> io::Result<(u64, Vec<u64>)> {
    let header = member.header.as_gnu().ok_or_else(invalid_map)?;
    let mut numbers = Vec::new();
    let mut add = |extents: &[GnuSparseHeader]| -> io::Result<()> {
        for extent in extents.iter().filter(|it| !it.is_empty()) {
            numbers.extend([extent.offset()?, extent.length()?]);
        }
        Ok(())
    };
    add(&header.sparse)?;
    let mut is_extended = header.is_extended();
    while is_extended {
        let mut block = GnuExtSparseHeader::new();
        block
            .as_mut_bytes()
            .copy_from_slice(&headers.read_padded(BLOCK_BYTES)?);
        add(&block.sparse)?;
        is_extended = block.is_extended();
    }
    Ok((header.real_size()?, numbers))
}

fn map_in_records(member: &Member) -> io::Result<Vec<u64>> {
    let is_map = |key: &[u8]| {
        matches!(
            key.strip_prefix(b"GNU.sparse."),
            Some(b"offset" | b"numbytes" | b"map")
        )
    };
    let lists = member.records().filter(|it| is_map(it.0));
    lists
        .flat_map(|it| it.1.split(|byte| *byte == b','))
        .map(parse_number)
        .collect()
}

/// Reads the whole blocks that hold a map: a line with the number of extents, and two lines for each.
fn read_text_map(headers: &mut Headers<'_>, stored_bytes: &mut u64) -> io::Result<Vec<u64>> {
    let (mut text, mut complete_lines) = (Vec::new(), 0);
    loop {
        *stored_bytes = stored_bytes
            .checked_sub(BLOCK_BYTES)
            .ok_or_else(invalid_map)?;
        let block = headers.read_padded(BLOCK_BYTES)?;
        complete_lines += block.split(|it| *it == b'\n').count() as u64 - 1;
        if complete_lines == 0 {
            return Err(invalid_map());
        }
        text.extend(block);
        let mut lines = text.split(|it| *it == b'\n').map(parse_number);
        let count = lines.next().transpose()?.unwrap_or(0).saturating_mul(2);
        if complete_lines > count {
            return lines.take(count as usize).collect();
        }
    }
}

fn invalid_map() -> io::Error {
    io::Error::other("a sparse member has an invalid map")
}
