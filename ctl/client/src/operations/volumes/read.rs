//! Reads a volume from a board's disk into a file. If it cannot be streamed, it is fetched one chunk at a time.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::datasets::POOLS_SINCE;
use cluster_proto::service::volumes::MAX_REQUEST;
use hearth_pack::DiskImage;
use storage::VolumeName;

use super::disks::VolumeCopy;
pub use super::download::Destination;
use super::download::{Dataset, Download};
use super::job::{Job, Task, job_message};
use super::trouble::job_error;
use crate::{Client, Code, Error, Result};

/// How long to wait for a reply before a request is repeated.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often to poll while the board reads its disk.
const READ_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long the board may be silent.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A chunk whose fragments are arriving.
struct PartialChunk {
    chunk: u32,
    /// One bit for each fragment that has arrived.
    received: u64,
    bytes: Box<[u8; CHUNK]>,
}

/// Reads one copy of a volume. `task` is [`Task::Read`] or [`Task::Salvage`].
pub fn read_volume(
    client: &mut Client,
    name: &VolumeName,
    copy: VolumeCopy,
    task: Task,
    to: Destination<'_>,
) -> Result<()> {
    let download = Download {
        name,
        copy,
        dataset: Dataset::Volume,
        base: None,
        mode: task.export_mode(),
    };
    let has_streams = client
        .peers(copy.board)?
        .is_some_and(|it| it.status.speaks >= POOLS_SINCE);
    if has_streams && download.try_run(client, Some(&to))?.is_ok() {
        return Ok(());
    }
    let (board, job) = (copy.board, Job::new(name, 0, task).request()?);
    to.extend(copy.bytes)?;
    request(
        client,
        board,
        job.id,
        &job_message(&job, &mut [0; MAX_REQUEST]),
        None,
    )?;
    let meter = client.meter(format!("reading {name}"));
    let mut next = 0;
    while let Some(chunk) = fetch(client, board, job.id, next)? {
        let at = u64::from(chunk.chunk) * CHUNK as u64;
        to.write(at, &chunk.bytes[..], copy.bytes)?;
        next = chunk.chunk + 1;
        meter.show_part(at, copy.bytes);
        if client.is_cancelled() {
            end(client, board, job.id)?;
            return Err(Code::Cancelled.error("cancelled: no file was written"));
        }
    }
    end(client, board, job.id)?;
    to.sync()
}

/// Reads a volume into a private temporary file, which is gone once the image is dropped or the process ends.
pub fn to_temporary(client: &mut Client, name: &VolumeName, copy: VolumeCopy) -> Result<DiskImage> {
    fill_temporary(copy.bytes, |to| {
        // The contents only go to another copy of the same volume, or into a comparison.
        client.with_key_volume(|client| read_volume(client, name, copy, Task::Read, to))
    })
}

/// Has `fill` write such a file of this size.
pub fn fill_temporary(
    bytes: u64,
    fill: impl FnOnce(Destination<'_>) -> Result<()>,
) -> Result<DiskImage> {
    let folder = hearth_pack::scratch_folder().unwrap_or_else(std::env::temp_dir);
    let named = tempfile::NamedTempFile::new_in(&folder)
        .map_err(|error| Error::file("write to", &folder, error))?;
    // The contents are raw even if they begin like a qcow2 file.
    let image = DiskImage::within(named.path(), 0, bytes)?;
    let to = Destination {
        file: &named.into_file(),
        path: &image.path,
        offset: 0,
    };
    fill(to)?;
    Ok(image)
}

/// Fetches the first chunk at or after `from` that is not all zeros, if there is one.
fn fetch(client: &mut Client, board: BoardId, id: u64, from: u32) -> Result<Option<PartialChunk>> {
    let mut incoming = PartialChunk {
        chunk: from,
        received: 0,
        bytes: Box::new([0; CHUNK]),
    };
    loop {
        let message = ServiceMessage::AskContents {
            id,
            chunk: incoming.chunk,
            pieces: !incoming.received,
        };
        let found = request(client, board, id, &message, Some(&mut incoming))?;
        if !found.has_room {
            client.sleep(READ_POLL_INTERVAL);
        } else if found.chunk == u32::MAX {
            return Ok(None);
        } else if found.chunk == incoming.chunk && found.missing & !incoming.received == 0 {
            return Ok(Some(incoming));
        }
    }
}

/// Repeats `message` until the board reports its position. Fragments that arrive meanwhile go to `incoming`.
fn request(
    client: &mut Client,
    board: BoardId,
    id: u64,
    message: &ServiceMessage<'_>,
    mut incoming: Option<&mut PartialChunk>,
) -> Result<ChunkProgress> {
    let started = client.stopwatch();
    while started.elapsed() < TIMEOUT {
        client.send(board, message)?;
        let retransmission = client.deadline(RETRANSMIT_INTERVAL);
        while !retransmission.has_passed() {
            let left = retransmission.remaining();
            let Some((from, bytes)) = client.receive(left)? else {
                continue;
            };
            match ServiceMessage::get(&bytes) {
                Ok(ServiceMessage::VolumeIs { id: of, state }) if (from, of) == (board, id) => {
                    return state
                        .gathered
                        .ok_or_else(|| job_error(client, board, state.trouble));
                }
                Ok(ServiceMessage::Contents {
                    id: of,
                    chunk,
                    piece,
                    bytes,
                    ..
                }) if (from, of) == (board, id) => {
                    if let Some(incoming) = &mut incoming {
                        incoming.take(chunk, piece, bytes);
                    }
                }
                _ => {}
            }
        }
    }
    Err(Code::Unreachable.error(format!("{} no longer answers", client.board_name(board))))
}

/// Ends the job. A board that misses this times it out.
fn end(client: &mut Client, board: BoardId, id: u64) -> Result<()> {
    let end = ServiceMessage::Contents {
        id,
        chunk: 0,
        piece: 0,
        asks: false,
        bytes: &[],
    };
    client.send(board, &end).map(drop)
}

impl PartialChunk {
    /// Stores a fragment. One of a later chunk means that the chunks in between are all zeros.
    fn take(&mut self, chunk: u32, piece: u8, bytes: &[u8]) {
        let at = usize::from(piece) * CHUNK_PIECE;
        if chunk < self.chunk || at >= CHUNK || bytes.len() != CHUNK_PIECE {
            return;
        }
        if chunk > self.chunk {
            (self.chunk, self.received) = (chunk, 0);
            self.bytes.fill(0);
        }
        self.received |= 1 << piece;
        self.bytes[at..][..CHUNK_PIECE].copy_from_slice(bytes);
    }
}
