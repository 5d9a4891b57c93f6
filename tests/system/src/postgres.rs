//! A client of PostgreSQL: as much of its protocol as a question and its rows take (PostgreSQL 15 documentation,
//! chapter 55, "Frontend/Backend Protocol").

use std::io::{self, BufReader, Read as _, Write as _};

use crate::client::Connection;

/// Protocol 3.0.
const VERSION: u32 = 3 << 16;
/// A message that is longer is none: questions ask for less.
const MAX_MESSAGE: usize = 64 << 20;

/// A session with a server that trusts its clients.
#[derive(Debug)]
pub struct Session {
    stream: BufReader<Connection>,
}

impl Session {
    /// Begins one, as the user `postgres` in the database of that name.
    ///
    /// # Errors
    /// If the server refuses, or the connection breaks.
    pub fn new(mut stream: Connection) -> io::Result<Self> {
        let words = b"user\0postgres\0database\0postgres\0\0";
        let length = (8 + words.len()) as u32;
        let head = [length.to_be_bytes(), VERSION.to_be_bytes()].concat();
        stream.write_all(&[&head, &words[..]].concat())?;
        let stream = BufReader::new(stream);
        let mut session = Self { stream };
        session.answer()?;
        Ok(session)
    }

    /// The rows that answer a question in SQL. When this returns, what it has changed is committed.
    ///
    /// # Errors
    /// If the server refuses ([`io::ErrorKind::Other`]), or the connection breaks.
    pub fn ask(&mut self, question: &str) -> io::Result<Vec<Vec<String>>> {
        let length = (4 + question.len() + 1) as u32;
        let parts = [b"Q", &length.to_be_bytes()[..], question.as_bytes(), b"\0"];
        self.stream.get_mut().write_all(&parts.concat())?;
        self.answer()
    }

    /// Rows, until the server waits for the next question.
    fn answer(&mut self) -> io::Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        let mut refusal = None;
        loop {
            let (kind, body) = self.message()?;
            match kind {
                b'D' => rows.push(row(&body).ok_or(io::ErrorKind::InvalidData)?),
                b'E' => refusal = Some(complaint(&body)),
                b'Z' => return refusal.map_or(Ok(rows), |said| Err(io::Error::other(said))),
                _ => {}
            }
            // A server that refuses a session ends it at once.
            if let (b'E', Some(said)) = (kind, &refusal)
                && said.contains("FATAL")
            {
                return Err(io::Error::other(said.clone()));
            }
        }
    }

    fn message(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut head = [0; 5];
        self.stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let length = (u32::from_be_bytes(length) as usize).checked_sub(4);
        let length = length.filter(|&length| length <= MAX_MESSAGE);
        let mut body = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
        self.stream.read_exact(&mut body)?;
        Ok((kind, body))
    }
}

/// The values of a row as text; one that is null is empty.
fn row(body: &[u8]) -> Option<Vec<String>> {
    let (count, mut rest) = body.split_first_chunk()?;
    let mut values = Vec::new();
    for _ in 0..u16::from_be_bytes(*count) {
        let (length, behind) = rest.split_first_chunk()?;
        // Null has the length -1.
        let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(0);
        let (value, behind) = behind.split_at_checked(length)?;
        values.push(String::from_utf8(value.to_vec()).ok()?);
        rest = behind;
    }
    Some(values)
}

/// The fields of an error, without the letters that name them.
fn complaint(body: &[u8]) -> String {
    let fields = body.split(|&byte| byte == 0);
    let fields = fields.filter_map(|field| Some(String::from_utf8_lossy(field.get(1..)?)));
    fields.collect::<Vec<_>>().join(", ")
}
