//! Sends an image to the boards that are creating a volume, one chunk at a time. They have cleared the volume, so
//! chunks of zeros are skipped.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE};
use cluster_proto::service::volumes::VolumeState;
use cluster_proto::service::{ServiceMessage, WINDOW};
use hearth_pack::{DiskImage, Size};

use super::trouble::{job_error, unresponsive};
use crate::{Client, Code, Result};

/// How long to wait for a reply before fragments are sent again.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How often to poll while the board writes a chunk.
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a board may be silent.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often boards are reminded of the job during a long run of zeros.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Reads a chunk, padded with zeros after the image's end. Returns false if it is all zeros.
fn read(image: &mut DiskImage, chunk: u64, to: &mut [u8; CHUNK]) -> Result<bool> {
    let from = chunk * CHUNK as u64;
    let length = (image.length() - from).min(CHUNK as u64) as usize;
    to[length..].fill(0);
    image.read_at(&mut to[..length], from)?;
    Ok(to.iter().any(|&byte| byte != 0))
}

/// Sends `source` to `boards` for the job `id`, and aborts the job if the client is cancelled. `message` is the job's
/// request, which serves as a keep-alive.
pub fn fill(
    client: &mut Client,
    id: u64,
    message: &ServiceMessage<'_>,
    source: &mut DiskImage,
    boards: &[BoardId],
) -> Result<()> {
    let meter = client.meter(source.path.display().to_string());
    let mut bytes = Box::new([0; CHUNK]);
    let chunks = source.length().div_ceil(CHUNK as u64);
    let mut last_sent = client.stopwatch();
    for chunk in 0..chunks {
        if read(source, chunk, &mut bytes)? {
            for board in boards {
                // A volume has fewer than 2^32 chunks.
                send_chunk(client, id, *board, chunk as u32, &bytes)?;
            }
            last_sent = client.stopwatch();
        } else if last_sent.elapsed() > KEEPALIVE_INTERVAL {
            for board in boards {
                client.send(*board, message)?;
            }
            last_sent = client.stopwatch();
        }
        meter.show(chunk * 100 / chunks, chunk * CHUNK as u64);
        if client.is_cancelled() {
            abort(client, id, boards)?;
            return Err(Code::Cancelled.error(format!(
                "cancelled after {} of {}: no volume was created",
                Size(chunk * CHUNK as u64),
                Size(source.length())
            )));
        }
    }
    let end = ServiceMessage::Contents {
        id,
        chunk: 0,
        piece: 0,
        asks: true,
        bytes: &[],
    };
    // All boards get the end before any is waited for, since a copy on only one would be of little use.
    for board in boards {
        client.send(*board, &end)?;
    }
    for board in boards {
        let has_ended = |state: VolumeState| state.gathered.is_none().then_some(());
        let started = client.stopwatch();
        while request(client, id, *board, &end)?
            .and_then(has_ended)
            .is_none()
        {
            if started.elapsed() > crate::cluster::wait::DISK_WAIT {
                return Err(unresponsive(client, *board));
            }
        }
    }
    Ok(())
}

/// Aborts a job. A board that misses this times it out after half a minute.
pub fn abort(client: &mut Client, id: u64, boards: &[BoardId]) -> Result<()> {
    let nothing = ServiceMessage::Contents {
        id,
        chunk: u32::MAX,
        piece: 0,
        asks: false,
        bytes: &[],
    };
    boards
        .iter()
        .try_for_each(|it| client.send(*it, &nothing).map(drop))
}

/// Sends a chunk until the board has all of it.
fn send_chunk(
    client: &mut Client,
    id: u64,
    board: BoardId,
    chunk: u32,
    bytes: &[u8; CHUNK],
) -> Result<()> {
    let mut missing = u64::MAX;
    let mut last_reply = client.stopwatch();
    loop {
        let pieces = (0..u64::BITS as u8).filter(|piece| missing >> piece & 1 != 0);
        let mut pieces = pieces.take(WINDOW as usize).peekable();
        let mut state = None;
        while let Some(piece) = pieces.next() {
            let message = ServiceMessage::Contents {
                id,
                chunk,
                piece,
                asks: pieces.peek().is_none(),
                bytes: &bytes[usize::from(piece) * CHUNK_PIECE..][..CHUNK_PIECE],
            };
            match pieces.peek() {
                Some(_) => _ = client.send(board, &message)?,
                None => state = request(client, id, board, &message)?,
            }
        }
        if missing == 0 {
            client.sleep(WRITE_POLL_INTERVAL);
            // Repeating a fragment that the board has only polls it.
            let message = ServiceMessage::Contents {
                id,
                chunk,
                piece: 0,
                asks: true,
                bytes: &bytes[..CHUNK_PIECE],
            };
            state = request(client, id, board, &message)?;
        }
        let Some(state) = state else {
            if last_reply.elapsed() > TIMEOUT {
                return Err(unresponsive(client, board));
            }
            continue;
        };
        last_reply = client.stopwatch();
        let Some(gathered) = state.gathered else {
            return Err(job_error(client, board, state.trouble));
        };
        missing = match (gathered.chunk == chunk, gathered.has_room) {
            (true, true) => return Ok(()),
            (true, false) => gathered.missing,
            (false, true) => u64::MAX,
            (false, false) => 0,
        };
    }
}

/// Sends a message once, and returns the job's state if a reply comes in time.
fn request(
    client: &mut Client,
    id: u64,
    board: BoardId,
    message: &ServiceMessage<'_>,
) -> Result<Option<VolumeState>> {
    client.send(board, message)?;
    let retransmission = client.deadline(RETRANSMIT_INTERVAL);
    while !retransmission.has_passed() {
        let left = retransmission.remaining();
        let Some((from, bytes)) = client.receive(left)? else {
            continue;
        };
        if let Ok(ServiceMessage::VolumeIs { id: of, state }) = ServiceMessage::get(&bytes)
            && (from, of) == (board, id)
        {
            return Ok(Some(state));
        }
    }
    Ok(None)
}
