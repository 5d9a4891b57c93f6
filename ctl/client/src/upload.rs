//! Giving a board an image: the tool offers it, and the board pulls it piece by piece.

use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::Image;
use cluster_proto::service::{ImageRefusal, PIECE, ServiceMessage, WINDOW, piece_range};
use hearth_pack::content::Content;
use hearth_pack::{FoundImage, Size};

use crate::clock::Stopwatch;
use crate::{Client, Code, Error, Meter, Result};

/// An offer of which nothing has come is made again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A board that says nothing for so long is given up.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A board that is busy with another image is waited for.
const BUSY_TIMEOUT: Duration = Duration::from_secs(120);

/// An image on its way to a board.
struct Upload<'a> {
    client: &'a mut Client,
    board: BoardId,
    image: Image,
    content: Content,
    path: &'a Path,
    /// How far pieces were asked for, bytes.
    asked: u64,
    meter: Meter,
}

/// Uploads an image to `board`.
pub fn upload(client: &mut Client, board: BoardId, found: &FoundImage) -> Result<()> {
    let path = found.path.as_path();
    let content = found.open().map_err(|why| why.into_failure(path))?;
    let mut upload = Upload {
        meter: client.meter(path.display().to_string()),
        client,
        board,
        image: found.image,
        content,
        path,
        asked: 0,
    };
    upload.run()
}

impl Upload<'_> {
    fn run(&mut self) -> Result<()> {
        let started = self.client.stopwatch();
        let mut heard = self.client.stopwatch();
        let mut offered: Option<Stopwatch> = None;
        loop {
            if offered
                .as_ref()
                .is_none_or(|at| at.elapsed() > POLL_INTERVAL)
            {
                let offer = ServiceMessage::Offer {
                    digest: self.image.digest.0,
                    length: self.image.length,
                };
                self.client.send(self.board, &offer)?;
                offered = Some(self.client.stopwatch());
            }
            if heard.elapsed() > TIMEOUT {
                return Err(self.silent());
            }
            if self.client.is_cancelled() {
                return Err(Code::Cancelled
                    .error(format!("cancelled while uploading {}", self.path.display())));
            }
            let Some((from, bytes)) = self.client.receive(POLL_INTERVAL)? else {
                continue;
            };
            if from != self.board {
                continue;
            }
            match ServiceMessage::get(&bytes) {
                Ok(ServiceMessage::Ask {
                    digest,
                    first,
                    wanted,
                }) if digest == self.image.digest.0 => {
                    (heard, offered) = (self.client.stopwatch(), Some(self.client.stopwatch()));
                    self.give(first, wanted)?;
                }
                Ok(ServiceMessage::Have { digest, bytes }) if digest == self.image.digest.0 => {
                    heard = self.client.stopwatch();
                    if bytes == self.image.length {
                        return Ok(());
                    }
                }
                Ok(ServiceMessage::Refuse { digest, why }) if digest == self.image.digest.0 => {
                    heard = self.client.stopwatch();
                    self.refused(why, &started)?;
                }
                _ => {}
            }
        }
    }

    /// Sends the pieces that were asked for.
    fn give(&mut self, first: u32, wanted: u16) -> Result<()> {
        for place in 0..WINDOW {
            let number = first.saturating_add(place);
            let range = piece_range(number, self.image.length);
            let Some((from, size)) = range.filter(|_| wanted & 1 << place != 0) else {
                continue;
            };
            let mut room = [0; PIECE];
            let bytes = &mut room[..size];
            self.content
                .read_at(bytes, from.into())
                .map_err(|error| Error::file("read", self.path, error))?;
            let piece = ServiceMessage::Piece {
                digest: self.image.digest.0,
                number,
                bytes,
            };
            self.client.send(self.board, &piece)?;
            self.asked = self.asked.max(u64::from(from));
        }
        let percent = self.asked * 100 / u64::from(self.image.length.max(1));
        self.meter.show(percent, self.asked);
        Ok(())
    }

    /// What a refusal means; one that will pass is waited for.
    fn refused(&self, why: ImageRefusal, started: &Stopwatch) -> Result<()> {
        let board = self.client.board_name(self.board);
        let why = match why {
            ImageRefusal::Busy | ImageRefusal::Silent if started.elapsed() < BUSY_TIMEOUT => {
                self.client.sleep(POLL_INTERVAL);
                return Ok(());
            }
            ImageRefusal::Busy => "it is busy with another image".to_string(),
            ImageRefusal::Silent => "it did not hear this tool any more".to_string(),
            ImageRefusal::NoRoom => format!(
                "it has no memory left for {}: stop or delete a guest there, or make images smaller",
                Size(self.image.length.into())
            ),
            ImageRefusal::Length => "it is empty or longer than a board takes".to_string(),
            ImageRefusal::Digest => {
                "what arrived is not what was offered: the file changed meanwhile".to_string()
            }
        };
        Err(Code::Refused.error(format!(
            "board {board} does not take {}: {why}",
            self.path.display()
        )))
    }

    fn silent(&self) -> Error {
        Code::Unreachable.error(format!(
            "board {} no longer answers while it is given {}: try again, what it has it \
             keeps for a moment",
            self.client.board_name(self.board),
            self.path.display()
        ))
    }
}
