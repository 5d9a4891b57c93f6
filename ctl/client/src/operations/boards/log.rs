//! Reads what a board has written to its console.

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::log::PREVIOUS_BOOT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::alerts;
use crate::{Client, Code, Error, Result};

/// How often a board that answers other requests is asked for its log.
const ATTEMPTS: usize = 3;

/// A part of a board's log.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LogExcerpt {
    /// The board's name.
    pub board: String,
    /// Whether the board answers; only `--follow` goes on without.
    pub answers: bool,
    /// Whether it has restarted since the excerpt before.
    pub restarted: bool,
    /// How many bytes before these lines the board no longer has.
    pub dropped_bytes: u64,
    /// The complete lines, without their line ends.
    pub lines: Vec<String>,
}

/// Why a board restarted, and the end of the log that it had before.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PreviousLog {
    /// The board's name.
    pub board: String,
    /// `panic`, `fault`, `watchdog`, `failed`, `ordered`, `power` or `unknown`.
    pub reason: String,
    /// The reason as a sentence.
    pub text: String,
    /// How many bytes before these lines were not kept.
    pub dropped_bytes: u64,
    /// The lines that have survived, without their line ends. A fault report comes last.
    pub lines: Vec<String>,
}

/// A board's answer.
struct Chunk {
    incarnation: Incarnation,
    from: u64,
    end: u64,
    bytes: Vec<u8>,
}

/// Turns chunks into whole lines.
#[derive(Default)]
struct Cursor {
    incarnation: Option<Incarnation>,
    position: u64,
    /// The beginning of a line whose end has not come yet.
    partial: Vec<u8>,
    /// Whether the beginning of the current line was overwritten.
    is_cut: bool,
}

impl Cursor {
    /// Whether a chunk is news, and no repeated answer to an earlier request.
    fn wants(&self, chunk: &Chunk) -> bool {
        self.incarnation != Some(chunk.incarnation) || chunk.from >= self.position
    }

    /// Adds a chunk to `excerpt`, and returns whether to ask for more at once.
    fn take(&mut self, chunk: Chunk, excerpt: &mut LogExcerpt) -> bool {
        let before = self.incarnation.replace(chunk.incarnation);
        if before.is_some_and(|it| it != chunk.incarnation) {
            // The request named a position of the former boot.
            *self = Self::default();
            *excerpt = LogExcerpt {
                restarted: true,
                ..LogExcerpt::default()
            };
            return true;
        }
        if chunk.from > self.position {
            excerpt.dropped_bytes += chunk.from - self.position + self.partial.len() as u64;
            (self.partial, self.is_cut) = (Vec::new(), true);
        }
        self.position = chunk.from.saturating_add(chunk.bytes.len() as u64);
        self.partial.extend(&chunk.bytes);
        while let Some(end) = self.partial.iter().position(|byte| *byte == b'\n') {
            let line: Vec<_> = self.partial.drain(..=end).collect();
            if std::mem::take(&mut self.is_cut) {
                excerpt.dropped_bytes += line.len() as u64;
            } else {
                let line = String::from_utf8_lossy(&line[..end]);
                excerpt.lines.push(line.into_owned());
            }
        }
        !chunk.bytes.is_empty() && self.position < chunk.end
    }
}

/// Returns the log that a board has kept since it booted.
///
/// # Errors
/// The name is not a board's, or the board does not answer.
pub fn read(client: &mut Client, name: &str) -> Result<LogExcerpt> {
    let excerpt = LogReader::new(client, name)?.read(client)?;
    if excerpt.answers {
        return Ok(excerpt);
    }
    Err(unreachable(client, name))
}

/// Returns why a board restarted, and what has survived of its log from before.
///
/// # Errors
/// The name is not a board's, or the board does not answer.
pub fn read_previous(client: &mut Client, name: &str) -> Result<PreviousLog> {
    let mut reader = LogReader {
        start: PREVIOUS_BOOT,
        ..LogReader::new(client, name)?
    };
    let board = client.board_name(reader.board);
    let alerts = alerts::ask(client, reader.board, &board)?;
    let mut alerts = alerts.iter().flatten();
    let Some((reason, text)) = alerts.find_map(|it| Some((it.restart_reason()?, &it.text))) else {
        if client.peers(reader.board)?.is_none() {
            return Err(unreachable(client, name));
        }
        return Ok(PreviousLog {
            reason: "unknown".into(),
            text: format!(
                "{board} knows nothing about its previous boot: it is an emulated board that was switched on"
            ),
            board,
            ..PreviousLog::default()
        });
    };
    let excerpt = reader.read(client)?;
    if !excerpt.answers || excerpt.restarted {
        return Err(unreachable(client, name));
    }
    Ok(PreviousLog {
        reason: reason.into(),
        text: format!("{board} {text}"),
        board,
        dropped_bytes: excerpt.dropped_bytes,
        lines: excerpt.lines,
    })
}

