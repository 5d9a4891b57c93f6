//! The server's side of the Network Block Device protocol, sans I/O: as much as QEMU needs for one raw disk.
//!
//! It has the fixed newstyle handshake with `NBD_OPT_EXPORT_NAME`, simple replies, and reads, writes and trims
//! (`doc/proto.md` of the NBD project). All numbers are big-endian.

use std::collections::VecDeque;

const GREETING: &[u8] = b"NBDMAGICIHAVEOPT";
const FIXED_NEWSTYLE: u16 = 1;
const OPTION_MAGIC: u64 = u64::from_be_bytes(*b"IHAVEOPT");
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const OPTION_EXPORT_NAME: u32 = 1;
const OPTION_UNSUPPORTED: u32 = 1 << 31 | 1;
/// Reserved bytes that end the handshake.
const PADDING: [u8; 124] = [0; 124];
const HAS_FLAGS: u16 = 1;
const SEND_TRIM: u16 = 1 << 5;

const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const READ: u16 = 0;
const WRITE: u16 = 1;
const DISCONNECT: u16 = 2;
const TRIM: u16 = 4;
const EIO: u32 = 5;

/// The most data in one message. Clients keep to this unless the server tells them otherwise.
const MAX_PAYLOAD_BYTES: usize = 32 << 20;

/// What the client asks of the disk.
#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    Read { offset: u64, bytes: usize },
    Write { offset: u64, data: Vec<u8> },
    Discard { offset: u64, bytes: u64 },
}

/// A command, and the number by which the client recognises its reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Request {
    pub cookie: u64,
    pub command: Command,
}

/// Why there is no further request.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// More bytes have to arrive first.
    Incomplete,
    /// The client has disconnected.
    Closed,
    /// The client has broken the protocol, or exceeded a limit.
    Invalid,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    ClientFlags,
    Options,
    Transmission,
}

/// One connection.
#[derive(Debug)]
pub struct Session {
    /// What has arrived and is not parsed yet.
    pub input: Vec<u8>,
    /// What is still to be sent.
    pub output: VecDeque<u8>,
    phase: Phase,
    disk_bytes: u64,
}

impl Session {
    /// Greets the client of a disk of that size. The disk has no cache, so it offers no flushes.
    pub fn new(disk_bytes: u64) -> Self {
        Self {
            input: Vec::new(),
            output: [GREETING, &FIXED_NEWSTYLE.to_be_bytes()].concat().into(),
            phase: Phase::ClientFlags,
            disk_bytes,
        }
    }

    /// Takes the next request from the input, and answers the handshake on the way. Its range lies within the disk.
    pub fn next_request(&mut self) -> Result<Request, Stop> {
        loop {
            let mut fields = Fields(&self.input);
            let mut request = None;
            match self.phase {
                Phase::ClientFlags => {
                    fields.take::<4>()?;
                    self.phase = Phase::Options;
                }
                Phase::Options => match fields.option()? {
                    OPTION_EXPORT_NAME => {
                        self.output.extend(self.disk_bytes.to_be_bytes());
                        self.output.extend((HAS_FLAGS | SEND_TRIM).to_be_bytes());
                        self.output.extend(PADDING);
                        self.phase = Phase::Transmission;
                    }
                    option => {
                        self.output.extend(OPTION_REPLY_MAGIC.to_be_bytes());
                        let words = [option, OPTION_UNSUPPORTED, 0];
                        self.output.extend(words.map(u32::to_be_bytes).concat());
                    }
                },
                Phase::Transmission => request = Some(fields.request(self.disk_bytes)?),
            }
            let parsed = self.input.len() - fields.0.len();
            self.input.drain(..parsed);
            if let Some(request) = request {
                return Ok(request);
            }
        }
    }

    /// Answers a request with the data that was read, which is empty for other commands, or with `None` if it failed.
    pub fn reply(&mut self, cookie: u64, data: Option<&[u8]>) {
        let error = if data.is_some() { 0 } else { EIO };
        self.output.extend(REPLY_MAGIC.to_be_bytes());
        self.output.extend(error.to_be_bytes());
        self.output.extend(cookie.to_be_bytes());
        self.output.extend(data.unwrap_or_default());
    }
}

/// The input that follows the fields which have been parsed.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let (field, rest) = self.0.split_first_chunk().ok_or(Stop::Incomplete)?;
        self.0 = rest;
        Ok(*field)
    }

    fn length(&mut self) -> Result<usize, Stop> {
        let bytes = u32::from_be_bytes(self.take()?) as usize;
        require(bytes <= MAX_PAYLOAD_BYTES).map(|()| bytes)
    }

    fn payload(&mut self, bytes: usize) -> Result<&'a [u8], Stop> {
        self.0.split_off(..bytes).ok_or(Stop::Incomplete)
    }

    fn option(&mut self) -> Result<u32, Stop> {
        require(u64::from_be_bytes(self.take()?) == OPTION_MAGIC)?;
        let (option, bytes) = (u32::from_be_bytes(self.take()?), self.length()?);
        self.payload(bytes).map(|_| option)
    }

    fn request(&mut self, disk_bytes: u64) -> Result<Request, Stop> {
        require(u32::from_be_bytes(self.take()?) == REQUEST_MAGIC)?;
        let _flags = self.take::<2>()?;
        let kind = u16::from_be_bytes(self.take()?);
        let cookie = u64::from_be_bytes(self.take()?);
        let offset = u64::from_be_bytes(self.take()?);
        let bytes = match kind {
            // It has no payload, so only the disk's size limits it.
            TRIM => u32::from_be_bytes(self.take()?) as usize,
            _ => self.length()?,
        };
        require(offset.saturating_add(bytes as u64) <= disk_bytes)?;
        let command = match kind {
            READ => Command::Read { offset, bytes },
            WRITE => Command::Write {
                offset,
                data: self.payload(bytes)?.to_vec(),
            },
            TRIM => Command::Discard {
                offset,
                bytes: bytes as u64,
            },
            DISCONNECT => return Err(Stop::Closed),
            _ => return Err(Stop::Invalid),
        };
        Ok(Request { cookie, command })
    }
}

fn require(condition: bool) -> Result<(), Stop> {
    condition.then_some(()).ok_or(Stop::Invalid)
}
