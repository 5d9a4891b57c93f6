//! Asks the init of a container guest whether its container is healthy.
//!
//! A query interrupts no command, and goes before the next message of the stream.

use super::{Command, Phase, Session, Status, returned_string};

/// The time from the end of one query to the next.
pub(super) const HEALTH_INTERVAL_MS: u64 = 2_000;

/// What is known since the port was opened, or the guest came to this board.
#[derive(Default)]
pub(super) struct Health {
    verdict: Option<Status>,
    next_ms: u64,
    is_wanted: bool,
}

impl Session {
    /// Queries the init if that is due, and returns its newest verdict: healthy (`Done`), unhealthy (`Refused`), or
    /// starting (`Pending`). The init may also be `Silent`, `Absent`, or `Busy` with a freeze.
    pub fn health(&mut self, now_ms: u64) -> Status {
        self.health.is_wanted = self.health.next_ms <= now_ms;
        self.poll(now_ms);
        self.obstacle()
            .or(self.health.verdict)
            .unwrap_or(Status::Pending)
    }

    pub(super) fn query_health_if_wanted(&mut self) {
        if self.health.is_wanted && self.phase == Phase::Idle && self.obstacle().is_none() {
            self.begin(Command::Health);
        }
    }

    pub(super) fn finish_health(&mut self, verdict: Status) {
        self.health = Health {
            verdict: Some(verdict),
            next_ms: self.now_ms + HEALTH_INTERVAL_MS,
            is_wanted: false,
        };
        self.become_idle();
    }
}

/// Reads the init's answer. An error counts as unhealthy.
pub(super) fn verdict(line: &[u8]) -> Status {
    match returned_string(line) {
        Some(b"healthy") => Status::Done,
        Some(b"starting") => Status::Pending,
        _ => Status::Refused,
    }
}
