//! Services as text: the tables of `service list` and `status`, and the explanation of `why`.

use std::fmt;

use hearth_pack::check_text;
use hearth_pack::parse::port_text;
use serde::Serialize;

use super::view::{BackendState, BackendStatus, ServiceState, ServiceStatus};
use crate::cluster::table::{self, or_dash};
use crate::cluster::words;
use crate::row;

/// The answer of `service list`.
#[derive(Debug, Serialize)]
pub struct ServiceList {
    /// The services.
    pub services: Vec<ServiceStatus>,
}

impl fmt::Display for ServiceList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.services.is_empty() {
            return writeln!(f, "no services");
        }
        write_services(f, &self.services)?;
        write_backends(f, &self.services)
    }
}

/// Writes a table with a row for each service.
pub fn write_services(f: &mut fmt::Formatter<'_>, services: &[ServiceStatus]) -> fmt::Result {
    let mut rows = vec![row![
        "SERVICE",
        "STATE",
        "ADDRESS",
        "PORTS",
        "ANNOUNCER",
        "HEALTHY",
        "CONNECTIONS",
        "MANAGER"
    ]];
    rows.extend(services.iter().map(|it| {
        let healthy = format!("{} of {}", it.healthy, it.backends.len());
        row![
            it.name,
            it.state,
            address(it),
            ports(it),
            or_dash(&it.announcer),
            healthy,
            it.connections,
            it.manager
        ]
    }));
    table::write(f, &rows)
}

fn write_backends(f: &mut fmt::Formatter<'_>, services: &[ServiceStatus]) -> fmt::Result {
    if services.iter().all(|it| it.backends.is_empty()) {
        return Ok(());
    }
    let mut rows = vec![row![
        "BACK END",
        "SERVICE",
        "BOARD",
        "ADDRESS",
        "CONNECTIONS",
        "HEALTH"
    ]];
    for service in services {
        rows.extend(service.backends.iter().map(|it| {
            row![
                it.guest,
                service.name,
                or_dash(&it.board),
                or_dash(&it.address),
                or_dash(&it.connections),
                health(it)
            ]
        }));
    }
    writeln!(f)?;
    table::write(f, &rows)
}

fn address(service: &ServiceStatus) -> String {
    match service.vlan {
        Some(vlan) => format!("{} (VLAN {vlan})", service.address),
        None => service.address.to_string(),
    }
}

fn ports(service: &ServiceStatus) -> String {
    let ports: Vec<_> = service.ports.iter().map(port_text).collect();
    ports.join(",")
}

/// A back end's state, with the reason if its last check failed.
pub fn health(backend: &BackendStatus) -> String {
    let state = match backend.state {
        BackendState::Healthy => "healthy",
        BackendState::Checking => "being checked",
        BackendState::Unhealthy => "unhealthy",
        BackendState::Draining => "draining",
        BackendState::Stopped => "not running",
    };
    match &backend.reason {
        Some(reason) if backend.state == BackendState::Healthy => format!("{state}, but {reason}"),
        Some(reason) => format!("{state}: {reason}"),
        None => state.into(),
    }
}

impl fmt::Display for ServiceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serving => "serving",
            Self::Degraded => "degraded",
            Self::NoBackend => "no healthy back end",
            Self::NoAnnouncer => "no announcer",
            Self::Conflict => "address conflict",
        })
    }
}

/// The explanation that `why` gives.
impl fmt::Display for ServiceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "service {} at {}, port {}: {}",
            self.name,
            address(self),
            ports(self),
            self.state
        )?;
        match &self.announcer {
            Some(board) => writeln!(f, "  {board} announces the address, from {}", self.mac)?,
            None => writeln!(
                f,
                "  the leader gives the address to a board that is in the cluster: see `hearth status`"
            )?,
        }
        if let Some(other) = &self.conflict {
            writeln!(
                f,
                "  {other} also uses the address, so the announcer answers no ARP: change one of the two"
            )?;
        }
        if let Some(group) = &self.group {
            writeln!(f, "  its back ends are the members of group {group}")?;
        }
        let spread = match (self.healthy, self.sticky) {
            (0, _) if self.backends.is_empty() => "it has no back ends, so clients are refused",
            (0, _) => "clients are refused until a back end runs and passes its checks",
            (_, true) => "all connections of a client go to the same healthy back end",
            (_, false) => "new connections are spread over the healthy back ends",
        };
        writeln!(f, "  {spread}")?;
        writeln!(f, "  health check: {}", check_text(&self.check))?;
        writeln!(f, "  {}", words::managed_by(self.manager))?;
        write_backends(f, std::slice::from_ref(self))
    }
}
