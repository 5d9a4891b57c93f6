//! Reads an image as the records of an import, and keeps a digest of all that it has passed.

use cluster_proto::service::jobs::ResumePoint;
use cluster_proto::service::volume_stream::{self, CHUNK, Record, is_zero};
use cluster_proto::state::types::Digest;
use hearth_pack::DiskImage;
use sha2::{Digest as _, Sha256};

use super::streams::Records;
use crate::{Client, Code, Result};

/// The chunks of data between two resume points: 16 MiB. At each, the board waits for its writes in flight.
const RESUME_CHUNKS: u32 = 256;

fn chain(digest: &Digest, offset: u64, data: &[u8]) -> Digest {
    Sha256::new()
        .chain_update(digest)
        .chain_update(offset.to_le_bytes())
        .chain_update(data)
        .finalize()
        .into()
}

/// Computes the ID that a board gives to imported contents, for a volume that is written without a board.
#[derive(Default)]
pub struct ContentId(Digest);

impl ContentId {
    /// Adds the next chunk that is not all zeros.
    pub fn add(&mut self, offset: u64, chunk: &[u8]) {
        self.0 = chain(&self.0, offset, chunk);
    }

    /// The ID of a volume of this size, which is whole MiB.
    pub fn finish(&self, bytes: u64) -> u64 {
        volume_stream::content_id(&chain(&self.0, bytes, &[]))
    }
}

pub struct ImageReader<'a> {
    image: &'a mut DiskImage,
    /// How far it has read. The digest chains the offset and the bytes of every chunk that is not all zeros.
    pub point: ResumePoint,
    /// If set, it is the digest of every point, and the bytes are not hashed.
    identity: Option<Digest>,
    /// The chunk that was read last.
    data: Vec<u8>,
    chunks_to_resume_point: u32,
}

impl<'a> ImageReader<'a> {
    /// Reads from `point` on.
    pub fn new(image: &'a mut DiskImage, point: ResumePoint) -> Self {
        Self {
            image,
            point,
            identity: None,
            data: vec![0; CHUNK],
            chunks_to_resume_point: 0,
        }
    }

    /// Lets `identity` stand for the image's contents.
    pub fn identified_by(mut self, identity: Option<Digest>) -> Self {
        self.identity = identity;
        self.point.digest = identity.unwrap_or(self.point.digest);
        self
    }

    pub fn length(&self) -> u64 {
        self.image.length()
    }

    pub fn is_at_end(&self) -> bool {
        self.point.offset >= self.length()
    }

    /// Reads the next chunk, and returns false if it is all zeros.
    pub fn read_chunk(&mut self) -> Result<bool> {
        let offset = self.point.offset;
        let (inside, beyond) = self
            .data
            .split_at_mut((self.image.length() - offset).min(CHUNK as u64) as usize);
        self.image.read_at(inside, offset)?;
        beyond.fill(0);
        self.point.offset += CHUNK as u64;
        let has_data = !is_zero(&self.data);
        if has_data && self.identity.is_none() {
            self.point.digest = chain(&self.point.digest, offset, &self.data);
        }
        Ok(has_data)
    }

    /// It covers the image as a board stores it, padded to whole MiB, so a copy from a board has the same.
    fn final_digest(&self) -> Digest {
        chain(
            &self.point.digest,
            self.length().next_multiple_of(1 << 20),
            &[],
        )
    }
}

impl Records for ImageReader<'_> {
    /// A chunk of zeros yields a [`Record::Position`].
    fn next_record(&mut self) -> Result<Record> {
        // A volume has fewer than 2^32 chunks.
        let chunk = (self.point.offset / CHUNK as u64) as u32;
        Ok(if self.chunks_to_resume_point == 0 {
            self.chunks_to_resume_point = RESUME_CHUNKS;
            Record::Resume { point: self.point }
        } else if self.is_at_end() {
            Record::End {
                digest: self.final_digest(),
            }
        } else if self.read_chunk()? {
            self.chunks_to_resume_point -= 1;
            Record::Data { chunk }
        } else {
            Record::Position { chunk }
        })
    }

    fn data(&self) -> &[u8] {
        &self.data
    }

    fn progress(&self) -> (u64, u64) {
        (self.point.offset.min(self.length()), self.length())
    }
}

/// What an image is in a pool.
pub struct Summary {
    /// The ID that it has as a template.
    pub id: u64,
    /// The size of its chunks that are not all zeros.
    pub data_bytes: u64,
}

/// An upper bound of what an image takes as a thin volume. It is read only if its length exceeds `free_bytes`.
pub fn thin_bytes(client: &Client, image: &mut DiskImage, free_bytes: u64) -> Result<u64> {
    match image.length() <= free_bytes {
        true => Ok(image.length()),
        false => Ok(summarize(client, image)?.data_bytes),
    }
}

/// Reads a whole image.
pub fn summarize(client: &Client, image: &mut DiskImage) -> Result<Summary> {
    let mut data_bytes = 0;
    let meter = client.meter(format!("reading {}", image.path.display()));
    let mut reader = ImageReader::new(image, ResumePoint::default());
    while !reader.is_at_end() {
        data_bytes += u64::from(reader.read_chunk()?) * CHUNK as u64;
        meter.show_part(reader.point.offset, reader.length());
        if client.is_cancelled() {
            return Err(Code::Cancelled.error("cancelled: nothing was changed"));
        }
    }
    Ok(Summary {
        id: volume_stream::content_id(&reader.final_digest()),
        data_bytes,
    })
}
