//! Translates between the records of an import or export and the fragments that released tools exchange.

use alloc::vec::Vec;

use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::jobs::JobError;
use cluster_proto::service::volume_stream::Record;
use cluster_proto::service::volumes::VolumeTask;
use storage::requests::{Client, Requests};

use super::export::Export;
use super::host::JobHost;
use super::import::Import;
use crate::volumes::jobs::{allocate, fragments_with_data};

/// The chunk that is being gathered, or that the tool may fetch.
pub struct Fragments {
    pub progress: ChunkProgress,
    /// The tool has ended the transfer.
    pub has_ended: bool,
    /// The lowest chunk that the tool still wants.
    wanted: u32,
    buffer: Vec<u8>,
}

impl Fragments {
    pub fn new(task: VolumeTask) -> Result<Self, JobError> {
        let progress = ChunkProgress {
            has_room: task == VolumeTask::Fill,
            ..ChunkProgress::NONE
        };
        Ok(Self {
            progress,
            has_ended: false,
            wanted: 0,
            buffer: allocate(0, CHUNK)?,
        })
    }

    /// True once a fragment has come.
    pub fn has_begun(&self) -> bool {
        self.progress.chunk != ChunkProgress::NONE.chunk
    }

    pub fn write(&mut self, chunk: u32, fragment: u8, bytes: &[u8]) {
        if bytes.len() == CHUNK_PIECE
            && !self.has_ended
            && let Some(at) = self.progress.take(chunk, fragment)
        {
            self.buffer[at..][..CHUNK_PIECE].copy_from_slice(bytes);
        }
    }

    /// Passes a whole chunk on, or the end.
    pub fn feed(
        &mut self,
        import: &mut Import,
        queue: &mut Requests,
        client: Client,
    ) -> Result<(), JobError> {
        if self.progress.is_whole() {
            self.progress.has_room = import.accept(
                queue,
                client,
                &Record::Data {
                    chunk: self.progress.chunk,
                },
                &self.buffer,
            )?;
        }
        if self.has_ended && self.progress.has_room {
            import.accept(queue, client, &Record::End { digest: [0; _] }, &[])?;
        }
        Ok(())
    }

    /// Tools read forwards, so a request for an earlier chunk is a late duplicate.
    pub fn seek(&mut self, chunk: u32) {
        self.wanted = self.wanted.max(chunk);
        self.progress.has_room &= self.progress.chunk >= self.wanted;
    }

    /// Takes the export's next chunk if the tool is done with the last.
    pub fn load(
        &mut self,
        export: &mut Export,
        host: &mut dyn JobHost,
        client: Client,
    ) -> Result<(), JobError> {
        if self.progress.has_room {
            return Ok(());
        }
        export.produce(
            host,
            client,
            &mut |record, data| match (*record, fragments_with_data(data)) {
                (Record::Data { chunk }, missing @ 1..) if chunk >= self.wanted => {
                    self.buffer[..data.len()].copy_from_slice(data);
                    self.progress = ChunkProgress {
                        chunk,
                        missing,
                        has_room: true,
                    };
                }
                (Record::End { .. }, _) => self.progress = ChunkProgress::NONE,
                _ => {}
            },
        )
    }

    pub fn read(&self, fragment: u8, to: &mut [u8; CHUNK_PIECE]) {
        if let Some(bytes) = self.buffer.as_chunks().0.get(usize::from(fragment)) {
            *to = *bytes;
        }
    }
}
