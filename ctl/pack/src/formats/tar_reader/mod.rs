//! Reads a stranger's tar archive in one pass and in bounded memory.
//!
//! The `tar` crate decodes single headers. Its own reader allocates whatever a header declares, lacks the pax format's
//! sparse members, and splits a pax record at a line feed, which a file's capabilities may contain.

mod sparse;

use std::io::{self, Read, Seek, SeekFrom, Take};
use std::ops::Range;

use tar::{EntryType, Header};

use sparse::Extents;

/// The most that a member's headers may take, with its names and its map of holes. Beyond it, reading fails with
/// [`io::ErrorKind::OutOfMemory`].
pub const MAX_HEADER_BYTES: u64 = 2 << 20;
const BLOCK_BYTES: u64 = 512;
const CHECKSUM_FIELD: Range<usize> = 148..156;

/// What the headers say about a file, folder or link.
pub struct Member {
    pub header: Header,
    pub path: Vec<u8>,
    /// A link's target.
    pub link: Vec<u8>,
    /// The bytes of its contents, with their holes.
    pub length: u64,
    pax: Vec<u8>,
}

impl Member {
    /// The keys and values of its pax header.
    pub fn records(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.pax[..];
        std::iter::from_fn(move || take_record(&mut rest))
    }

    /// The value that overrides a field of the header.
    pub fn record(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.records().filter(|it| it.0 == key.as_bytes()).last()?;
        (!value.is_empty()).then_some(value)
    }

    fn stored_bytes(&self) -> io::Result<u64> {
        use EntryType::{Block, Char, Directory, Fifo, Link, Symlink};
        match (self.header.entry_type(), self.record("size")) {
            // Some programs give these a size, but none stores contents for them.
            (Block | Char | Directory | Fifo | Link | Symlink, _) => Ok(0),
            (_, Some(digits)) => parse_number(digits),
            (_, None) => self.header.entry_size(),
        }
    }
}

/// Reading it yields the contents of the current member. If those are cut short, [`Self::next_member`] fails.
pub struct TarReader<R> {
    /// Limited to what is left of the current member's stored bytes.
    stream: Take<R>,
    padding_bytes: u64,
    extents: Extents,
}

impl<R: Read> TarReader<R> {
    pub fn new(stream: R) -> Self {
        Self {
            stream: stream.take(0),
            padding_bytes: 0,
            extents: Extents::whole(0),
        }
    }

    /// Skips the rest of the current member. An archive may end without padding, as those of `umoci insert` do.
    pub fn next_member(&mut self) -> io::Result<Option<Member>> {
        io::copy(&mut self.stream, &mut io::sink())?;
        if self.stream.limit() > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.stream.set_limit(self.padding_bytes);
        io::copy(&mut self.stream, &mut io::sink())?;

        let mut headers = Headers {
            stream: self.stream.get_mut(),
            budget: MAX_HEADER_BYTES,
        };
        let Some(mut member) = headers.read_member()? else {
            return Ok(None);
        };
        let mut stored_bytes = member.stored_bytes()?;
        self.extents = Extents::of(&member, &mut headers, &mut stored_bytes)?;
        member.length = self.extents.length;
        self.padding_bytes = padding(stored_bytes);
        self.stream.set_limit(stored_bytes);
        Ok(Some(member))
    }
}

impl<R: Seek> TarReader<R> {
    /// Skips the current member's stored bytes without reading them, and returns where they are.
    pub fn seek_past_contents(&mut self) -> io::Result<Range<u64>> {
        let start = self.stream.get_mut().stream_position()?;
        let end = start.saturating_add(self.stream.limit());
        self.stream.get_mut().seek(SeekFrom::Start(end))?;
        self.stream.set_limit(0);
        Ok(start..end)
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.extents.read(&mut self.stream, buffer)
    }
}

/// Reads the headers of one member, which may take `budget` more bytes.
struct Headers<'a> {
    stream: &'a mut dyn Read,
    budget: u64,
}

impl Headers<'_> {
    fn read_member(&mut self) -> io::Result<Option<Member>> {
        let (mut path, mut link, mut pax) = (None, None, Vec::new());
        let header = loop {
            let Some(header) = self.read_header()? else {
                return match path.is_none() && link.is_none() && pax.is_empty() {
                    true => Ok(None),
                    false => Err(io::ErrorKind::UnexpectedEof.into()),
                };
            };
            match header.entry_type() {
                EntryType::GNULongName => path = Some(self.read_name(&header)?),
                EntryType::GNULongLink => link = Some(self.read_name(&header)?),
                EntryType::XHeader => pax = self.read_padded(header.entry_size()?)?,
                EntryType::XGlobalHeader => drop(self.read_padded(header.entry_size()?)?),
                _ => break header,
            }
        };
        let mut rest = &pax[..];
        while take_record(&mut rest).is_some() {}
        if rest.iter().any(|it| *it != 0) {
            return Err(io::Error::other("a pax header is invalid"));
        }
        let mut member = Member {
            path: path.unwrap_or_else(|| header.path_bytes().into()),
            link: link.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into()),
            length: 0,
            header,
            pax,
        };
        if let Some(path) = member.record("GNU.sparse.name").or(member.record("path")) {
            member.path = path.into();
        }
        if let Some(link) = member.record("linkpath") {
            member.link = link.into();
        }
        Ok(Some(member))
    }

    fn read_header(&mut self) -> io::Result<Option<Header>> {
        let mut block = self.read_up_to(BLOCK_BYTES)?;
        if block.iter().all(|it| *it == 0) {
            return Ok(None);
        }
        if block.len() as u64 != BLOCK_BYTES {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let header = Header::from_byte_slice(&block).clone();
        block[CHECKSUM_FIELD].fill(b' ');
        let unsigned: i64 = block.iter().map(|it| i64::from(*it)).sum();
        // Some old programs sum signed bytes.
        let signed = || {
            block
                .iter()
                .map(|it| i64::from(it.cast_signed()))
                .sum::<i64>()
        };
        match header.cksum().map(i64::from) {
            Ok(stored) if stored == unsigned || stored == signed() => Ok(Some(header)),
            _ => Err(io::Error::other("a tar header has a wrong checksum")),
        }
    }

    fn read_name(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let name = self.read_padded(header.entry_size()?)?;
        Ok(name.into_iter().take_while(|it| *it != 0).collect())
    }

    /// Reads `length` bytes, and skips the rest of their last block.
    fn read_padded(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let bytes = self.read_up_to(length)?;
        self.read_up_to(padding(length))?;
        match bytes.len() as u64 == length {
            true => Ok(bytes),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    fn read_up_to(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let left = self.budget.checked_sub(length);
        self.budget = left.ok_or(io::ErrorKind::OutOfMemory)?;
        let mut bytes = Vec::with_capacity(length as usize);
        self.stream.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

/// Takes `LENGTH KEY=VALUE\n` from the start of `rest`. The length is that of the whole record.
fn take_record<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let blank = rest.iter().position(|it| *it == b' ')?;
    let length = parse_number(&rest[..blank]).ok()?.try_into().ok()?;
    let pair = rest.get(blank + 1..length)?.strip_suffix(b"\n")?;
    let equals = pair.iter().position(|it| *it == b'=')?;
    *rest = &rest[length..];
    Some((&pair[..equals], &pair[equals + 1..]))
}

/// Parses a decimal number of a pax header.
pub fn parse_number(digits: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(digits).ok().and_then(|it| it.parse().ok());
    number.ok_or_else(|| io::Error::other("a pax header has an invalid number"))
}

fn padding(length: u64) -> u64 {
    length.wrapping_neg() % BLOCK_BYTES
}
