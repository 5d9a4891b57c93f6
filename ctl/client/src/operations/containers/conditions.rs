//! What an init reports about its guest's space, memory, shares and Compose services, as troubles and notes.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use hearth_common::plural::counted;
use hearth_init_protocol::report::{EngineReport, Report, ServiceState};

use super::plain_line;
use crate::base::clock::rough_duration;
use crate::base::ids::TroubleId;
use crate::base::trouble::{CauseId, Trouble};
use crate::operations::guest_agent::ask_reports;
use crate::{Client, ClusterView, Result, Text};

/// How long the inits get to answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A killed process is a trouble for so long, which is enough to be notified. Then it is a note for a day.
const KILL_IS_TROUBLE_S: u64 = 15 * 60;
const KILL_IS_NOTED_S: u64 = 24 * 3600;
/// How long Docker may take to start.
const ENGINE_START_S: u64 = 10 * 60;
const NEARLY_FULL_PERCENT: u8 = 90;
/// The most troubles of one guest that are spelled out.
const MAX_TROUBLES: usize = 8;

/// The troubles and notes of one guest.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Conditions {
    pub troubles: Vec<Trouble>,
    pub notes: Vec<Text>,
}

/// The reports of all container guests that run and answer.
pub(crate) fn ask_all(client: &mut Client, view: &ClusterView) -> Result<Vec<(GuestId, Report)>> {
    let guests = view.state.guests().map(|it| it.0);
    ask_reports(
        client,
        view,
        guests.filter(|it| view.state.is_live(*it)),
        TIMEOUT,
    )
}

/// The report of one, if it runs and its init makes any.
pub(crate) fn ask(client: &mut Client, view: &ClusterView, guest: GuestId) -> Option<Report> {
    Some(ask_reports(client, view, [guest], TIMEOUT).ok()?.pop()?.1)
}

/// Completes the sentence "the service …".
pub(crate) fn describe(state: ServiceState) -> &'static str {
    match state {
        ServiceState::Starting => "is starting",
        ServiceState::Running => "runs",
        ServiceState::Healthy => "is healthy",
        ServiceState::Unhealthy => "fails its health check",
        ServiceState::Restarting => "keeps exiting",
        ServiceState::Waiting => "waits for a share",
        ServiceState::Completed => "has completed",
        ServiceState::Failed => "has exited, or cannot start",
    }
}

impl Conditions {
    /// It quotes no output of a container, since viewers may read it.
    pub fn of(guest: &str, report: &Report) -> Self {
        let mut this = Self::default();
        let grow = text!("`hearth guest set {guest} --size SIZE` grows it while the guest runs");
        if report.is_full {
            this.add(
                CauseId::VolumeFull,
                text!("its data volume is full. {grow}"),
            );
        } else if report.used_percent >= NEARLY_FULL_PERCENT {
            this.notes.push(text!(
                "its data volume is {} % full. {grow}",
                report.used_percent
            ));
        }
        if let Some((process, age_s)) = report
            .last_killed
            .as_ref()
            .filter(|it| it.1 < KILL_IS_NOTED_S)
        {
            let fact = format!(
                "the process {} was killed for lack of memory",
                plain_line(process)
            );
            let remedy =
                text!("`hearth guest set {guest} --memory SIZE --restart` gives the guest more");
            match *age_s < KILL_IS_TROUBLE_S {
                true => this.add(CauseId::OutOfMemory, text!("{fact}. {remedy}")),
                false => this.notes.push(text!(
                    "{fact} {} ago. {remedy}",
                    rough_duration(age_s * 1000)
                )),
            }
        }
        for (path, why) in &report.missing_shares {
            this.add(
                CauseId::ShareMissing,
                format!(
                    "it waits for its share {}: {}",
                    plain_line(path),
                    plain_line(why)
                ),
            );
        }
        if let Some(engine) = &report.engine {
            this.add_engine(guest, engine, report.uptime_s);
        }
        if let Some(excess) = this
            .troubles
            .len()
            .checked_sub(MAX_TROUBLES)
            .filter(|it| *it > 0)
        {
            this.troubles.truncate(MAX_TROUBLES);
            let text = format!("it has {}", counted(excess, "further trouble"));
            this.troubles.push(TroubleId::CheckFailing.with(text));
        }
        this
    }

    /// The sentences of its troubles.
    pub fn into_texts(self) -> Vec<Text> {
        self.troubles.into_iter().map(|it| it.text).collect()
    }

    fn add(&mut self, cause: CauseId, text: impl Into<Text>) {
        self.troubles.push(Trouble {
            cause: Some(cause),
            ..TroubleId::CheckFailing.with(text)
        });
    }

    /// Adds what is wrong with Docker and its projects.
    fn add_engine(&mut self, guest: &str, engine: &EngineReport, uptime_s: u64) {
        if !engine.is_ready && uptime_s >= ENGINE_START_S {
            let text = text!("Docker has not started. `hearth guest logs {guest}` may say why");
            self.add(CauseId::EngineDown, text);
        }
        if engine.is_ready && !engine.keeps_data {
            self.notes.push(text!(
                "its init is too old to change projects without losing data. `hearth guest update {guest} \
                 --init-only` gives it the new one"
            ));
        }
        if engine.is_on_trial {
            let text = text!(
                "its ports are closed while it tries an update. `hearth guest update {guest} --back` undoes that"
            );
            self.add(CauseId::UpdateOnTrial, text);
        }
        for project in &engine.projects {
            let name = plain_line(&project.name);
            if project.failure.is_some() {
                let text = text!(
                    "the project {name} cannot be started. `hearth compose {guest} ps` says why"
                );
                self.add(CauseId::ProjectFailed, text);
            }
            let failing = project.services.iter().filter(|it| it.state.is_trouble());
            for service in
                failing.filter(|it| it.state != ServiceState::Failed || project.failure.is_none())
            {
                let path = format!("{name}/{}", plain_line(&service.name));
                let fact = format!("the service {path} {}", describe(service.state));
                match service.state {
                    ServiceState::Waiting => self.add(CauseId::ShareMissing, fact),
                    _ => self.add(
                        CauseId::ServiceFailing,
                        text!("{fact}. `hearth compose {guest} logs {path}` may say why"),
                    ),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn troubles_of_one_kind_have_their_own_causes() {
        let report = serde_json::json!({
            "is_full": true, "last_killed": ["postgres", 1], "missing_shares": [["/media", "no answer"]]
        });
        let report = serde_json::from_value(report).unwrap();
        let troubles = Conditions::of("db", &report).troubles;
        assert!(troubles.iter().all(|it| it.id == TroubleId::CheckFailing));
        let causes = Vec::from_iter(troubles.iter().filter_map(|it| it.cause));
        assert_eq!(
            causes,
            [
                CauseId::VolumeFull,
                CauseId::OutOfMemory,
                CauseId::ShareMissing
            ]
        );
    }
}
