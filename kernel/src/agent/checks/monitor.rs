//! Decides when a guest is probed, which failures count, and when it is due for a restart. It does no I/O.

use cluster_proto::ids::{Micros, Span};
use cluster_proto::limits::STEADY;
use cluster_proto::service::balancing::CheckFailure;
use cluster_proto::state::types::{CheckReport, CheckStatus, CheckVerdict, GuestCheck};

/// For so long after a pause failures do not count, since the guest has work to catch up on.
const RECOVERY: Span = Span::millis(10_000);
/// The longest interval within the start-up allowance, so that the end of a boot is noticed soon.
const STARTUP_INTERVAL: Span = Span::millis(2_000);
/// A longer gap between two polls means that the whole board stood still.
const MAX_POLL_GAP: Span = Span::millis(2_000);
/// The time for another member's probe to time out and its verdict to commit.
const VERDICT_DELAY: Span = Span::millis(5_000);

/// What the cluster state says about a guest's check.
pub(super) struct Context<'a> {
    pub check: &'a GuestCheck,
    pub status: CheckStatus,
    pub is_member: bool,
    pub may_restart: bool,
}

/// The probes of one guest since it booted or arrived on this board.
#[derive(Clone, Copy)]
pub(super) struct Monitor {
    polled_at: Micros,
    /// The time for which the guest has run. Allowance and back-off go by this clock.
    uptime: Micros,
    is_paused: bool,
    recovered_at: Micros,
    probed_at: Option<Micros>,
    /// The guest has yet to pass for the first time in this boot.
    is_booting: bool,
    /// Failures in a row that count.
    failures: u8,
    /// The uptime since which it has passed, or has failed while a restart was allowed.
    since: Micros,
    finding: Option<Result<(), CheckFailure>>,
    is_restart_due: bool,
}

impl Monitor {
    pub fn new(now: Micros, verdict: CheckVerdict) -> Self {
        let is_booting = matches!(
            verdict,
            CheckVerdict::Pending {} | CheckVerdict::Restarting {}
        );
        Self {
            polled_at: now,
            uptime: Micros(0),
            // Any other guest has just migrated, or has resumed from its standby.
            recovered_at: if is_booting { now } else { now.after(RECOVERY) },
            is_paused: false,
            probed_at: None,
            is_booting,
            failures: 0,
            since: Micros(0),
            finding: None,
            is_restart_due: false,
        }
    }

    /// Lets time pass. `is_paused` says that Hearth keeps the guest from answering.
    pub fn advance(&mut self, now: Micros, is_paused: bool) {
        let elapsed = now.since(core::mem::replace(&mut self.polled_at, now));
        self.is_paused = is_paused || elapsed > MAX_POLL_GAP;
        if self.is_paused {
            (self.recovered_at, self.is_restart_due) = (now.after(RECOVERY), false);
        } else {
            self.uptime = self.uptime.after(elapsed);
        }
    }

    fn is_in_allowance(&self, check: &GuestCheck) -> bool {
        self.is_booting && self.uptime.0 < check.startup().0
    }

    /// True if the next probe is to begin now.
    pub fn take_probe(&mut self, check: &GuestCheck) -> bool {
        let interval = match self.is_in_allowance(check) {
            true => check.interval().min(STARTUP_INTERVAL),
            false => check.interval(),
        };
        let is_due = self
            .probed_at
            .is_none_or(|at| self.polled_at.since(at) >= interval);
        if is_due {
            self.probed_at = Some(self.polled_at);
        }
        is_due
    }

    /// Takes in a probe's result. Only a probe that has just failed makes a restart due.
    pub fn record(&mut self, result: Result<(), CheckFailure>, context: &Context) {
        let check = context.check;
        // Catching up closes no port. Otherwise a card that stalls every few seconds would hide a crashed server.
        let is_excused = match result {
            Err(CheckFailure::Refused {}) => self.is_paused,
            _ => self.polled_at < self.recovered_at,
        };
        if result.is_ok() {
            (self.is_booting, self.failures) = (false, 0);
        } else if self.is_in_allowance(check) || is_excused {
            return;
        } else {
            self.failures = self.failures.saturating_add(1);
            if self.failures < check.failures {
                return;
            }
        }
        let has_turned = self.finding.replace(result).map(|it| it.is_ok()) != Some(result.is_ok());
        // When a common cause ends, the last members to recover must not be restarted for it.
        if has_turned || (result.is_err() && !context.may_restart) {
            self.since = self.uptime;
        }
        // Members are probed at different moments, and the first to fail has to know whether the others do.
        let wait_for_group = match context.is_member {
            true => Span(check.interval().0 + VERDICT_DELAY.0),
            false => Span(0),
        };
        let wait = context.status.backoff().max(wait_for_group);
        self.is_restart_due =
            result.is_err() && context.may_restart && self.uptime.since(self.since) >= wait;
    }

