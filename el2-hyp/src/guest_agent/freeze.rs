//! Keeps a guest's file systems frozen for as long as a tool asks for that, and thaws them.
//!
//! A thaw is owed from the moment that the freeze command is queued until the agent has confirmed one. It is sent
//! whenever it is owed and no tool holds the freeze.

use super::{Command, Line, Phase, Reply, Session, Status};

/// A freeze ends this long after its tool last asked for it.
pub const FREEZE_LEASE_MS: u64 = 15_000;
/// An unanswered thaw is sent again after this time, without end.
pub const THAW_RETRY_MS: u64 = 30_000;
/// How often an agent may answer the thaw with an error. It also does so after a successful thaw whose hook has failed.
pub const THAW_ATTEMPTS: u8 = 5;

/// The newest freeze.
pub(super) struct Freeze {
    token: u64,
    status: Status,
    expires_ms: u64,
    answer: Line,
}

impl Freeze {
    fn is_held(&self) -> bool {
        matches!(self.status, Status::Pending | Status::Done)
    }
}

impl Session {
    /// Whether the guest's file systems may be frozen.
    pub fn owes_thaw(&self) -> bool {
        self.thaw_attempts > 0
    }

    pub(super) fn hold_freeze(&mut self, token: u64) -> Reply<'_> {
        if !self.is_newest_freeze(token) {
            if let Some(status) = self.obstacle() {
                return status.into();
            }
            // That may take the agent a second, which must not count against the freeze's synchronisation.
            if self.phase == Phase::Executing(Command::SetClock) {
                return Status::Busy.into();
            }
            self.freeze = None;
            self.begin(Command::Freeze);
        }
        let freeze = self.freeze.get_or_insert_with(|| Freeze {
            token,
            status: Status::Pending,
            expires_ms: 0,
            answer: Line::new(),
        });
        freeze.expires_ms = self.now_ms + FREEZE_LEASE_MS;
        Reply {
            text: &freeze.answer,
            ..freeze.status.into()
        }
    }

    pub(super) fn release_freeze(&mut self, token: u64) -> Status {
        if let Some(freeze) = self.freeze.as_ref().filter(|it| it.token == token) {
            if freeze.status == Status::Done {
                self.completed = Some(token);
            }
            self.end_freeze(Status::Lost);
            self.thaw_if_due();
        }
        if self.completed != Some(token) {
            Status::Lost
        } else if self.is_newest_freeze(token) && self.owes_thaw() {
            Status::Pending
        } else {
            Status::Done
        }
    }

    /// Takes the freeze from its tool, if that holds it.
    pub(super) fn end_freeze(&mut self, status: Status) {
        if let Some(freeze) = self.freeze.as_mut().filter(|it| it.is_held()) {
            freeze.status = status;
            self.become_idle();
        }
    }

    fn is_newest_freeze(&self, token: u64) -> bool {
        self.freeze.as_ref().is_some_and(|it| it.token == token)
    }

    /// Whether a tool keeps the guest's file systems frozen.
    pub fn is_freeze_held(&self) -> bool {
        self.freeze.as_ref().is_some_and(Freeze::is_held)
    }

    pub(super) fn thaw_if_due(&mut self) {
        if self.owes_thaw()
            && self.is_connected
            && self.phase == Phase::Idle
            && !self.is_freeze_held()
        {
            self.begin(Command::Thaw);
        }
    }

    pub(super) fn expire_freeze(&mut self) {
        if self
            .freeze
            .as_ref()
            .is_some_and(|it| it.expires_ms <= self.now_ms)
        {
            self.end_freeze(Status::Lost);
        }
    }

    /// Takes the agent's answer to the freeze, which is in `line`.
    pub(super) fn finish_freeze(&mut self, is_success: bool) {
        let Some(freeze) = &mut self.freeze else {
            return;
        };
        freeze.answer.clone_from(&self.line);
        freeze.status = Status::Done;
        if !is_success {
            // An agent undoes a failed freeze by itself, and one that may not freeze may not thaw either.
            (freeze.status, self.thaw_attempts) = (Status::Refused, 1);
        }
        self.become_idle();
        self.thaw_if_due();
    }

    pub(super) fn finish_thaw(&mut self, is_success: bool) {
        self.thaw_attempts = if is_success {
            0
        } else {
            self.thaw_attempts - 1
        };
        match self.owes_thaw() {
            true => self.enter(Phase::BackingOff, &[]),
            false => self.become_idle(),
        }
    }
}
