//! The status of services: the cluster state, joined with what announcers and back ends' boards report.

use std::net::Ipv4Addr;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, ServiceId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::balancing::{BackendReport, CheckFailure, ServiceReport};
use cluster_proto::state::types::{Backends, Phase, Service, Wanted};
use cluster_proto::wire::codec::whole;
use hearth_pack::written;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ports::{Check, Port};
use crate::base::ids::ManagerId;
use crate::cluster::words;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::{Client, ClusterView, Result, Text};

/// Whether clients can use a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceState {
    /// They can.
    Serving,
    /// They can, but a back end that should serve does not.
    Degraded,
    /// They are refused.
    NoBackend,
    /// They get no answer.
    NoAnnouncer,
    /// Another station claims the address.
    Conflict,
}

/// Whether a back end gets connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackendState {
    /// It does.
    Healthy,
    /// It runs, and its checks have no result yet.
    Checking,
    /// It runs, and fails its checks.
    Unhealthy,
    /// It only finishes the connections that it has.
    Draining,
    /// It does not run.
    Stopped,
}

/// A service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    /// Its name.
    pub name: String,
    /// Its IP address.
    pub address: Ipv4Addr,
    /// Its MAC address.
    pub mac: String,
    /// Its VLAN.
    pub vlan: Option<u16>,
    /// Who manages it.
    pub manager: ManagerId,
    /// Its ports.
    pub ports: Vec<Port>,
    /// Whether all connections of a client go to one back end.
    pub sticky: bool,
    /// How back ends are checked.
    pub check: Check,
    /// The group whose members are its back ends.
    pub group: Option<String>,
    /// Whether clients can use it.
    pub state: ServiceState,
    /// The board that announces its address.
    pub announcer: Option<String>,
    /// The MAC address of another station that claims its address.
    pub conflict: Option<String>,
    /// The number of healthy back ends.
    pub healthy: usize,
    /// Open connections, on the boards that answered.
    pub connections: u64,
    /// Frames that the announcer has forwarded.
    pub forwarded: Option<u64>,
    /// Frames that the announcer has refused.
    pub refused: Option<u64>,
    /// Its back ends.
    pub backends: Vec<BackendStatus>,
}

/// A back end of a service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackendStatus {
    /// The guest's name.
    pub guest: String,
    /// Its board.
    pub board: Option<String>,
    /// The address of its NIC in the service's VLAN.
    pub address: Option<Ipv4Addr>,
    /// Whether it gets connections.
    pub state: BackendState,
    /// Why its last check failed, as an identifier.
    pub failure: Option<String>,
    /// The same in words.
    pub reason: Option<String>,
    /// Its open connections.
    pub connections: Option<u32>,
    /// The connections that it has accepted on this board.
    pub accepted: Option<u64>,
    /// Whether it should serve: it is neither stopped on purpose nor on its way out.
    pub expected: bool,
}

/// What only the boards know about services and addresses. The default is empty, for views of the cluster state alone.
#[derive(Debug, Default)]
pub struct ServiceReports {
    services: Vec<(ServiceId, BoardId, ServiceReport)>,
    /// Guests' learned addresses.
    pub learned: LearnedAddressTable,
}

impl ServiceReports {
    /// Asks each service's announcer and the boards of its back ends.
    pub(crate) fn ask(client: &mut Client, view: &ClusterView) -> Result<Self> {
        let state = &view.state;
        let mut services = Vec::new();
        for (service, entry) in state.services() {
            let guests = state.backends(service) | entry.draining;
            let owners = guests.iter().filter_map(|guest| view.owner(guest));
            let boards: BoardSet = owners.chain(state.announcer(service)).collect();
            for board in boards.iter().filter(|it| view.answers(*it)) {
                let report = client.query(
                    board,
                    &ServiceMessage::AskService { service },
                    |it| match it {
                        ServiceMessage::Service {
                            service: of,
                            report,
                        } if of == service => whole(report).ok(),
                        _ => None,
                    },
                )?;
                services.extend(report.map(|report| (service, board, report)));
            }
        }
        Ok(Self {
            services,
            learned: LearnedAddressTable::ask(client, view)?,
        })
    }

