//! Waits for the result of a changed health check. Back ends keep their health until the new check has a verdict, so
//! the cluster state alone would show a mistyped check as a success.

use std::time::Duration;

use cluster_proto::ids::{Index, ServiceId};
use cluster_proto::state::types::{HealthCheck, Service};
use hearth_pack::{FullClusterState, check_text};

use super::status::{BackendStatus, ServiceReports};
use crate::cluster::wait::wait_asking;
use crate::{Client, ClusterView, Result, Text, Waited};

/// A service that had healthy back ends, and gets another check.
pub struct Recheck<'a> {
    before: &'a FullClusterState,
    id: ServiceId,
    old: &'a Service,
    check: &'a HealthCheck,
    /// A log index at which the service has the new check. A board that is behind it may report the old one's verdict.
    changed_at: Option<Index>,
    /// Why each back end fails, once there is no point in waiting.
    failures: Vec<Text>,
}

impl<'a> Recheck<'a> {
    /// `None` if the service is new, keeps its check, or had no healthy back end `before`.
    pub fn of(before: &'a FullClusterState, name: &str, check: &'a HealthCheck) -> Option<Self> {
        let id = before.service_named(name)?;
        let old = before.service(id)?;
        (old.spec.check != *check && !old.healthy.is_empty()).then_some(Self {
            before,
            id,
            old,
            check,
            changed_at: None,
            failures: Vec::new(),
        })
    }

    /// Waits until a back end passes the new check. If all have failed it, that counts as [`Waited::TimedOut`] at once.
    pub fn wait(&mut self, client: &mut Client, timeout: Option<Duration>) -> Result<Waited> {
        let waited = wait_asking(client, timeout, &mut |client, view| {
            Ok(self.pending(view, &ServiceReports::ask(client, view)?))
        })?;
        let reasons = match waited {
            Waited::TimedOut(pending) => pending,
            _ if !self.failures.is_empty() => std::mem::take(&mut self.failures),
            other => return Ok(other),
        };
        let name = &self.old.spec.name;
        Ok(Waited::TimedOut(vec![text!(
            "no back end of service {name} has passed its new health check ({}): {}. Clients are refused while all \
             fail it (`hearth why {name}`). Correct the check or the guests, or restore the former check ({})",
            check_text(self.check),
            Text::join(reasons, "; "),
            check_text(&self.old.spec.check)
        )]))
    }

    /// What is still waited for.
    fn pending(&mut self, view: &ClusterView, reports: &ServiceReports) -> Vec<Text> {
        let (state, id) = (&view.state, self.id);
        if state
            .service(id)
            .is_none_or(|it| it.spec.check != *self.check)
        {
            return vec!["the cluster state does not have the new check".into()];
        }
        let changed_at = *self.changed_at.get_or_insert(state.index);
        let (mut pending, mut may_pass) = (Vec::new(), false);
        for guest in view.in_name_order(state.backends(id)) {
            let Some(backend) =
                BackendStatus::of(view, reports, id, guest).filter(|it| it.expected)
            else {
                continue;
            };
            let board = view.owner(guest).and_then(|it| view.report(it));
            let is_fresh = board.is_some_and(|it| it.status.commit >= changed_at);
            let report = reports.of_backend(view, id, guest).filter(|_| is_fresh);
            let verdict = report.and_then(|it| it.verdict);
            if verdict == Some(true) {
                return Vec::new();
            }
            // A guest that has just started fails any check while it boots.
            may_pass |= verdict.is_none() || self.before.epoch(guest) != state.epoch(guest);
            let reason = backend
                .reason
                .as_deref()
                .unwrap_or("the new check has no result yet");
            pending.push(text!("{}: {reason}", backend.guest));
        }
        if !may_pass {
            self.failures.append(&mut pending);
        }
        pending
    }
}