fn unreachable(client: &Client, name: &str) -> Error {
    let why = match client.outline.boards.len() {
        1 => {
            "it is off or cut off, or is standalone, and so has only its screen and its serial console"
        }
        _ => "it is off or cut off, or was packed with another key; --follow waits for it",
    };
    Code::Unreachable.error(format!("{name} does not answer: {why}"))
}

/// Follows one board's log, also across restarts.
pub struct LogReader {
    board: BoardId,
    /// The position at which the log begins: zero, or [`PREVIOUS_BOOT`].
    start: u64,
    cursor: Cursor,
}

impl LogReader {
    /// Starts at the oldest line that the board still has.
    ///
    /// # Errors
    /// The name is unknown, or that of a witness.
    pub fn new(client: &Client, name: &str) -> Result<Self> {
        let board = client.board(name)?;
        if client.outline.boards[board.at()].witness {
            return Err(Code::InvalidRequest.error(text!(
                "{name} is a witness, and keeps no log: see what `hearth witness` prints on its machine"
            )));
        }
        Ok(Self {
            board,
            start: 0,
            cursor: Cursor::default(),
        })
    }

    /// The next chunk; none if the board does not answer at all.
    fn chunk(&mut self, client: &mut Client) -> Result<Option<Chunk>> {
        self.cursor.position = self.cursor.position.max(self.start);
        let (cursor, start) = (&self.cursor, self.start);
        let request = ServiceMessage::AskLog {
            from: cursor.position,
        };
        for _ in 0..ATTEMPTS {
            let chunk = client.query(self.board, &request, |it| match it {
                ServiceMessage::Log {
                    incarnation,
                    from,
                    end,
                    bytes,
                } => Some(Chunk {
                    incarnation,
                    from,
                    end,
                    bytes: bytes.to_vec(),
                })
                // A late answer may be from the other log.
                .filter(|chunk| chunk.from & PREVIOUS_BOOT == start && cursor.wants(chunk)),
                _ => None,
            })?;
            if chunk.is_some() || client.peers(self.board)?.is_none() {
                return Ok(chunk);
            }
        }
        Ok(None)
    }

    /// What the board has written since the last call.
    pub fn read(&mut self, client: &mut Client) -> Result<LogExcerpt> {
        let mut excerpt = LogExcerpt::default();
        let answers = loop {
            let Some(chunk) = self.chunk(client)? else {
                break false;
            };
            if !self.cursor.take(chunk, &mut excerpt) {
                break true;
            }
        };
        Ok(LogExcerpt {
            board: client.board_name(self.board),
            answers,
            ..excerpt
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(boot: u64, from: u64, text: &str, end: u64) -> Chunk {
        Chunk {
            incarnation: Incarnation(boot),
            from,
            end,
            bytes: text.into(),
        }
    }

    #[test]
    fn only_whole_lines_are_shown_and_the_rest_is_counted() {
        let (mut cursor, mut excerpt) = (Cursor::default(), LogExcerpt::default());
        assert!(cursor.take(chunk(1, 100, "ne\ntwo\nthr", 113), &mut excerpt));
        assert!(!cursor.wants(&chunk(1, 100, "ne\n", 113)));
        assert!(!cursor.take(chunk(1, 110, "ee\n", 113), &mut excerpt));
        assert_eq!(excerpt.lines, ["two", "three"]);
        assert_eq!(excerpt.dropped_bytes, 103);
    }

    #[test]
    fn a_new_boot_is_read_from_its_beginning() {
        let (mut cursor, mut excerpt) = (Cursor::default(), LogExcerpt::default());
        cursor.take(chunk(1, 0, "old\n", 4), &mut LogExcerpt::default());
        assert!(cursor.take(chunk(2, 4, "er\n", 7), &mut excerpt));
        assert_eq!(cursor.position, 0);
        assert!(!cursor.take(chunk(2, 0, "longer\n", 7), &mut excerpt));
        assert!(excerpt.restarted);
        assert_eq!(excerpt.lines, ["longer"]);
    }
}
