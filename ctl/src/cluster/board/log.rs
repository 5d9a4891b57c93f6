//! `hearth board log`: what a board has written to its console, read by the network.

use std::fmt;
use std::io::{Write as _, stdout};
use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::ServiceMessage;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use serde::Serialize;

use crate::cluster::orders::Done;
use crate::cluster::reach::Target;
use crate::cluster::session::Session;

/// The pause between two requests of `--follow`.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A board that answers other requests, and this many times none for its log, has an older release.
const ATTEMPTS: usize = 3;

const ABOUT: &str = "\
A board keeps the last 32 KiB of its own messages in memory, until it restarts. Each line begins with the seconds since
it was switched on. What its guests say is shown by `hearth guest console`.
With --json, --follow prints an object a line.";

/// Show what a board has written to its console since it booted.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The board.
    name: String,
    /// Go on with what it writes from now on, also after it restarts, until Ctrl-C.
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    reach: Target,
}

/// A part of a board's log.
#[derive(Debug, Default, Serialize)]
struct LogExcerpt {
    board: String,
    /// Whether the board answers; only `--follow` goes on without.
    answers: bool,
    /// Whether it has restarted since the excerpt before.
    restarted: bool,
    /// How many bytes before these lines the board no longer has.
    dropped_bytes: u64,
    lines: Vec<String>,
}

impl fmt::Display for LogExcerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (board, dropped) = (&self.board, self.dropped_bytes);
        if !self.answers {
            writeln!(f, "-- {board} does not answer; waiting for it --")?;
        }
        if self.restarted {
            writeln!(f, "-- {board} has restarted --")?;
        }
        if dropped > 0 {
            writeln!(f, "-- {board} no longer has the {dropped} bytes before --")?;
        }
        self.lines.iter().try_for_each(|it| writeln!(f, "{it}"))
    }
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

/// Reads one board's log.
struct LogReader {
    client: Session,
    board: BoardId,
    cursor: Cursor,
}

impl LogReader {
    /// The next chunk; none if the board does not answer at all.
    fn chunk(&mut self) -> Result<Option<Chunk>, Failure> {
        let cursor = &self.cursor;
        let request = ServiceMessage::AskLog {
            from: cursor.position,
        };
        for _ in 0..ATTEMPTS {
            let chunk = self.client.query(self.board, &request, |it| match it {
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
                .filter(|chunk| cursor.wants(chunk)),
                _ => None,
            })?;
            if chunk.is_some() || self.client.peers(self.board)?.is_none() {
                return Ok(chunk);
            }
        }
        Err(Failure::Trouble(format!(
            "{} answers, but runs an older release that keeps no log: `hearth upgrade` gives it this one",
            self.client.board_name(self.board)
        )))
    }

    /// What the board has written since the last call.
    fn read(&mut self) -> Result<LogExcerpt, Failure> {
        let mut excerpt = LogExcerpt::default();
        let answers = loop {
            let Some(chunk) = self.chunk()? else {
                break false;
            };
            if !self.cursor.take(chunk, &mut excerpt) {
                break true;
            }
        };
        Ok(LogExcerpt {
            board: self.client.board_name(self.board),
            answers,
            ..excerpt
        })
    }

    /// Prints what is new, and whenever the board stops or starts answering, until Ctrl-C.
    fn follow(&mut self, json: bool) -> Result<Answer, Failure> {
        let interrupt = Interrupt::catch()?;
        let mut answered = true;
        loop {
            let excerpt = self.read()?;
            let has_changed = std::mem::replace(&mut answered, excerpt.answers) != excerpt.answers;
            if has_changed || excerpt.restarted || !excerpt.lines.is_empty() {
                let text = Answer::from(excerpt).line(json);
                let mut lines = text.lines();
                if lines.any(|line| writeln!(stdout(), "{line}").is_err()) {
                    break;
                }
            }
            if interrupt.wait(POLL_INTERVAL) {
                break;
            }
        }
        Ok(Done::new("no longer following").into())
    }
}

/// Shows a board's log.
///
/// # Errors
/// It is no board, has an older release, or (without `--follow`) does not answer.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let name = &arguments.name;
    let client = arguments.reach.connect()?;
    let board = client.board(name)?;
    if client.outline.boards[board.at()].witness {
        return Err(Failure::Trouble(format!(
            "{name} is a witness, and keeps no log: see what `hearth witness` prints on its machine"
        )));
    }
    let mut reader = LogReader {
        client,
        board,
        cursor: Cursor::default(),
    };
    if arguments.follow {
        return reader.follow(json);
    }
    let excerpt = reader.read()?;
    if excerpt.answers {
        return Ok(excerpt.into());
    }
    Err(Failure::Trouble(match reader.client.outline.boards.len() {
        1 => {
            format!("{name} does not answer: a board that stands alone has its serial console only")
        }
        _ => format!(
            "{name} does not answer: it is off or cut off, or was packed with another key; --follow waits for it"
        ),
    }))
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
