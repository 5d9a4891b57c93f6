//! Follows a cluster for a controller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::limits::BOARD_GUESTS;
use cluster_proto::state::types::{Phase, Wanted};

use super::report::{
    BoardReport, GuestReport, ObservedGuest, ObservedService, ServiceReport, SiteReport,
    VolumeCopies,
};
use crate::base::clock::rfc3339;
use crate::base::ids::GuestState;
use crate::cluster::connection::Follower;
use crate::operations::events::{EventRecord, EventStream};
use crate::operations::guests::lost_images;
use crate::operations::replicas::{boards_of, names_of};
use crate::operations::services::{BackendState, BackendStatus, ServiceStatus};
use crate::operations::volumes::disks::marked_disks;
use crate::operations::why;
use crate::queries::status::{BoardStatus, ClusterStatus, GuestStatus, StatusDetails};
use crate::{Client, ClusterView, Code, Result};

/// Events from before an observer began are passed on if they are younger than this.
const EVENT_BACKLOG: Duration = Duration::from_secs(3_600);
/// A guest may claim any number of addresses.
const MAX_ADDRESSES: usize = 8;
/// Free space is reported in steps of this share of a disk.
const STORAGE_STEPS: u64 = 100;

/// Turns polls of a cluster into [`SiteReport`]s and events.
pub struct Observer {
    follower: Follower,
    events: EventStream,
    view: Option<Arc<ClusterView>>,
    /// What the cluster state said about volumes when the disks were last listed, and which were unused.
    listed: Option<(usize, BTreeSet<String>)>,
}

impl Observer {
    /// An observer that has not polled yet.
    pub fn new(client: &Client) -> Self {
        let backlog_ms = EVENT_BACKLOG.as_secs() * 1_000;
        Self {
            follower: Follower::default(),
            events: EventStream::since(Some(client.unix_ms().saturating_sub(backlog_ms))),
            view: None,
            listed: None,
        }
    }

    /// Returns a report and the new events, if the cluster state has changed. A `thorough` poll always does, and lists
    /// the disks too.
    ///
    /// # Errors
    /// No board answers, or there is no leader: a board without one may be far behind.
    pub fn poll(
        &mut self,
        client: &mut Client,
        thorough: bool,
    ) -> Result<Option<(SiteReport, Vec<EventRecord>)>> {
        let last = self.view.take();
        let view = match self.follower.poll(client)?.or_else(|| last.clone()) {
            Some(view) => view,
            None => Arc::new(client.view()?),
        };
        if view.leader.is_none() {
            return Err(
                Code::NoLeader.error(text!("the cluster has no leader: `hearth status` says why"))
            );
        }
        self.view = Some(view.clone());
        let position = |view: &ClusterView| (view.era, view.state.index);
        if !thorough && last.is_some_and(|it| position(&it) == position(&view)) {
            return Ok(None);
        }
        let status = StatusDetails::ask(client, &view)?.status(&view);
        let report = SiteReport {
            boards: Vec::from_iter(status.boards.iter().filter(|it| !it.witness).map(board)),
            guests: guests(&view, &status).collect(),
            services: status.services.iter().map(service).collect(),
            unused_volumes: self.unused_volumes(client, &view, thorough)?,
            placements: view.state.placements.clone(),
            cluster: status.cluster,
            troubles: status.troubles.into_iter().map(String::from).collect(),
        };
        Ok(Some((report, self.events.poll_view(client, &view))))
    }

    fn unused_volumes(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
        thorough: bool,
    ) -> Result<BTreeSet<String>> {
        let attached = view.state.all_volumes().count();
        if !thorough
            && let Some((count, unused)) = &self.listed
            && *count == attached
        {
            return Ok(unused.clone());
        }
        let disks = marked_disks(client, view, &[])?.into_iter();
        let volumes = disks.flat_map(|it| it.1.volumes);
        let unused: BTreeSet<_> = volumes.filter(|it| !it.used).map(|it| it.name).collect();
        self.listed = Some((attached, unused.clone()));
        Ok(unused)
    }
}

