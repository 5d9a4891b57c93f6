//! Groups and services as `hearth pack` and `hearth show` list them.

use std::fmt;
use std::net::Ipv4Addr;

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::{Group, ManifestView};
use cluster_proto::state::types::{Backends, HealthCheck, ServiceSpec};
use serde::Serialize;

use crate::config::syntax::parse::{GroupSize, Ipv4Range, port_text};
use crate::package::devices::written;

/// The groups and services of a package.
#[derive(Debug, Serialize)]
pub struct Balancing {
    groups: Vec<ListedGroup>,
    services: Vec<ListedService>,
}

#[derive(Debug, Serialize)]
struct ListedGroup {
    name: String,
    /// The guest of the package that its members are copies of.
    template: String,
    min: u8,
    max: u8,
    busy_target: u8,
    addresses: Option<String>,
}

#[derive(Debug, Serialize)]
struct ListedService {
    name: String,
    address: Ipv4Addr,
    mac: String,
    vlan: Option<u16>,
    /// As the configuration writes them.
    ports: Vec<String>,
    /// As the configuration writes them.
    to: Vec<String>,
    sticky: bool,
    check: String,
}

/// A health check in words.
pub fn check_text(check: &HealthCheck) -> String {
    match check {
        HealthCheck::None {} => "none".into(),
        HealthCheck::Tcp { port } => format!("TCP port {port}"),
        HealthCheck::Http { port, path } => format!("GET {path} on port {port}"),
    }
}

impl Balancing {
    /// Those of `manifest`, which has checked that templates and back ends exist.
    pub fn of(manifest: &ManifestView<'_>) -> Self {
        let guests: Vec<_> = manifest.guests().map(|it| it.name).collect();
        let guest_name = |id: GuestId| guests[id.at()].to_string();
        let group = |Group { spec, template }| ListedGroup {
            name: spec.name.to_string(),
            template: guest_name(template),
            min: spec.min,
            max: spec.max,
            busy_target: spec.busy_percent,
            addresses: spec.addresses.map(|it| Ipv4Range::from(&it).to_string()),
        };
        let groups: Vec<_> = manifest.groups().map(group).collect();
        let service = |spec: ServiceSpec| ListedService {
            name: spec.name.to_string(),
            address: spec.address.into(),
            mac: written(&spec.mac),
            vlan: spec.vlan,
            ports: spec.ports.iter().map(port_text).collect(),
            to: match spec.backends {
                Backends::Guests { guests } => guests.iter().map(guest_name).collect(),
                Backends::Group { group } => vec![format!("group:{}", groups[group.at()].name)],
            },
            sticky: spec.sticky,
            check: check_text(&spec.check),
        };
        let services = manifest.services().map(service).collect();
        Self { groups, services }
    }

    /// Whether the package's guest of that name is only copied, and never runs.
    pub fn is_template(&self, guest: &str) -> bool {
        self.groups.iter().any(|it| it.template == guest)
    }
}

impl fmt::Display for Balancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for group in &self.groups {
            let size = GroupSize {
                min: group.min,
                max: group.max,
            };
            write!(
                f,
                "group {}: copies of {}, size {size}",
                group.name, group.template
            )?;
            if group.min != group.max {
                write!(f, ", busy {} %", group.busy_target)?;
            }
            if let Some(addresses) = &group.addresses {
                write!(f, ", addresses {addresses}")?;
            }
            writeln!(f)?;
        }
        for service in &self.services {
            write!(
                f,
                "service {}: {} ({})",
                service.name, service.address, service.mac
            )?;
            if let Some(vlan) = service.vlan {
                write!(f, " in VLAN {vlan}")?;
            }
            let (ports, to) = (service.ports.join(", "), service.to.join(", "));
            let sticky = if service.sticky { "; sticky" } else { "" };
            writeln!(
                f,
                "; ports {ports}; to {to}{sticky}; health check: {}",
                service.check
            )?;
        }
        Ok(())
    }
}
