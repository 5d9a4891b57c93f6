//! What a node remembers of its copies of guests.

use crate::ids::{Epoch, Micros, MigrationId, Span, Tenure};
use crate::limits::{BACKOFF_MAX, BACKOFF_MIN};
use crate::state::types::{Observation, Reason};

/// What this board's copy of a guest is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CopyState {
    /// There is none.
    None,
    /// It was told to start.
    Starting,
    /// It runs.
    Running,
    /// It was told to go.
    Going,
}

/// What this board asks the cluster state about a copy that it has stopped for good, unless the cluster state gives it
/// back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct HandoverRequest {
    /// The move of which the destination has all; none: the guest is to stay.
    pub complete: Option<MigrationId>,
    /// Why it is to stay.
    pub reason: Reason,
}

/// Those [`Observation`]s that tell of a copy itself. A node has one for each guest, and the others are large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CopyReport {
    Running,
    Gone { reason: Reason },
    Stays { id: MigrationId, reason: Reason },
    Steady,
}

impl From<CopyReport> for Observation {
    fn from(seen: CopyReport) -> Self {
        match seen {
            CopyReport::Running => Self::Running {},
            CopyReport::Gone { reason } => Self::Gone { reason },
            CopyReport::Stays { id, reason } => Self::Stays { id, reason },
            CopyReport::Steady => Self::Steady {},
        }
    }
}

/// This board's copy of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct GuestCopy {
    pub state: CopyState,
    pub frozen: bool,
    pub epoch: Epoch,
    pub tenure: Tenure,
    /// Since when it has run.
    pub since: Micros,
    /// What the leader is to be told.
    pub report: Option<CopyReport>,
    pub report_at: Micros,
    /// The move that the driver was told of last, until it is told that it is over.
    pub migration: Option<MigrationId>,
    /// Once it was asked, no word but the cluster state's lets the copy go on.
    pub handover: Option<HandoverRequest>,
    /// The standby that the driver was told of last, until it is told that it is over.
    pub standby: Option<MigrationId>,
    /// What the leader is to be told of that standby: that it is ready, or why it is given up.
    pub standby_report: Option<Result<(), Reason>>,
}

impl GuestCopy {
    pub const NONE: Self = Self {
        state: CopyState::None,
        frozen: false,
        epoch: Epoch(0),
        tenure: Tenure(0),
        since: Micros(0),
        report: None,
        report_at: Micros(0),
        migration: None,
        handover: None,
        standby: None,
        standby_report: None,
    };

    /// Whether it has effects while the lease holds.
    pub fn runs(&self) -> bool {
        matches!(self.state, CopyState::Starting | CopyState::Running)
            && !self.frozen
            && self.handover.is_none()
    }

    /// Whether the driver still has something to do for the move that it was told of.
    pub fn is_migrating(&self, id: MigrationId) -> bool {
        let given_up =
            matches!(&self.report, Some(CopyReport::Stays { id: over, .. }) if *over == id);
        self.state == CopyState::Running && self.migration == Some(id) && !given_up
    }

    /// It is to go; nothing that it was asked or told counts any more.
    pub fn begin_destroy(&mut self) {
        self.state = CopyState::Going;
        (self.report, self.migration, self.handover) = (None, None, None);
        (self.standby, self.standby_report) = (None, None);
    }
}

/// Whether a guest that left its owner for this reason did so because of its board, and did not fail.
pub(super) fn is_board_failure(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Silent
            | Reason::Leaseless
            | Reason::Rebooted
            | Reason::Reformed
            | Reason::Drained
            | Reason::Displaced
    )
}

/// When a guest that failed so often may be tried again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backoff {
    failures: u8,
    until: Micros,
}

impl Backoff {
    pub const NONE: Self = Self {
        failures: 0,
        until: Micros(0),
    };

    /// From when on it may be tried again, after `failures`: a pause begins when their number is seen to have changed.
    pub fn until(&mut self, failures: u8, now: Micros) -> Micros {
        if self.failures != failures {
            let doublings = u32::from(failures.saturating_sub(1)).min(16);
            let pause = Span((BACKOFF_MIN.0 << doublings).min(BACKOFF_MAX.0));
            self.until = if failures == 0 { now } else { now.after(pause) };
            self.failures = failures;
        }
        self.until
    }

    /// It is tried now. If that fails, the next pause begins, even where the number cannot grow any more.
    pub fn tried(&mut self) {
        *self = Self::NONE;
    }
}
