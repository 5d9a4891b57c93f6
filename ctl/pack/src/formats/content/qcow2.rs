//! Reads disks in QEMU's format qcow2, versions 2 and 3 (QEMU's docs/interop/qcow2.txt).
//!
//! A disk is cut into clusters. The header names a table (L1) of tables (L2) of clusters, each of which is missing,
//! zero, in the file as it is, or compressed. One L2 table and one unpacked cluster are kept, of at most 2 MiB each.
//!
//! No other file is ever opened: a backing file named by a disk that somebody else has written could be any file of
//! this machine.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;

use flate2::{Decompress, FlushDecompress};
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

/// Bytes of the header as version 3 has it at least. Version 2 has 72, and its fields behind them are zero.
const HEADER_BYTES: usize = 112;
const HEADER_BYTES_V2: usize = 72;
/// Where the header has the disk's size.
pub const LENGTH_OFFSET: usize = 24;
/// Cluster sizes that there can be, as powers of 2.
const CLUSTER_BITS: std::ops::RangeInclusive<u32> = 9..=21;
/// Bytes of an entry of either table.
const ENTRY_BYTES: u64 = 8;
/// What compressed clusters are counted in, bytes.
const SECTOR_BYTES: u64 = 512;

/// Where a cluster or a table is, in an entry.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
/// In an entry of an L2 table: the cluster is compressed; it reads as zeros.
const COMPRESSED: u64 = 1 << 62;
const ZERO: u64 = 1;

/// Features without which a disk cannot be read: its reference counts are old (which a reader does not need), it is
/// known to be damaged, it has its data in another file, its compression is named, and its L2 entries have 16 bytes.
const DIRTY: u64 = 1;
const CORRUPT: u64 = 1 << 1;
const EXTERNAL_DATA: u64 = 1 << 2;
const NAMED_COMPRESSION: u64 = 1 << 3;
const EXTENDED_L2: u64 = 1 << 4;

/// Why a disk cannot be read.
#[derive(Debug)]
pub enum Error {
    /// The system does not let it be read.
    Io(io::Error),
    /// It holds what differs from another file.
    Backed(String),
    /// Its data are in another file.
    ExternalData,
    /// It is encrypted.
    Encrypted,
    /// It has something that this reader does not know.
    Unknown(String),
    /// It says what cannot be.
    Damaged(&'static str),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::Backed(file) => write!(f, "is a qcow2 disk over another file, {file:?}"),
            Self::ExternalData => f.write_str("is a qcow2 disk whose data are in another file"),
            Self::Encrypted => f.write_str("is an encrypted qcow2 disk"),
            Self::Unknown(what) => write!(f, "is a qcow2 disk with {what}"),
            Self::Damaged(how) => write!(f, "is a damaged qcow2 disk: {how}"),
        }
    }
}

/// How compressed clusters are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Compression {
    Deflate,
    Zstd,
}

/// Where a cluster's bytes are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cluster {
    Zero,
    /// At that offset of the file.
    Plain(u64),
    /// Compressed, within that many bytes from that offset on.
    Compressed(u64, u64),
}

/// A disk.
pub struct Qcow2 {
    file: File,
    /// Bytes of the file.
    file_length: u64,
    /// Bytes of the disk.
    length: u64,
    cluster_bits: u32,
    l1_offset: u64,
    compression: Compression,
    /// The L2 table that was used last, by its place in L1; none where nothing was written.
    table: Option<(u64, Option<Vec<u8>>)>,
    /// The cluster that was unpacked last, and its bytes.
    unpacked: Option<(Cluster, Vec<u8>)>,
}

