//! The results of guests' checks, and the rules for restarting a guest that fails (docs/internals/health.md).
//!
//! The owner probes and keeps the time. Whether a restart is allowed is decided here, in the order of the log, so two
//! boards cannot restart two members of a group at once.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Phase, Reason, Wanted};
use crate::ids::{GuestId, GuestSet, Span};
use crate::limits::{CHECK_BACKOFF_MAX, CHECK_BACKOFF_MIN, CHECK_SHUTDOWN_S};
use crate::placement::fits_somewhere;
use crate::service::balancing::CheckFailure;
use crate::wire::codec::{record, tagged};

tagged! {
    /// What is known of a guest's check since the guest last booted.
    #[derive(Copy)]
    CheckVerdict {
        /// Nothing yet.
        0 => Pending {},
        /// Nothing yet, and the check itself has caused this boot.
        1 => Restarting {},
        /// It passes.
        2 => Passing {},
        /// Too many probes in a row have failed.
        3 => Failing {
            /// Why the last one did.
            failure: CheckFailure,
        },
    }
}

record! {
    /// The state of a guest's check.
    #[derive(Copy)]
    CheckStatus {
        /// Changes with what is probed, so that a late report about an earlier check is ignored.
        revision: u8,
        /// The present verdict.
        verdict: CheckVerdict,
        /// Whether this revision has ever passed, in any boot.
        has_passed: bool,
        /// The restarts that it has caused since it last passed for [`STEADY`](crate::limits::STEADY).
        restarts: u8,
    }
}

impl CheckStatus {
    /// That of a new guest, and of one without a check.
    pub const NONE: Self = Self {
        revision: 0,
        verdict: CheckVerdict::Pending {},
        has_passed: false,
        restarts: 0,
    };

    /// For how long the guest must go on failing before its next restart.
    #[must_use]
    pub fn backoff(&self) -> Span {
        let doublings = self.restarts.checked_sub(1);
        Span(doublings.map_or(0, |it| {
            (CHECK_BACKOFF_MIN.0 << it.min(16)).min(CHECK_BACKOFF_MAX.0)
        }))
    }

    /// Forgets all results, because they were about another probe or another configuration of the guest.
    pub(super) fn revise(&mut self) {
        *self = Self {
            revision: self.revision.wrapping_add(1),
            ..Self::NONE
        };
    }
}

tagged! {
    /// What an owner reports about a guest's check.
    #[derive(Copy)]
    CheckReport {
        /// The last probe has passed.
        0 => Passed {},
        /// Too many probes in a row have failed.
        1 => Failed {
            /// Why the last one did.
            failure: CheckFailure,
        },
        /// It has failed for all of its back-off, and should be restarted.
        2 => Restart {},
        /// It has passed for long enough to forget its restarts.
        3 => Steady {},
    }
}

