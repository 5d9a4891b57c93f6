//! Reads and validates the file of a saved guest: a record of its memory and [`devices`], followed by what it
//! needs to [`boot`] if it has firmware, and by its [`volumes`].

pub mod boot;
pub mod devices;
pub mod volumes;

use std::fs::File;
use std::io::{BufReader, Read as _, Take};
use std::path::Path;

use el2_hyp::record::header::Header;
use el2_hyp::record::images::Digest;
use el2_hyp::record::intake::{Error as RecordError, Event, RecordReader, Taken};
use el2_hyp::record::section::HEAD_BYTES;
use el2_hyp::record::units::{UNIT_BYTES, Units};
use el2_hyp::record::{MAX_SECTION, Malformed};
use el2_hyp::vgic::{Intid, MappedInterrupt};

use crate::operations::firmware::BootImages;
use crate::{Code, Error, Result};
use devices::Devices;
use volumes::read_error;

/// The reader needs the physical interrupt behind the virtual timer. Its number does not affect whether a record is
/// valid.
const ANY_TIMER: MappedInterrupt = MappedInterrupt {
    virtual_intid: Intid::VIRTUAL_TIMER,
    physical_intid: 27,
};
/// The offset of the payload's length in a section's header.
const LENGTH_AT: usize = 8;

/// Validates a record section by section, with the reader that boards use.
pub struct RecordChecker {
    reader: RecordReader,
    images: Vec<Digest>,
    devices: Devices,
    /// The highest page number so far. `has_wrapped` is set when a second pre-copy round starts below it.
    page: u32,
    has_wrapped: bool,
    bytes: u64,
}

impl RecordChecker {
    pub fn new() -> Self {
        Self {
            reader: RecordReader::new(ANY_TIMER),
            images: Vec::new(),
            devices: Devices::default(),
            page: 0,
            has_wrapped: false,
            bytes: 0,
        }
    }

    /// Validates one section. Returns `None` if `bytes` is incomplete, and otherwise whether this was the last section.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Option<bool>, String> {
        let taken = self.reader.take(bytes);
        let Taken::Section(length, event) = taken.map_err(|error| describe(&error))? else {
            return Ok(None);
        };
        if length != bytes.len() {
            return Err("something follows a section".into());
        }
        self.bytes += length as u64;
        let noted = self.devices.note(bytes);
        noted.map_err(|error| format!("a device is damaged: {error}"))?;
        match event {
            Event::Images(images) => self.images = images.digests().to_vec(),
            Event::Pages(units) => {
                let first = units.clone().next().map_or(0, |unit| unit.0);
                self.has_wrapped |= first < self.page;
                self.page = unpack(units)?.max(self.page);
            }
            Event::Blocks(_, units) | Event::Flash(units) => drop(unpack(units)?),
            Event::End => return Ok(Some(true)),
            _ => {}
        }
        Ok(Some(false))
    }

    /// The percentage of the guest's memory that has been seen at least once.
    pub fn percent(&self) -> u64 {
        let pages = self.reader.header().map_or(1, Header::pages).max(1);
        match self.has_wrapped {
            true => 100,
            false => u64::from(self.page) * 100 / u64::from(pages),
        }
    }

    /// The total size of the sections so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Checks that the record is complete, and returns what it holds.
    fn finish(self) -> Result<Contents, String> {
        let (images, bytes) = (self.images, self.bytes);
        let parts = self.reader.finish(0).map_err(|error| describe(&error))?;
        Ok(Contents {
            header: parts.header,
            images,
            devices: self.devices,
            bytes,
            boot: None,
            volumes: Vec::new(),
        })
    }
}

/// Checks that pages or blocks decompress, and returns the number of the last.
fn unpack(units: Units<'_>) -> Result<u32, String> {
    let (mut last, mut scratch) = (0, [0; UNIT_BYTES]);
    for (number, content) in units {
        last = number;
        let unpacked = content.unpack(&mut scratch);
        unpacked.map_err(|error| format!("a page or block is damaged: {error}"))?;
    }
    Ok(last)
}