    fn of_board(&self, service: ServiceId, board: BoardId) -> Option<&ServiceReport> {
        let found = self
            .services
            .iter()
            .find(|it| (it.0, it.1) == (service, board));
        found.map(|it| &it.2)
    }

    /// What a back end's board reports about it.
    pub(super) fn of_backend(
        &self,
        view: &ClusterView,
        service: ServiceId,
        guest: GuestId,
    ) -> Option<&BackendReport> {
        let backends = &self.of_board(service, view.owner(guest)?)?.backends;
        backends
            .iter()
            .find(|it| it.guest == guest)
            .map(|it| &it.report)
    }
}

impl ServiceStatus {
    /// All services.
    pub(crate) fn all(view: &ClusterView, reports: &ServiceReports) -> Vec<Self> {
        let services = view.state.services();
        services
            .map(|(id, service)| Self::of(view, reports, id, service))
            .collect()
    }

    /// The service of that name.
    pub(crate) fn named(view: &ClusterView, reports: &ServiceReports, name: &str) -> Option<Self> {
        let id = view.state.service_named(name)?;
        Some(Self::of(view, reports, id, view.state.service(id)?))
    }

    fn of(view: &ClusterView, reports: &ServiceReports, id: ServiceId, service: &Service) -> Self {
        let (state, spec) = (&view.state, &service.spec);
        let guests = view.in_name_order(state.backends(id) | service.draining);
        let backend = |guest| BackendStatus::of(view, reports, id, guest);
        let backends: Vec<_> = guests.into_iter().filter_map(backend).collect();
        let announcer = state.announcer(id);
        let announced = announcer.and_then(|board| reports.of_board(id, board)?.announcer.as_ref());
        let conflict = announced.and_then(|it| it.conflict);
        let state = if announcer.is_none() {
            ServiceState::NoAnnouncer
        } else if conflict.is_some() {
            ServiceState::Conflict
        } else if service.healthy.is_empty() {
            ServiceState::NoBackend
        } else if backends.iter().any(BackendStatus::is_missing) {
            ServiceState::Degraded
        } else {
            ServiceState::Serving
        };
        Self {
            name: spec.name.to_string(),
            address: spec.address.into(),
            mac: written(&spec.mac),
            vlan: spec.vlan,
            manager: ManagerId::from(spec.manager),
            ports: spec.ports.iter().map(Port::from).collect(),
            sticky: spec.sticky,
            check: Check::from(&spec.check),
            group: match spec.backends {
                Backends::Group { group } => Some(view.group_name(group)),
                Backends::Guests { .. } => None,
            },
            state,
            announcer: announcer.map(|board| view.board_name(board)),
            conflict: conflict.map(|mac| written(&mac)),
            healthy: service.healthy.len(),
            connections: backends
                .iter()
                .filter_map(|it| it.connections)
                .map(u64::from)
                .sum(),
            forwarded: announced.map(|it| it.forwarded),
            refused: announced.map(|it| it.refused),
            backends,
        }
    }

    /// Why clients cannot use it, if they cannot.
    pub fn trouble(&self) -> Option<Text> {
        let Self { name, address, .. } = self;
        let what = match self.state {
            ServiceState::Serving | ServiceState::Degraded => return None,
            ServiceState::NoBackend => "no healthy back end, so clients are refused".into(),
            ServiceState::NoAnnouncer => text!("no board announces {address}"),
            ServiceState::Conflict => text!(
                "another machine ({}) also uses {address}",
                self.conflict.as_ref()?
            ),
        };
        Some(text!("service {name}: {what} (`hearth why {name}`)"))
    }

    /// Which back ends it serves without, if it is degraded.
    pub fn note(&self) -> Option<Text> {
        let missing = self.backends.iter().filter(|it| it.is_missing());
        let missing: Vec<_> = missing.map(|it| it.guest.clone()).collect();
        let (name, missing) = (&self.name, words::listed(&missing, "and"));
        (self.state == ServiceState::Degraded)
            .then(|| text!("service {name} serves without {missing} (`hearth why {name}`)"))
    }
}

