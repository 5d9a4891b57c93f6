//! What a volume holds, from a board's disk to a file.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE, ChunkProgress};
use cluster_proto::service::volumes::MAX_REQUEST;
use el2_hyp::volume::Label;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_pack::DiskImage;
use lab_clock::Instant;

use super::super::session::Session;
use super::carry_out::{Task, question, refused};

/// What was asked is asked again if nobody answers for so long.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(100);
/// While a board reads its disk.
const READ_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A board that says nothing for so long is given up.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A chunk as it comes.
struct PartialChunk {
    chunk: u32,
    /// Pieces that came, a bit each.
    received: u64,
    bytes: Box<[u8; CHUNK]>,
}

/// Writes what a volume of so many bytes holds to a new file, with holes where there are zeros. `task` is
/// [`Task::Read`] or [`Task::Salvage`].
///
/// # Errors
/// The board does not tell, the file cannot be written, or somebody called it off.
pub fn export(
    client: &mut Session,
    board: BoardId,
    volume: (&Label, u64),
    (path, task): (&Path, &Task),
) -> Result<(), Failure> {
    let file = File::create_new(path).map_err(|error| Failure::file("write", path, error))?;
    read(client, (board, task), volume, (&file, path, 0))
}

/// The same to a file that ends before the byte `from`, from there on.
///
/// # Errors
/// Those of [`export`].
pub fn append(
    client: &mut Session,
    board: BoardId,
    volume: (&Label, u64),
    to: (&File, &Path, u64),
) -> Result<(), Failure> {
    read(client, (board, &Task::Read), volume, to)
}

fn read(
    client: &mut Session,
    (board, task): (BoardId, &Task),
    (name, length): (&Label, u64),
    (file, path, from): (&File, &Path, u64),
) -> Result<(), Failure> {
    let interrupt = Interrupt::catch()?;
    let order = task.order(name, 0)?;
    let trouble = |error| Failure::file("write", path, error);
    file.set_len(from + length).map_err(trouble)?;
    let mut buffer = [0; MAX_REQUEST];
    request(
        client,
        board,
        order.id,
        &question(&order, &mut buffer),
        None,
    )?;
    let bar = Bar::new(format!("{name} is read"));
    let mut next = 0;
    while let Some(chunk) = fetch(client, board, order.id, next)? {
        let at = u64::from(chunk.chunk) * CHUNK as u64;
        let bytes = (length.saturating_sub(at)).min(CHUNK as u64) as usize;
        file.write_all_at(&chunk.bytes[..bytes], from + at)
            .map_err(trouble)?;
        next = chunk.chunk + 1;
        bar.show_part(at, length);
        if interrupt.wait(Duration::ZERO) {
            end(client, board, order.id)?;
            return Err(Failure::Trouble("called off: there is no file".into()));
        }
    }
    end(client, board, order.id)?;
    file.sync_data().map_err(trouble)
}

/// What a volume of so many bytes holds, by way of a file of this machine that is gone when that is dropped.
///
/// # Errors
/// Those of [`export`].
pub fn to_temporary(
    client: &mut Session,
    board: BoardId,
    (name, length): (&Label, u64),
) -> Result<DiskImage, Failure> {
    // Nobody else may look into it.
    let folder = tempfile::tempdir().map_err(|error| {
        Failure::Trouble(format!(
            "cannot make a folder for what {name} holds: {error}"
        ))
    })?;
    let path = folder.path().join(name.as_str());
    export(client, board, (name, length), (&path, &Task::Read))?;
    DiskImage::open(&path)
}

/// The first chunk from that one on that holds anything; none if there is none.
fn fetch(
    client: &mut Session,
    board: BoardId,
    id: u64,
    from: u32,
) -> Result<Option<PartialChunk>, Failure> {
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
            std::thread::sleep(READ_POLL_INTERVAL);
        } else if found.chunk == u32::MAX {
            return Ok(None);
        } else if found.chunk == incoming.chunk && found.missing & !incoming.received == 0 {
            return Ok(Some(incoming));
        }
    }
}

/// Asks until the board says what it has; pieces that come are put to their place.
fn request(
    client: &mut Session,
    board: BoardId,
    id: u64,
    message: &ServiceMessage<'_>,
    mut incoming: Option<&mut PartialChunk>,
) -> Result<ChunkProgress, Failure> {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        client.send(board, message)?;
        let sent = Instant::now();
        while let Some(left) = RETRANSMIT_INTERVAL.checked_sub(sent.elapsed()) {
            let Some((from, bytes)) = client.receive(left)? else {
                continue;
            };
            match ServiceMessage::get(&bytes) {
                Ok(ServiceMessage::VolumeIs { id: of, state }) if (from, of) == (board, id) => {
                    return state
                        .gathered
                        .ok_or_else(|| refused(client, board, state.trouble));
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
    Err(Failure::Trouble(format!(
        "{} no longer answers",
        client.board_name(board)
    )))
}

/// Nothing more is wanted. A board that does not hear it finds out by itself.
fn end(client: &mut Session, board: BoardId, id: u64) -> Result<(), Failure> {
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
    /// A piece of a chunk has come: of this one, or of one behind it, since there was nothing between.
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