impl Qcow2 {
    /// Reads the header of `file`, which has `file_length` bytes.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn open(file: File, file_length: u64) -> Result<Self, Error> {
        let mut header = [0; HEADER_BYTES];
        read_to_end(&file, &mut header, 0)?;
        let version = u32::from_be_bytes(four(&header[4..]));
        if version == 2 {
            header[HEADER_BYTES_V2..].fill(0);
        }
        let word = |at: usize| u32::from_be_bytes(four(&header[at..]));
        let long = |at: usize| u64::from(word(at)) << 32 | u64::from(word(at + 4));
        if !(2..=3).contains(&version) {
            return Err(Error::Unknown(format!("version {version}")));
        }
        let (backing, cluster_bits, length) = (long(8), word(20), long(LENGTH_OFFSET));
        if backing != 0 {
            // Up to 1023 bytes; the start says enough.
            let mut name = vec![0; word(16).min(256) as usize];
            read_to_end(&file, &mut name, backing)?;
            return Err(Error::Backed(String::from_utf8_lossy(&name).into_owned()));
        }
        if word(32) != 0 {
            return Err(Error::Encrypted);
        }
        let features = long(72);
        if features & EXTERNAL_DATA != 0 {
            return Err(Error::ExternalData);
        }
        if features & CORRUPT != 0 {
            return Err(Error::Damaged("QEMU has marked it so"));
        }
        if features & EXTENDED_L2 != 0 {
            return Err(Error::Unknown("extended L2 entries".into()));
        }
        if features & !(DIRTY | NAMED_COMPRESSION) != 0 {
            return Err(Error::Unknown(format!("unknown features, {features:#x}")));
        }
        let compression = match header[104] {
            _ if features & NAMED_COMPRESSION == 0 => Compression::Deflate,
            0 => Compression::Deflate,
            1 => Compression::Zstd,
            other => return Err(Error::Unknown(format!("unknown compression, {other}"))),
        };
        if !CLUSTER_BITS.contains(&cluster_bits) {
            return Err(Error::Damaged("its clusters have no size that there is"));
        }
        let (l1_entries, l1_offset) = (u64::from(word(36)), long(40));
        // An L2 table has one cluster.
        let covered = 2 * cluster_bits - ENTRY_BYTES.ilog2();
        if length.div_ceil(1 << covered) > l1_entries {
            return Err(Error::Damaged("its table is too short"));
        }
        Ok(Self {
            file,
            file_length,
            length,
            cluster_bits,
            l1_offset,
            compression,
            table: None,
            unpacked: None,
        })
    }

    /// Bytes of the disk.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Fills `buffer` from `offset` of the disk on.
    ///
    /// # Errors
    /// The system's, [`io::ErrorKind::UnexpectedEof`] behind the disk's end, and [`io::ErrorKind::InvalidData`] where
    /// the file is damaged.
    pub fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(buffer.len() as u64);
        if end.is_none_or(|end| end > self.length) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (mut rest, mut at) = (buffer, offset);
        while !rest.is_empty() {
            let within = at % self.cluster_bytes();
            let count = (self.cluster_bytes() - within).min(rest.len() as u64) as usize;
            let (part, behind) = rest.split_at_mut(count);
            match self.find(at >> self.cluster_bits)? {
                Cluster::Zero => part.fill(0),
                Cluster::Plain(offset) => self.read_plain(part, offset, within)?,
                compressed => {
                    let cluster = self.unpack(compressed)?;
                    part.copy_from_slice(&cluster[within as usize..][..count]);
                }
            }
            (rest, at) = (behind, at + count as u64);
        }
        Ok(())
    }

    fn cluster_bytes(&self) -> u64 {
        1 << self.cluster_bits
    }

    /// Where the disk's cluster of that number is.
    fn find(&mut self, number: u64) -> io::Result<Cluster> {
        let entries = self.cluster_bytes() / ENTRY_BYTES;
        let (first, second) = (number / entries, number % entries);
        if self.table.as_ref().is_none_or(|(at, _)| *at != first) {
            self.table = Some((first, self.read_table(first)?));
        }
        let table = self.table.as_ref().and_then(|(_, table)| table.as_ref());
        let Some(table) = table else {
            return Ok(Cluster::Zero);
        };
        let entry = u64::from_be_bytes(eight(&table[(second * ENTRY_BYTES) as usize..]));
        if entry & COMPRESSED != 0 {
            // As many bits for the offset as leave the others to count sectors behind the first.
            let bits = 62 - (self.cluster_bits - 8);
            let offset = entry & ((1 << bits) - 1);
            let sectors = (entry & (COMPRESSED - 1)) >> bits;
            let length = (sectors + 1) * SECTOR_BYTES - offset % SECTOR_BYTES;
            return Ok(Cluster::Compressed(offset, length));
        }
        Ok(match entry & OFFSET {
            _ if entry & ZERO != 0 => Cluster::Zero,
            0 => Cluster::Zero,
            offset => Cluster::Plain(offset),
        })
    }

    /// The L2 table of that place in L1, if there is one.
    fn read_table(&self, place: u64) -> io::Result<Option<Vec<u8>>> {
        let mut entry = [0; ENTRY_BYTES as usize];
        let at = self.l1_offset.checked_add(place * ENTRY_BYTES);
        self.file
            .read_exact_at(&mut entry, at.ok_or_else(torn)?)
            .map_err(cut)?;
        let offset = u64::from_be_bytes(entry) & OFFSET;
        if offset == 0 {
            return Ok(None);
        }
        let mut table = vec![0; self.cluster_bytes() as usize];
        self.file.read_exact_at(&mut table, offset).map_err(cut)?;
        Ok(Some(table))
    }

    /// A part of a cluster that is in the file as it is. The file's last one may end early, in zeros.
    fn read_plain(&self, part: &mut [u8], offset: u64, within: u64) -> io::Result<()> {
        if !offset.is_multiple_of(self.cluster_bytes()) || offset >= self.file_length {
            return Err(torn());
        }
        let read = read_to_end(&self.file, part, offset + within)?;
        part[read..].fill(0);
        Ok(())
    }

    /// The bytes of a compressed cluster.
    fn unpack(&mut self, cluster: Cluster) -> io::Result<&[u8]> {
        let known = self.unpacked.take().filter(|(known, _)| *known == cluster);
        let bytes = match (known, cluster) {
            (Some((_, bytes)), _) => bytes,
            (None, Cluster::Compressed(offset, length)) => {
                let mut packed = vec![0; length as usize];
                let read = read_to_end(&self.file, &mut packed, offset)?;
                self.inflate(&packed[..read])?
            }
            _ => return Err(torn()),
        };
        Ok(&self.unpacked.insert((cluster, bytes)).1)
    }

    /// One cluster out of its compressed bytes, behind which others may stand.
    fn inflate(&self, packed: &[u8]) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.cluster_bytes() as usize];
        match self.compression {
            Compression::Deflate => {
                let mut inflater = Decompress::new(false);
                inflater
                    .decompress(packed, &mut bytes, FlushDecompress::Finish)
                    .map_err(|_| torn())?;
                if inflater.total_out() != self.cluster_bytes() {
                    return Err(torn());
                }
            }
            Compression::Zstd => {
                let mut decoder = FrameDecoder::new();
                // A cluster looks back no further than itself.
                decoder.set_max_window_size(self.cluster_bytes().max(1 << 20) * 8);
                let stream = StreamingDecoder::new_with_decoder(packed, decoder);
                let mut stream = stream.map_err(|_| torn())?;
                stream.read_exact(&mut bytes).map_err(|_| torn())?;
            }
        }
        Ok(bytes)
    }
}

/// Fills as much of `buffer` from `offset` on as the file has.
fn read_to_end(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        let Some(at) = offset.checked_add(done as u64) else {
            break;
        };
        match file.read_at(&mut buffer[done..], at) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

fn torn() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the qcow2 disk is damaged or cut short: copy it again, whole",
    )
}

/// A table that the file does not hold whole is damage, not the disk's end.
fn cut(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => torn(),
        _ => error,
    }
}

fn four(bytes: &[u8]) -> [u8; 4] {
    *bytes.first_chunk().unwrap_or(&[0; 4])
}

fn eight(bytes: &[u8]) -> [u8; 8] {
    *bytes.first_chunk().unwrap_or(&[0; 8])
}
