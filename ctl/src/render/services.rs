//! Services as text: the tables of `service list` and `status`, and the explanation of `why`.

use std::fmt;

use hearth_client::services::{Check, ServiceList, ServiceState, ServiceStatus};
use hearth_client::words;
use hearth_pack::parse::port_text;

use super::table::{self, or_dash};
use super::{Render, row};

impl Render for ServiceList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.services.is_empty() {
            return writeln!(f, "no services");
        }
        write_services(f, &self.services)?;
        write_backends(f, &self.services)
    }
}

/// Writes a table with a row for each service.
pub fn write_services(f: &mut fmt::Formatter<'_>, services: &[ServiceStatus]) -> fmt::Result {
    let mut rows = table::headed(
        "SERVICE | STATE | ADDRESS | PORTS | ANNOUNCER | HEALTHY | CONNECTIONS | MANAGER",
    );
    for it in services {
        rows.push(row![
            it.name,
            state_text(it.state),
            address(it),
            ports(it),
            or_dash(it.announcer.as_ref()),
            format!("{} of {}", it.healthy, it.backends.len()),
            it.connections,
            it.manager
        ]);
    }
    table::write(f, &rows)
}

fn write_backends(f: &mut fmt::Formatter<'_>, services: &[ServiceStatus]) -> fmt::Result {
    let mut rows = table::headed("BACK END | SERVICE | BOARD | ADDRESS | CONNECTIONS | HEALTH");
    for service in services {
        rows.extend(service.backends.iter().map(|it| {
            row![
                it.guest,
                service.name,
                or_dash(it.board.as_ref()),
                or_dash(it.address.as_ref()),
                or_dash(it.connections.as_ref()),
                it.state_text()
            ]
        }));
    }
    table::write_section(f, &rows)
}

fn address(service: &ServiceStatus) -> String {
    match service.vlan {
        Some(vlan) => format!("{} (VLAN {vlan})", service.address),
        None => service.address.to_string(),
    }
}

fn ports(service: &ServiceStatus) -> String {
    let ports = service.ports.iter().map(|it| port_text(&it.into()));
    Vec::from_iter(ports).join(",")
}

fn state_text(state: ServiceState) -> &'static str {
    match state {
        ServiceState::Serving => "serving",
        ServiceState::Degraded => "degraded",
        ServiceState::NoBackend => "no healthy back end",
        ServiceState::NoAnnouncer => "no announcer",
        ServiceState::Conflict => "address conflict",
    }
}

/// The explanation that `why` gives.
impl Render for ServiceStatus {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, state) = (&self.name, state_text(self.state));
        let (address, ports) = (address(self), ports(self));
        writeln!(f, "service {name} at {address}, port {ports}: {state}")?;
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

fn check_text(check: &Check) -> String {
    match (check.port, &check.path) {
        (None, _) => "none".into(),
        (Some(port), None) => format!("TCP port {port}"),
        (Some(port), Some(path)) => format!("GET {path} on port {port}"),
    }
}