fn board(board: &BoardStatus) -> BoardReport {
    let storage = board.storage.as_ref().filter(|it| it.bytes > 0);
    let free_storage_mib = storage.map(|it| {
        let step = (it.bytes / STORAGE_STEPS).max(1);
        u32::try_from((it.free_bytes / step * step) >> 20).unwrap_or(u32::MAX)
    });
    BoardReport {
        name: board.name.clone(),
        state: board.state,
        drained: board.drained,
        memory_mib: board.memory_mib,
        free_memory_mib: board.memory_free_mib,
        free_storage_mib,
        // At most 16.
        free_guest_slots: BOARD_GUESTS.saturating_sub(board.guests.len()) as u32,
    }
}

fn guests<'a>(
    view: &'a ClusterView,
    status: &'a ClusterStatus,
) -> impl Iterator<Item = (String, ObservedGuest)> + 'a {
    let explain = why::explainer(view);
    status.guests.iter().map(move |row| {
        let (state, id) = (&view.state, GuestId(row.number));
        let boards = || boards_of(state, id).iter().map(|it| view.board_name(it));
        let volumes = names_of(state, id).into_iter().map(|name| VolumeCopies {
            name: name.to_string(),
            boards: boards().collect(),
        });
        let is_leaving = state.guest(id).map(|it| (it.wanted, it.phase))
            == Some((Wanted::Stopped, Phase::Leaving));
        let guest = ObservedGuest {
            manager: row.manager,
            is_stopping: is_leaving || state.forced_shutdown(id).is_some(),
            lacks_image: lost_images::trouble(state, id).is_some(),
            volumes: volumes.collect(),
            report: guest_report(status, row, explain(id).map(|it| it.in_short().into())),
        };
        (row.name.clone(), guest)
    })
}

fn guest_report(
    status: &ClusterStatus,
    row: &GuestStatus,
    explanation: Option<String>,
) -> GuestReport {
    let runs = matches!(row.state(), GuestState::Running | GuestState::Suspended);
    let is_failing =
        |it: &&BackendStatus| it.guest == row.name && it.state != BackendState::Healthy;
    let failing = status.services.iter().find_map(|service| {
        let state = service.backends.iter().find(is_failing)?.state_text();
        Some(format!("for service {} it is {state}", service.name))
    });
    let silent = row.silent_s.map(|_| "it shows no sign of life".to_string());
    let dead = row
        .symptom_id
        .filter(|it| it.is_certain())
        .and(row.symptom.as_ref().map(|it| it.as_str().to_owned()));
    let symptom = dead.or(silent).or(failing).filter(|_| runs);
    let addresses = row.addresses.iter().take(MAX_ADDRESSES);
    let last_backup = row.last_backup.as_ref().and_then(|it| it.time);
    GuestReport {
        state: row.state(),
        up: runs && symptom.is_none(),
        epoch: row.epoch,
        board: row.board.clone(),
        addresses: addresses.map(|it| it.address.to_string()).collect(),
        last_backup: last_backup.map(|seconds| rfc3339(seconds * 1_000)),
        why: Vec::from_iter(explanation.into_iter().chain(symptom)).join("; "),
    }
}

fn service(service: &ServiceStatus) -> (String, ObservedService) {
    let serving = || {
        let (healthy, all) = (service.healthy, service.backends.len());
        format!("{healthy} of {all} back ends serve")
    };
    let observed = ObservedService {
        manager: service.manager,
        backends: service.backends.iter().map(|it| it.guest.clone()).collect(),
        report: ServiceReport {
            state: service.state,
            board: service.announcer.clone(),
            why: service.trouble().map_or_else(serving, String::from),
        },
    };
    (service.name.clone(), observed)
}
