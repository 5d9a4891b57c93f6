//! A model of `qemu-guest-agent`, for tests.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{DELIMITER, Session};

const ERROR: &[u8] = b"{\"error\": {\"class\": \"GenericError\", \"desc\": \"no\"}}\n";

/// The agent, and the state of its guest's file systems.
#[derive(Clone, Default)]
pub struct FakeAgent {
    /// Whether the file systems are frozen.
    pub is_frozen: bool,
    /// The number of freezes and thaws that fail next.
    pub failures: u8,
    /// Its answer to the request for interfaces.
    pub interfaces: String,
    /// The bytes that it has yet to read.
    pub input: Vec<u8>,
}

impl FakeAgent {
    /// Moves up to `limit` bytes of the session's output to the agent's input.
    pub fn accept(&mut self, session: &mut Session, limit: usize) {
        let length = session.output().len().min(limit);
        self.input.extend(&session.output()[..length]);
        session.consume_output(length);
    }

    /// Executes the next command, if one is complete, and returns the answer.
    ///
    /// # Panics
    /// If the command is unknown.
    pub fn execute(&mut self) -> Option<Vec<u8>> {
        let end = self
            .input
            .iter()
            .position(|it| [b'\n', DELIMITER].contains(it))?;
        let Ok(line) = String::from_utf8(self.input.drain(..=end).collect()) else {
            return Some(ERROR.into());
        };
        if let Some(id) =
            line.strip_prefix(r#"{"execute":"guest-sync-delimited","arguments":{"id":"#)
        {
            let answer = format!("{{\"return\": {}}}\n", id.trim_end_matches("}}\n"));
            return Some([&[DELIMITER], answer.as_bytes()].concat());
        }
        let freezes = match line.trim_end() {
            r#"{"execute":"guest-network-get-interfaces"}"# => {
                return Some(format!("{}\n", self.interfaces).into());
            }
            r#"{"execute":"guest-fsfreeze-freeze"}"# => true,
            r#"{"execute":"guest-fsfreeze-thaw"}"# => false,
            _ => panic!("unknown command {line:?}"),
        };
        if self.failures > 0 {
            self.failures -= 1;
            return Some(ERROR.into());
        }
        self.is_frozen = freezes;
        Some(b"{\"return\": 2}\n".into())
    }

    /// Answers until the session has nothing more to say.
    pub fn serve(&mut self, session: &mut Session) {
        self.accept(session, usize::MAX);
        while let Some(answer) = self.execute() {
            session.receive(&answer);
            self.accept(session, usize::MAX);
        }
    }
}
