//! A model of `qemu-guest-agent`, for tests.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{DELIMITER, Session};

const ERROR: &[u8] = b"{\"error\": {\"class\": \"GenericError\", \"desc\": \"no\"}}\n";

/// A command that only the init of a container guest knows.
#[derive(Clone, Copy, Debug)]
pub enum InitCommand<'a> {
    /// `hearth-health`.
    Health,
    /// `hearth-stream`, with its message.
    Stream(&'a str),
}

/// Returns the string that answers a command, or `None` for an error.
pub type Init<'a> = dyn FnMut(InitCommand<'_>) -> Option<String> + 'a;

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
        self.execute_with(&mut |_| None)
    }

    fn execute_with(&mut self, init: &mut Init<'_>) -> Option<Vec<u8>> {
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
        let command = match line.strip_prefix(r#"{"execute":"hearth-stream","arguments":{"data":""#)
        {
            Some(rest) => rest.strip_suffix("\"}}\n").map(InitCommand::Stream),
            None => (line == "{\"execute\":\"hearth-health\"}\n").then_some(InitCommand::Health),
        };
        if let Some(command) = command {
            let answer = init(command).map(|it| format!("{{\"return\":\"{it}\"}}\n"));
            return Some(answer.map_or(ERROR.into(), String::into_bytes));
        }
        let freezes = match line.trim_end() {
            r#"{"execute":"guest-network-get-interfaces"}"# => {
                return Some(format!("{}\n", self.interfaces).into());
            }
            r#"{"execute":"guest-fsfreeze-freeze"}"# => true,
            r#"{"execute":"guest-fsfreeze-thaw"}"# => false,
            r#"{"execute":"guest-get-time"}"# => return Some(ERROR.into()),
            r#"{"execute":"guest-shutdown"}"# => return None,
            line if line.starts_with(r#"{"execute":"hearth-time","#) => return Some(ERROR.into()),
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
        self.serve_as_init(session, &mut |_| None);
    }

    /// The same in a container guest, where `init` answers the further commands.
    pub fn serve_as_init(&mut self, session: &mut Session, init: &mut Init<'_>) {
        self.accept(session, usize::MAX);
        while let Some(answer) = self.execute_with(init) {
            session.receive(&answer);
            self.accept(session, usize::MAX);
        }
    }
}

/// A [`FakeAgent`] in a guest whose clock stands still unless it is set.
#[derive(Clone, Default)]
pub struct ClockedAgent {
    /// It executes all other commands.
    pub agent: FakeAgent,
    /// The clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// How often it has been told to set the clock.
    pub settings: u8,
    /// It refuses to.
    pub is_read_only: bool,
}

impl ClockedAgent {
    /// Answers the one command that the session has queued, if any.
    ///
    /// # Panics
    /// If the command is unknown or malformed.
    pub fn answer(&mut self, session: &mut Session) {
        self.agent.accept(session, usize::MAX);
        let line = String::from_utf8_lossy(&self.agent.input);
        let setting = line.strip_prefix(r#"{"execute":"guest-set-time","arguments":{"time":"#);
        if let Some(nanos) = setting {
            let nanos: u64 = nanos.trim_end_matches("}}\n").parse().expect("a time");
            self.settings += 1;
            if self.is_read_only {
                session.receive(ERROR);
            } else {
                self.unix_ms = nanos / 1_000_000;
                session.receive(b"{\"return\": {}}\n");
            }
        } else if line == "{\"execute\":\"guest-get-time\"}\n" {
            session.receive(format!("{{\"return\": {}000000}}\n", self.unix_ms).as_bytes());
        } else {
            while let Some(answer) = self.agent.execute() {
                session.receive(&answer);
            }
        }
        self.agent.input.clear();
    }

    /// Answers until the session has nothing more to say.
    pub fn serve(&mut self, session: &mut Session) {
        while !session.output().is_empty() {
            self.answer(session);
        }
    }
}