impl BackendStatus {
    /// A guest as a back end of service `id`.
    pub(super) fn of(
        view: &ClusterView,
        reports: &ServiceReports,
        id: ServiceId,
        guest: GuestId,
    ) -> Option<Self> {
        let state = &view.state;
        let (service, known) = (state.service(id)?, state.guest(guest)?);
        let (nic, report) = (
            state.backend_nic(id, guest),
            reports.of_backend(view, id, guest),
        );
        let is_cut_off = view
            .owner(guest)
            .is_some_and(|it| state.unreachable.has(it));
        let failure = match nic {
            Some(_) if is_cut_off => Some((
                "unreachable",
                "its board is cut off from the network".into(),
            )),
            Some(_) => report.and_then(|it| it.failure.as_ref()).map(explain),
            None => Some((
                "no_nic",
                format!("it has no {}", words::nic_in(service.spec.vlan)),
            )),
        };
        let is_retiring = view.is_retiring(guest);
        let state = if service.healthy.has(guest) {
            BackendState::Healthy
        } else if known.phase != Phase::Running {
            BackendState::Stopped
        } else if service.draining.has(guest) || is_retiring {
            BackendState::Draining
        } else if nic.is_none() || is_cut_off || report.is_some_and(|it| it.verdict == Some(false))
        {
            BackendState::Unhealthy
        } else {
            BackendState::Checking
        };
        let (failure, reason) = failure.unzip();
        Some(Self {
            guest: known.name.to_string(),
            board: view.owner(guest).map(|board| view.board_name(board)),
            address: nic.and_then(|nic| reports.learned.ipv4(view, guest, nic.index)),
            state,
            failure: failure.map(String::from),
            reason,
            connections: report.map(|it| it.connections),
            accepted: report.map(|it| it.accepted),
            expected: known.wanted == Wanted::Running
                && !is_retiring
                && view.state.backends(id).has(guest),
        })
    }

    /// Whether it should serve and does not.
    pub fn is_missing(&self) -> bool {
        self.expected && self.state != BackendState::Healthy
    }
}

/// The back ends that were healthy `before` a board's upgrade, should still serve, and do not. Draining the next board
/// meanwhile could take a service's last back end.
pub(crate) fn recovering(before: &[ServiceStatus], view: &ClusterView) -> Vec<String> {
    let mut waits = Vec::new();
    for then in before {
        let was_healthy = |name: &str| {
            then.backends
                .iter()
                .any(|it| it.guest == name && it.state == BackendState::Healthy)
        };
        let now = ServiceStatus::named(view, &ServiceReports::default(), &then.name);
        let backends = now.iter().flat_map(|it| &it.backends);
        let missing = backends.filter(|it| it.is_missing() && was_healthy(&it.guest));
        waits.extend(missing.map(|it| {
            format!(
                "{} is not yet healthy again in service {}",
                it.guest, then.name
            )
        }));
    }
    waits
}

/// A failed check as an identifier and in words.
fn explain(failure: &CheckFailure) -> (&'static str, String) {
    match failure {
        CheckFailure::NoAddress {} => ("no_address", "its IP address is not known yet".into()),
        CheckFailure::Timeout {} | CheckFailure::NoRoute {} => {
            ("timeout", "the check timed out".into())
        }
        CheckFailure::Refused {} => ("refused", "nothing listens on the checked port".into()),
        CheckFailure::Status { code } => {
            ("http_status", format!("the check got HTTP status {code}"))
        }
        CheckFailure::Unhealthy {} => ("unhealthy", "its container is unhealthy".into()),
        CheckFailure::NotHttp {} => ("not_http", "the answer to the check is not HTTP".into()),
    }
}

impl BackendStatus {
    /// A back end's state, with the reason if its last check failed.
    pub fn state_text(&self) -> String {
        let state = match self.state {
            BackendState::Healthy => "healthy",
            BackendState::Checking => "being checked",
            BackendState::Unhealthy => "unhealthy",
            BackendState::Draining => "draining",
            BackendState::Stopped => "not running",
        };
        match &self.reason {
            Some(reason) if self.state == BackendState::Healthy => format!("{state}, but {reason}"),
            Some(reason) => format!("{state}: {reason}"),
            None => state.into(),
        }
    }
}