    /// What the cluster state does not reflect yet.
    pub fn report(&self, status: CheckStatus) -> Option<CheckReport> {
        match (self.finding?, status.verdict) {
            (Ok(()), CheckVerdict::Passing {}) => {
                let is_steady = self.uptime.since(self.since) >= STEADY;
                (is_steady && status.restarts > 0).then_some(CheckReport::Steady {})
            }
            (Ok(()), _) => Some(CheckReport::Passed {}),
            (Err(failure), CheckVerdict::Failing { failure: known }) if known == failure => {
                self.is_restart_due.then_some(CheckReport::Restart {})
            }
            (Err(failure), _) => Some(CheckReport::Failed { failure }),
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::CheckProbe;

    use super::*;

    const TIMEOUT: CheckFailure = CheckFailure::Timeout {};
    const PASSED: CheckReport = CheckReport::Passed {};
    const FAILED: CheckReport = CheckReport::Failed { failure: TIMEOUT };
    const RESTART: CheckReport = CheckReport::Restart {};
    /// An allowance of 120 s, and three failures 10 s apart.
    static CHECK: GuestCheck = GuestCheck::new(CheckProbe::Agent {});

    /// A guest's behaviour by the second.
    struct Script {
        answers: fn(u64) -> bool,
        failure: CheckFailure,
        is_paused: fn(u64) -> bool,
        may_restart: fn(u64) -> bool,
        is_member: bool,
        restarts: u8,
    }

    const DIES_AT_ONCE: Script = Script {
        answers: |it| it == 0,
        failure: TIMEOUT,
        is_paused: |_| false,
        may_restart: |_| true,
        is_member: false,
        restarts: 0,
    };

    /// The reports with their seconds, up to the first restart.
    fn reports(script: Script) -> Vec<(u64, CheckReport)> {
        let mut status = CheckStatus {
            restarts: script.restarts,
            ..CheckStatus::NONE
        };
        let (mut monitor, mut reports) = (Monitor::new(Micros(0), status.verdict), Vec::new());
        for second in 0..1_000 {
            monitor.advance(Micros(second * 1_000_000), (script.is_paused)(second));
            if monitor.take_probe(&CHECK) {
                let (is_member, may_restart) = (script.is_member, (script.may_restart)(second));
                let result = (script.answers)(second).then_some(()).ok_or(script.failure);
                monitor.record(
                    result,
                    &Context {
                        check: &CHECK,
                        status,
                        is_member,
                        may_restart,
                    },
                );
            }
            while let Some(report) = monitor.report(status) {
                reports.push((second, report));
                match report {
                    CheckReport::Passed {} => status.verdict = CheckVerdict::Passing {},
                    CheckReport::Failed { failure } => {
                        status.verdict = CheckVerdict::Failing { failure }
                    }
                    CheckReport::Steady {} => status.restarts = 0,
                    CheckReport::Restart {} => return reports,
                }
            }
        }
        reports
    }

    #[test]
    fn the_back_off_doubles_up_to_its_limit() {
        for (restarts, at) in [(0, 30), (1, 60), (2, 90), (3, 150), (u8::MAX, 630)] {
            let script = Script {
                restarts,
                ..DIES_AT_ONCE
            };
            assert_eq!(reports(script), [(0, PASSED), (30, FAILED), (at, RESTART)]);
        }
    }

    #[test]
    fn scattered_failures_are_ignored_and_restarts_are_forgotten() {
        let script = Script {
            answers: |it| it % 30 == 0,
            restarts: 2,
            ..DIES_AT_ONCE
        };
        assert_eq!(
            reports(script),
            [(0, PASSED), (300, CheckReport::Steady {})]
        );
    }

    #[test]
    fn the_allowance_counts_only_running_time() {
        let silent = Script {
            answers: |_| false,
            ..DIES_AT_ONCE
        };
        let paused = Script {
            is_paused: |it| (10..110).contains(&it),
            ..silent
        };
        assert_eq!(
            [reports(silent)[0], reports(paused)[0]],
            [(148, FAILED), (248, FAILED)]
        );
    }

    #[test]
    fn failures_in_a_pause_and_just_after_it_do_not_count() {
        let script = Script {
            is_paused: |it| (1..=505).contains(&it),
            ..DIES_AT_ONCE
        };
        assert_eq!(reports(script)[1], (540, FAILED));
    }

    #[test]
    fn frequent_stalls_do_not_hide_a_closed_port() {
        let failure = CheckFailure::Refused {};
        let script = Script {
            failure,
            is_paused: |it| it % 10 == 5,
            ..DIES_AT_ONCE
        };
        assert_eq!(reports(script)[1], (30, CheckReport::Failed { failure }));
    }

    #[test]
    fn a_member_waits_for_the_verdicts_of_the_others_and_again_after_an_obstacle() {
        let member = Script {
            is_member: true,
            ..DIES_AT_ONCE
        };
        let held = Script {
            may_restart: |it| it > 200,
            ..member
        };
        assert_eq!(
            [reports(member)[2], reports(held)[2]],
            [(50, RESTART), (220, RESTART)]
        );
    }
}
