//! A node's record of each *copy*, its board's instance of a guest, and the backoff between a guest's restarts.

use crate::ids::{Epoch, Micros, MigrationId, Span, Tenure};
use crate::limits::{BACKOFF_MAX, BACKOFF_MIN};
use crate::state::types::{Observation, Reason};

/// The lifecycle state of this board's copy of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CopyState {
    /// There is no copy.
    None,
    /// The driver was told to start it.
    Starting,
    /// The driver has reported that it runs.
    Running,
    /// The driver was told to destroy it.
    Going,
}

/// A request to decide a migration. The copy stays paused for good, unless the decision leaves the guest here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct HandoverRequest {
    /// The migration that the destination has received completely; `None` asks to keep the guest here.
    pub complete: Option<MigrationId>,
    /// Why the guest should stay.
    pub reason: Reason,
}

/// The [`Observation`]s about a copy's lifecycle. A node stores one per guest, and the other variants are too large for
/// that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CopyReport {
    Running,
    Gone { reason: Reason },
    Stays { id: MigrationId, reason: Reason },
    Steady,
}

impl From<CopyReport> for Observation {
    fn from(report: CopyReport) -> Self {
        match report {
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
    /// When it started to run.
    pub since: Micros,
    /// The report that the cluster state does not reflect yet.
    pub report: Option<CopyReport>,
    pub report_at: Micros,
    /// The migration that the driver was told to start, and not yet to end.
    pub migration: Option<MigrationId>,
    /// Once this is set, only a committed decision lets the copy resume.
    pub handover: Option<HandoverRequest>,
    /// The standby that the driver was told to start, and not yet to end.
    pub standby: Option<MigrationId>,
    /// The pending report about that standby: it is ready, or why it has failed.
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

    /// True if the copy may execute and send output while the lease holds.
    pub fn runs(&self) -> bool {
        matches!(self.state, CopyState::Starting | CopyState::Running)
            && !self.frozen
            && self.handover.is_none()
    }

    /// True if the driver is still working on migration `id`.
    pub fn is_migrating(&self, id: MigrationId) -> bool {
        let given_up =
            matches!(&self.report, Some(CopyReport::Stays { id: over, .. }) if *over == id);
        self.state == CopyState::Running && self.migration == Some(id) && !given_up
    }

    /// Marks the copy as being destroyed, which cancels its reports and requests.
    pub fn begin_destroy(&mut self) {
        self.state = CopyState::Going;
        (self.report, self.migration, self.handover) = (None, None, None);
        (self.standby, self.standby_report) = (None, None);
    }
}

/// True if a guest that lost its owner for this reason did not fail itself.
pub(super) fn is_board_failure(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Silent
            | Reason::Leaseless
            | Reason::Rebooted
            | Reason::Reformed
            | Reason::Drained
            | Reason::Displaced
            | Reason::PoolFull
    )
}

/// Exponential backoff between attempts.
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

    /// When the next attempt is allowed. The delay starts when `failures` is first seen to have changed.
    pub fn until(&mut self, failures: u8, now: Micros) -> Micros {
        if self.failures != failures {
            let doublings = u32::from(failures.saturating_sub(1)).min(16);
            let pause = Span((BACKOFF_MIN.0 << doublings).min(BACKOFF_MAX.0));
            self.until = if failures == 0 { now } else { now.after(pause) };
            self.failures = failures;
        }
        self.until
    }

    /// Records an attempt, so that its failure starts a new delay even if the count of failures has saturated.
    pub fn tried(&mut self) {
        *self = Self::NONE;
    }
}
