//! Reads the parts of an image from files, and verifies them.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use sha2::{Digest as _, Sha256};

use super::Digest;
use super::error::{Result, check_size, damaged, from_stream, into_stream};
use super::limits::{MAX_DOCUMENT_BYTES, MAX_IMAGE_BYTES};
use crate::formats::content::START_BYTES;
use crate::formats::image_store::decoder::{Compression, Decoder};
use crate::formats::image_store::task::Task;
use crate::formats::tar_reader::{Member, TarReader};

const BUFFER_BYTES: usize = 128 << 10;
const REPORT_INTERVAL_BYTES: u64 = 1 << 20;

/// A file, or a member of an archive.
pub struct Blob {
    pub file: File,
    pub range: Range<u64>,
}

impl Blob {
    pub fn whole(file: File) -> io::Result<Self> {
        let range = 0..file.metadata()?.len();
        Ok(Self { file, range })
    }

    pub fn read_document(&self) -> Result<Vec<u8>> {
        check_size(
            self.length(),
            MAX_DOCUMENT_BYTES,
            "a manifest or configuration",
        )?;
        Ok(self.read_start(MAX_DOCUMENT_BYTES)?)
    }

    fn length(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn read_start(&self, max_bytes: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length().min(max_bytes) as usize];
        self.file.read_exact_at(&mut bytes, self.range.start)?;
        Ok(bytes)
    }

    fn stored(&self) -> io::Result<Box<dyn Read + '_>> {
        (&self.file).seek(SeekFrom::Start(self.range.start))?;
        Ok(Box::new((&self.file).take(self.length())))
    }

    /// Goes by the first bytes, as Docker does, because media types are often wrong.
    fn decompressed(&self) -> io::Result<Box<dyn Read + '_>> {
        match Compression::of(&self.read_start(START_BYTES as u64)?) {
            Some(compression) => Ok(Box::new(Decoder::at(
                &self.file,
                compression,
                self.range.start,
            )?)),
            None => self.stored(),
        }
    }
}

pub struct Layer {
    pub blob: Blob,
    /// The digest of the stored bytes. The older format of `docker save` has none.
    pub digest: Option<Digest>,
    /// The digest of the decompressed bytes.
    pub diff_id: Digest,
}

/// Checks the layers as they are stored, so that no decompressor sees other bytes than the image's.
pub fn verify(layers: &[Layer], task: &Task<'_>) -> Result<()> {
    let mut pass = Pass::new("verifying", layers, task)?;
    for Layer { blob, digest, .. } in layers {
        if let Some(digest) = digest {
            pass.read(blob, blob.stored()?, digest, |_| Ok(()))?;
        }
    }
    Ok(())
}

/// Shows `visit` the members of all layers in order, each with its layer's index and its contents.
pub fn for_each_member(
    activity: &str,
    layers: &[Layer],
    task: &Task<'_>,
    mut visit: impl FnMut(usize, &Member, &mut dyn Read) -> Result<()>,
) -> Result<()> {
    let mut pass = Pass::new(activity, layers, task)?;
    for (index, Layer { blob, diff_id, .. }) in layers.iter().enumerate() {
        let stream = blob.decompressed().map_err(from_stream)?;
        pass.read(blob, stream, diff_id, |stream| {
            let mut archive = TarReader::new(stream);
            while let Some(member) = archive.next_member().map_err(from_stream)? {
                visit(index, &member, &mut archive)?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// The progress of reading all layers once.
struct Pass<'a> {
    activity: &'a str,
    task: &'a Task<'a>,
    total_stored_bytes: u64,
    /// The stored size of the layers before the current one.
    finished_stored_bytes: u64,
    read_bytes: u64,
    next_report: u64,
}

impl<'a> Pass<'a> {
    fn new(activity: &'a str, layers: &[Layer], task: &'a Task<'a>) -> Result<Self> {
        let total_stored_bytes = layers
            .iter()
            .map(|it| it.blob.length())
            .fold(0, u64::saturating_add);
        check_size(total_stored_bytes, MAX_IMAGE_BYTES, "all layers")?;
        Ok(Self {
            activity,
            task,
            total_stored_bytes,
            finished_stored_bytes: 0,
            read_bytes: 0,
            next_report: 0,
        })
    }

    /// Lets `consume` read from the blob's `stream`, all of which must have this `digest`.
    fn read(
        &mut self,
        blob: &Blob,
        stream: impl Read,
        digest: &Digest,
        consume: impl FnOnce(&mut dyn Read) -> Result<()>,
    ) -> Result<()> {
        let mut hasher = Sha256::new();
        let inspect = |bytes: &[u8]| {
            hasher.update(bytes);
            self.advance(blob, bytes.len())
        };
        let mut stream = BufReader::with_capacity(BUFFER_BYTES, Inspected { stream, inspect });
        consume(&mut stream)?;
        io::copy(&mut stream, &mut io::sink()).map_err(from_stream)?;
        drop(stream);
        self.finished_stored_bytes += blob.length();
        match Digest::from_hasher(hasher) == *digest {
            true => Ok(()),
            false => Err(damaged(format_args!(
                "the layer {} does not match its digest",
                digest.short()
            ))),
        }
    }

    fn advance(&mut self, blob: &Blob, bytes: usize) -> Result<()> {
        self.read_bytes += bytes as u64;
        check_size(
            self.read_bytes,
            self.task.max_bytes,
            "all layers when they are unpacked",
        )?;
        if self.read_bytes < self.next_report {
            return Ok(());
        }
        self.next_report = self.read_bytes + REPORT_INTERVAL_BYTES;
        let offset = (&blob.file)
            .stream_position()?
            .saturating_sub(blob.range.start);
        let done = self.finished_stored_bytes + offset.min(blob.length());
        self.task
            .report(self.activity, done, Some(self.total_stored_bytes))
    }
}

/// Shows `inspect` all that is read.
struct Inspected<R, F> {
    stream: R,
    inspect: F,
}

impl<R: Read, F: FnMut(&[u8]) -> Result<()>> Read for Inspected<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        (self.inspect)(&buffer[..count]).map_err(into_stream)?;
        Ok(count)
    }
}
