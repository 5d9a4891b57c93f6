//! Sends what a new volume is to hold to the boards that make it. They have cleared it, so what is zeros in the image
//! is left out.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE};
use cluster_proto::service::volumes::VolumeState;
use cluster_proto::service::{ServiceMessage, WINDOW};
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_pack::{DiskImage, Size};
use lab_clock::Instant;

use super::super::session::Session;
use super::carry_out::refused;

/// What was sent is sent again if nobody answers for so long.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(100);
/// While a board writes what it has.
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A board that says nothing for so long is given up.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A board is told so often that more comes, while there is nothing but zeros.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Reads a chunk, with zeros behind the image's end; whether there is anything but zeros.
fn read(image: &mut DiskImage, chunk: u64, to: &mut [u8; CHUNK]) -> Result<bool, Failure> {
    let from = chunk * CHUNK as u64;
    let length = (image.length() - from).min(CHUNK as u64) as usize;
    to[length..].fill(0);
    image.read_at(&mut to[..length], from)?;
    Ok(to.iter().any(|&byte| byte != 0))
}

/// Sends all of it to these boards, by the order of that number.
///
/// # Errors
/// Which board does not take it; or the image cannot be read, or somebody called it off.
pub fn fill(
    client: &mut Session,
    (id, message): (u64, &ServiceMessage<'_>),
    source: &mut DiskImage,
    boards: &[BoardId],
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let bar = Bar::new(source.path.display().to_string());
    let mut bytes = Box::new([0; CHUNK]);
    let chunks = source.length().div_ceil(CHUNK as u64);
    let mut last_sent = Instant::now();
    for chunk in 0..chunks {
        if read(source, chunk, &mut bytes)? {
            for board in boards {
                // A disk has less than 2^32 of them, and so has the volume.
                send_chunk(client, id, *board, chunk as u32, &bytes)?;
            }
            last_sent = Instant::now();
        } else if last_sent.elapsed() > KEEPALIVE_INTERVAL {
            for board in boards {
                client.send(*board, message)?;
            }
            last_sent = Instant::now();
        }
        bar.show(chunk * 100 / chunks, chunk * CHUNK as u64);
        if interrupt.wait(Duration::ZERO) {
            abort(client, id, boards)?;
            return Err(Failure::Trouble(format!(
                "called off after {} of {}: there is no volume",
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
    // To all before anybody is waited for: a copy on one board only would be of little use.
    for board in boards {
        client.send(*board, &end)?;
    }
    for board in boards {
        let is_heard = |state: VolumeState| state.gathered.is_none().then_some(());
        let started = Instant::now();
        while request(client, id, *board, &end)?
            .and_then(is_heard)
            .is_none()
        {
            if started.elapsed() > TIMEOUT {
                return Err(unresponsive(client, *board));
            }
        }
    }
    Ok(())
}

/// Has boards forget an order. One that does not hear it finds out by itself, half a minute later.
///
/// # Errors
/// The way there is broken.
pub fn abort(client: &mut Session, id: u64, boards: &[BoardId]) -> Result<(), Failure> {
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
    client: &mut Session,
    id: u64,
    board: BoardId,
    chunk: u32,
    bytes: &[u8; CHUNK],
) -> Result<(), Failure> {
    let mut missing = u64::MAX;
    let mut heard = Instant::now();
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
            std::thread::sleep(WRITE_POLL_INTERVAL);
            // A piece that the board has is as good as a question.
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
            if heard.elapsed() > TIMEOUT {
                return Err(unresponsive(client, board));
            }
            continue;
        };
        heard = Instant::now();
        let Some(gathered) = state.gathered else {
            return Err(refused(client, board, state.trouble));
        };
        missing = match (gathered.chunk == chunk, gathered.has_room) {
            (true, true) => return Ok(()),
            (true, false) => gathered.missing,
            (false, true) => u64::MAX,
            (false, false) => 0,
        };
    }
}

/// Sends a service message that asks for an answer; what it says, if it comes soon.
fn request(
    client: &mut Session,
    id: u64,
    board: BoardId,
    message: &ServiceMessage<'_>,
) -> Result<Option<VolumeState>, Failure> {
    client.send(board, message)?;
    let sent = Instant::now();
    while let Some(left) = RETRANSMIT_INTERVAL.checked_sub(sent.elapsed()) {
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

fn unresponsive(client: &Session, board: BoardId) -> Failure {
    Failure::Trouble(format!(
        "{} no longer answers: `hearth volume list` shows later what is there",
        client.board_name(board)
    ))
}