/// Rewords the errors that an operator can do something about.
fn describe(error: &RecordError) -> String {
    match error {
        RecordError::Malformed(_, Malformed::Value("the version of the format")) => format!(
            "it is of another version of the format than {}, which this tool reads: \
             restore it with the tool and boards that saved it",
            el2_hyp::record::header::FORMAT
        ),
        RecordError::Malformed(_, Malformed::Value("the first bytes of a record")) => {
            "it is no saved guest".into()
        }
        other => other.to_string(),
    }
}

/// What the file of a saved guest holds.
#[derive(Debug)]
pub struct Contents {
    /// The guest's machine, and the processor that it ran on.
    pub header: Header,
    /// The digests of its kernel, its initial RAM disk, and its disks' images.
    pub images: Vec<Digest>,
    /// Its disks and NICs.
    pub devices: Devices,
    /// The length of its record.
    pub bytes: u64,
    /// Its firmware, seed and UUID.
    pub boot: Option<BootImages>,
    /// Its local and replicated volumes, in the order of its disks.
    pub volumes: Vec<volumes::StoredVolume>,
}

/// Reads a record's sections from a file.
pub struct Sections(Take<BufReader<File>>);

impl Sections {
    /// Opens the first `bytes` of the file at `path`.
    pub fn open(path: &Path, bytes: u64) -> Result<Self> {
        let file = File::open(path).map_err(|error| Error::file("open", path, error))?;
        Ok(Self(BufReader::new(file).take(bytes)))
    }

    /// Reads the next section into `buffer`. Returns false at the end.
    pub fn next(&mut self, buffer: &mut Vec<u8>) -> Result<bool, String> {
        buffer.resize(HEAD_BYTES, 0);
        let first = self.0.read(&mut buffer[..1]);
        if first.map_err(|error| read_error(&error))? == 0 {
            return Ok(false);
        }
        let mut rest = |to: &mut [u8]| self.0.read_exact(to).map_err(|error| read_error(&error));
        rest(&mut buffer[1..])?;
        let length = buffer[LENGTH_AT..]
            .first_chunk()
            .map(|it| u32::from_le_bytes(*it));
        let length = length.map_or(usize::MAX, |length| length as usize);
        if length > MAX_SECTION - HEAD_BYTES {
            return Err("it is no saved guest, or is damaged: a section of it is too long".into());
        }
        buffer.resize(HEAD_BYTES + length, 0);
        rest(&mut buffer[HEAD_BYTES..])?;
        Ok(true)
    }
}

/// Reads and validates a whole file.
pub fn inspect(path: &Path) -> Result<Contents> {
    let wrong = |why: String| {
        let path = path.display();
        Code::Damaged.error(format!("{path} cannot be restored: {why}"))
    };
    let (mut sections, mut checker) = (Sections::open(path, u64::MAX)?, RecordChecker::new());
    let (mut section, mut is_complete) = (Vec::new(), false);
    while !is_complete && sections.next(&mut section).map_err(wrong)? {
        match checker.take(&section).map_err(wrong)? {
            Some(is_last) => is_complete = is_last,
            None => return Err(wrong("it is truncated".into())),
        }
    }
    if !is_complete {
        return Err(wrong("it is truncated: it has no end".into()));
    }
    let contents = checker.finish().map_err(wrong)?;
    let (file, mut offset) = (sections.0.get_ref().get_ref(), contents.bytes);
    let boot = boot::read(file, &mut offset).map_err(wrong)?;
    if boot.is_some() != contents.header.profile.has_firmware {
        return Err(wrong(
            "it is truncated or damaged behind the guest's memory".into(),
        ));
    }
    let volumes = volumes::read(file, offset).map_err(wrong)?;
    Ok(Contents {
        boot,
        volumes,
        ..contents
    })
}

#[cfg(test)]
mod tests;