/// Why a guest that fails its check is not restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartObstacle {
    /// The check itself may be wrong.
    NeverPassed,
    /// The guest waits for its gateway or its DHCP server.
    NoRoute,
    /// Most members of its group fail, so the cause is probably outside them.
    MostMembersFail,
    /// This other member is being restarted.
    OtherMember(GuestId),
    /// It is migrating or shutting down.
    Busy,
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// The state of a guest's check, if it has one.
    #[must_use]
    pub fn check_status(&self, id: GuestId) -> Option<CheckStatus> {
        let guest = self.guest(id)?;
        guest.policy.check.as_ref().map(|_| guest.check)
    }

    /// True unless a guest runs, and is neither migrating nor shutting down. Failed probes do not count then.
    #[must_use]
    pub fn is_in_transition(&self, id: GuestId) -> bool {
        self.is_shutting_down()
            || self.shutdown(id).is_some()
            || self.guest(id).is_none_or(|it| {
                it.phase != Phase::Running
                    || it.moving.is_some()
                    || it.tenure != self.tenure(it.owner)
            })
    }

    /// What keeps a guest's check from restarting it, apart from its back-off.
    #[must_use]
    pub fn restart_obstacle(&self, id: GuestId) -> Option<RestartObstacle> {
        let status = self.check_status(id)?;
        let verdict = |member: GuestId| self.check_status(member).map(|it| it.verdict);
        let group = self.group_of(id).and_then(|it| self.group(it));
        let members = group
            .map_or(GuestSet::EMPTY, |it| it.active())
            // The verdict of a member that waits for its fenced board is frozen, perhaps for good.
            .filter(|it| self.should_run(it) && !self.awaits_board(it));
        let failing =
            members.filter(|it| matches!(verdict(it), Some(CheckVerdict::Failing { .. })));
        let restarting = members.filter(|it| verdict(it) == Some(CheckVerdict::Restarting {}));
        if !status.has_passed {
            Some(RestartObstacle::NeverPassed)
        } else if let CheckVerdict::Failing {
            failure: CheckFailure::NoRoute {},
        } = status.verdict
        {
            Some(RestartObstacle::NoRoute)
        } else if failing.len() > (members.len() / 2).max(1) {
            Some(RestartObstacle::MostMembersFail)
        } else if let Some(other) = restarting
            .iter()
            .find(|it| *it != id && self.is_coming_back(*it))
        {
            Some(RestartObstacle::OtherMember(other))
        } else {
            self.is_in_transition(id).then_some(RestartObstacle::Busy)
        }
    }

    /// False for a restarted guest that crashes, or that no board can take. Its group must not wait for it.
    fn is_coming_back(&self, id: GuestId) -> bool {
        self.guest(id).is_some_and(|it| {
            it.failures == 0 && (it.phase != Phase::Unowned || fits_somewhere(self, id))
        })
    }

    fn should_run(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| it.wanted == Wanted::Running)
    }

    /// True if a report about that revision of a guest's check would alter the cluster state.
    pub(super) fn alters_check(&self, id: GuestId, revision: u8, report: CheckReport) -> bool {
        let status = self.check_status(id).filter(|it| it.revision == revision);
        // A member that answers while it is shut down must not free its group for the next restart.
        let stays = self.is_live(id) && self.forced_shutdown(id).is_none();
        stays
            && status.is_some_and(|status| match report {
                CheckReport::Passed {} => status.verdict != CheckVerdict::Passing {},
                CheckReport::Failed { failure } => {
                    status.verdict != CheckVerdict::Failing { failure }
                }
                CheckReport::Restart {} => {
                    matches!(status.verdict, CheckVerdict::Failing { .. })
                        && self.restart_obstacle(id).is_none()
                }
                CheckReport::Steady {} => status.restarts > 0,
            })
    }

    pub(super) fn apply_check_report(&mut self, id: GuestId, report: CheckReport) {
        let Some(guest) = self.guest_mut(id) else {
            return;
        };
        let status = &mut guest.check;
        let before = *status;
        match report {
            CheckReport::Passed {} => {
                (status.verdict, status.has_passed) = (CheckVerdict::Passing {}, true);
                // An ordinary boot would only push more useful events out.
                if !before.has_passed || !matches!(before.verdict, CheckVerdict::Pending {}) {
                    self.record_on_owner(EventKind::CheckPassed, Reason::None, id);
                }
            }
            CheckReport::Failed { failure } => {
                status.verdict = CheckVerdict::Failing { failure };
                if !matches!(before.verdict, CheckVerdict::Failing { .. }) {
                    self.record_on_owner(EventKind::CheckFailed, Reason::None, id);
                }
            }
            CheckReport::Restart {} => {
                status.verdict = CheckVerdict::Restarting {};
                status.restarts = status.restarts.saturating_add(1);
                // As after an operator's restart. Any failure from now on is one of the new boot.
                guest.failures = 0;
                // A guest that answers at all has a kernel that can shut down, and may be doing so already.
                let timeout_s = match before.verdict {
                    CheckVerdict::Failing {
                        failure: CheckFailure::Timeout {} | CheckFailure::NoAddress {},
                    } => CHECK_SHUTDOWN_S,
                    _ => self.stop_timeout_s(id),
                };
                self.stop_to_restart(id, Reason::CheckFailed, timeout_s);
            }
            CheckReport::Steady {} => status.restarts = 0,
        }
    }

    /// Drops the verdicts of guests that have ended. This runs after each log entry.
    pub(super) fn reconcile_checks(&mut self) {
        for id in (0..).map(GuestId).take(self.guest_slots()) {
            if self.guest_check(id).is_none() || self.is_live(id) {
                continue;
            }
            self.update(id, |guest| {
                let status = &mut guest.check;
                if guest.wanted != Wanted::Running {
                    (status.verdict, status.restarts) = (CheckVerdict::Pending {}, 0);
                } else if !matches!(status.verdict, CheckVerdict::Restarting {}) {
                    status.verdict = CheckVerdict::Pending {};
                }
            });
        }
    }
}
