//! Sums a guest's or service's instances up in its status.

use hearth_client::ids::GuestState;
use hearth_client::services::ServiceState;

use super::plan::{Instance, Pass, Verdict};
use crate::resources::{
    Condition, ConditionStatus, InstanceStatus, Intent, MAX_LISTED_INSTANCES, PLACED, READY,
    WorkloadStatus,
};

/// What a site reports is cut to these limits, so that it cannot make the guest's status too large to store.
const MAX_WHY_BYTES: usize = 1_024;
const MAX_WORD_BYTES: usize = 64;
const MAX_ADDRESSES: usize = 8;

fn shortened(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].into()
}

impl Instance<'_> {
    /// True if it is up by a report that still holds.
    fn is_known_up(&self) -> bool {
        self.placement.is_up() && !self.state.is_unreachable()
    }

    fn state_word(&self) -> &'static str {
        let status = &self.placement.status;
        let guest = status.guest.as_ref().map(|it| (it.state, it.up));
        match (
            self.intent(),
            guest,
            status.service.as_ref().map(|it| it.state),
        ) {
            _ if self.state.is_unreachable() => "Unknown",
            (Intent::Observe, ..) => "Superseded",
            _ if self.placement.problem().is_some() => "Failed",
            (Intent::BackUp | Intent::HandOver, ..) => "Leaving",
            (Intent::Expect | Intent::Receive, ..) => "Arriving",
            (Intent::Remove, ..) => "Removing",
            (_, None, None) => "Creating",
            _ if !self.placement.is_done() => "Updating",
            (_, Some((_, true)), _) => "Running",
            (_, Some((GuestState::Running | GuestState::Suspended, _)), _) => "Unhealthy",
            (_, Some((GuestState::Stopped, _)), _) => "Stopped",
            (_, Some((GuestState::Leaving, _)), _) => "Stopping",
            (_, Some((GuestState::Starting, _)), _) => "Starting",
            (_, Some(_), _) => "Waiting",
            (_, _, Some(ServiceState::Serving)) => "Serving",
            (_, _, Some(ServiceState::Degraded)) => "Degraded",
            _ => "Down",
        }
    }

    pub(super) fn describe(&self) -> InstanceStatus {
        let status = &self.placement.status;
        let (guest, service) = (status.guest.as_ref(), status.service.as_ref());
        let reported = guest.map(|it| &it.why).or(service.map(|it| &it.why));
        let why = match self.placement.problem() {
            _ if self.state.object.is_none() => "its Site object is missing",
            _ if self.state.is_lost() => {
                "the site is lost with its volumes: delete this object, restore a backup at another site, and adopt it"
            }
            _ if self.state.is_unreachable() => "the site is out of reach, and goes on by itself",
            _ if let Some(progress) = &status.progress => progress,
            Some(problem) => &problem.message,
            None if self.placement.is_done() || self.intent() == Intent::Observe => {
                reported.map_or("", String::as_str)
            }
            None => "the site is carrying its order out",
        };
        let address = self.spec().service.iter().map(|it| it.address.to_string());
        let word = |it: &String| shortened(it, MAX_WORD_BYTES);
        let board = guest.and_then(|it| it.board.as_ref());
        let learned = guest.iter().flat_map(|it| &it.addresses);
        InstanceStatus {
            site: self.site.into(),
            state: self.state_word().into(),
            board: board.or(service.and_then(|it| it.board.as_ref())).map(word),
            addresses: learned
                .take(MAX_ADDRESSES)
                .map(word)
                .chain(address)
                .collect(),
            last_backup: guest
                .and_then(|it| it.last_backup.clone())
                .filter(|it| it.len() <= MAX_WORD_BYTES),
            why: shortened(why, MAX_WHY_BYTES),
        }
    }
}

impl Pass<'_> {
    pub(super) fn status(&self) -> WorkloadStatus {
        let mut listed = self.instances.clone();
        // The first is the one that `kubectl get` shows, so a copy that a move has left or brought comes last.
        listed.sort_by_key(|it| {
            let is_copy = it.is_arriving() || self.has_arrived(it) || it.intent() == Intent::Remove;
            let is_gone = it.spec().remembered.is_some_and(|it| !it.is_active());
            (
                is_copy || is_gone,
                it.intent() == Intent::Observe,
                it.is_known_up(),
            )
        });
        let running = self.with_intent(Intent::Run);
        let up = running.iter().filter(|it| it.is_known_up()).count();
        let eligible = || {
            let open = self.selected_sites();
            let open = open.filter(|it| !it.1.is_cordoned() || self.instance(it.0).is_some());
            open.count().max(running.len())
        };
        let wanted = self.workload.replicas().unwrap_or_else(eligible);
        let (metadata, earlier) = (self.workload.metadata(), self.workload.status());
        let finish = |condition: Condition| Condition {
            observed_generation: Some(metadata.generation),
            ..condition.following(&earlier.conditions, self.now)
        };
        let updated = running.iter().filter(|it| self.is_updated(it));
        WorkloadStatus {
            observed_generation: metadata.generation,
            conditions: vec![
                finish(self.placed()),
                finish(self.ready(&listed, up, wanted)),
            ],
            up: format!("{up}/{wanted}"),
            updated: updated.count().try_into().unwrap_or(u32::MAX),
            instances: listed
                .iter()
                .take(MAX_LISTED_INSTANCES)
                .map(Instance::describe)
                .collect(),
        }
    }

    fn placed(&self) -> Condition {
        match &self.unplaced {
            Some(Verdict { reason, message }) => {
                Condition::new(PLACED, ConditionStatus::False, reason, message.clone())
            }
            None => Condition::new(
                PLACED,
                ConditionStatus::True,
                PLACED,
                "it has its sites".into(),
            ),
        }
    }

    fn ready(&self, listed: &[Instance<'_>], up: usize, wanted: usize) -> Condition {
        let is_unknown =
            |it: &&Instance<'_>| it.state.is_unreachable() && it.intent() != Intent::Remove;
        let unknown = listed.iter().find(is_unknown);
        let status = match unknown {
            Some(_) => ConditionStatus::Unknown,
            None => ConditionStatus::False,
        };
        if let Some(Verdict { reason, message }) = self.verdict.as_ref().or(self.unplaced.as_ref())
        {
            return Condition::new(READY, status, reason, message.clone());
        }
        let first = listed
            .iter()
            .find(|it| it.intent() == Intent::Run)
            .or(listed.first());
        let Some(first) = unknown.or(first) else {
            return match wanted {
                0 => Condition::new(
                    READY,
                    ConditionStatus::True,
                    "NoReplicas",
                    "no site has it".into(),
                ),
                _ => Condition::new(READY, status, "Placing", "it gets its sites".into()),
            };
        };
        let is_ready = up == wanted && first.is_known_up();
        let InstanceStatus {
            site, state, why, ..
        } = first.describe();
        let message = match wanted {
            2.. if is_ready => format!("it is up at {up} sites"),
            _ => format!("at {site}: {why}"),
        };
        let status = if is_ready {
            ConditionStatus::True
        } else {
            status
        };
        Condition::new(READY, status, &state, message)
    }
}
