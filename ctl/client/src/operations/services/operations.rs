//! Checks changes of services, and turns them into operations for the cluster's log.

use std::net::Ipv4Addr;

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::limits::{SERVICE_MEMORY_MIB, SERVICE_PORTS, SERVICES};
use cluster_proto::placement::lacks_service_memory;
use cluster_proto::state::types::{
    Backends, HealthCheck, Manager, Operation, ServicePort, ServiceSpec,
};
use hearth_pack::{AddressMap, Claim, Outline, has_port, parse};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ports::Port;
use crate::cluster::connection::parse_name;
use crate::cluster::words;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::plan::batch::Batch;
use crate::{ClusterView, Code, Result, Wait, WithCode as _};

/// Marks a back end's name as that of a group.
const GROUP_PREFIX: &str = "group:";

/// A service as its user describes it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceRequest {
    /// Its name.
    pub name: String,
    /// Its IP address.
    pub address: Ipv4Addr,
    /// Its VLAN.
    pub vlan: Option<u16>,
    /// Its ports.
    pub ports: Vec<Port>,
    /// Names of guests, or a single `group:NAME`.
    pub to: Vec<String>,
    /// Whether all connections of a client go to one back end.
    #[serde(default)]
    pub sticky: bool,
    /// The path of an HTTP health check.
    pub http: Option<String>,
    /// The guest port that is checked.
    pub check_port: Option<u16>,
    /// Whether an existing service of that name may be changed.
    #[serde(default)]
    pub replace: bool,
    /// Whether to wait for an announcer and a healthy back end.
    #[serde(default)]
    pub wait: Wait,
}

impl ServiceRequest {
    /// Its health check.
    ///
    /// # Errors
    /// An HTTP check has no TCP port.
    pub(super) fn check(&self) -> Result<HealthCheck> {
        let ports: Vec<_> = self.ports.iter().map(ServicePort::from).collect();
        let path = self.http.as_deref().map(parse::http_path).transpose();
        parse::check(&ports, path.code(Code::InvalidRequest)?, self.check_port)
            .code(Code::InvalidRequest)
    }
}

/// Plans to create a service. The plan is empty if the service already exists as requested.
///
/// # Errors
/// What is wrong with the request, and what to do about it.
pub(crate) fn plan_create(
    outline: &Outline,
    view: &ClusterView,
    learned: &LearnedAddressTable,
    request: &ServiceRequest,
) -> Result<Batch> {
    plan_create_by(outline, view, learned, request, None)
}

/// The same for a `manager` that takes the service over. Without one, an existing service keeps its own.
pub(crate) fn plan_create_by(
    outline: &Outline,
    view: &ClusterView,
    learned: &LearnedAddressTable,
    request: &ServiceRequest,
    manager: Option<Manager>,
) -> Result<Batch> {
    let ServiceRequest {
        name,
        address,
        vlan,
        ..
    } = request;
    let existing = view
        .state
        .services()
        .find(|it| it.1.spec.name == name.as_str());
    let mut spec = spec_of(outline, view, request)?;
    let present = existing.map(|it| it.1.spec.manager);
    spec.manager = manager.or(present).unwrap_or(spec.manager);
    match existing {
        Some((_, service)) => {
            if service.spec == spec {
                return Ok(Batch::new(format!(
                    "service {name} already exists with these settings"
                )));
            }
            if !request.replace {
                return Err(Code::AlreadyExists.error(text!(
                    "service {name} already exists with other settings (`hearth why {name}`): --replace changes it"
                )));
            }
        }
        None => check_capacity(view).code(Code::NoSpace)?,
    }
    AddressMap::of(&outline.boards, &view.state)
        .check(&Claim::service(name, *address, *vlan))
        .and_then(|()| learned.check_unused(view, *address..=*address, *vlan, GuestSet::EMPTY))
        .and_then(|()| check_ports(view, &spec))
        .code(Code::AlreadyExists)?;
    let manager = spec.manager;
    let (done, operation) = match existing {
        Some((service, _)) => ("changed", Operation::UpdateService { service, spec }),
        None => ("created", Operation::CreateService { spec }),
    };
    let summary = text!(
        "{done} service {name} at {address}{}",
        words::undone_by_apply(manager)
    );
    Batch::checked(view, summary, vec![operation])
}

/// Plans to delete a service. Its back ends keep running.
///
/// # Errors
/// There is no such service.
pub(crate) fn plan_delete(view: &ClusterView, name: &str) -> Result<Batch> {
    let (service, state) = view.service_named(name)?;
    let summary = text!(
        "deleted service {name}{}",
        words::undone_by_apply(state.spec.manager)
    );
    Batch::checked(view, summary, vec![Operation::DeleteService { service }])
}

fn spec_of(outline: &Outline, view: &ClusterView, request: &ServiceRequest) -> Result<ServiceSpec> {
    let (address, vlan) = (request.address, request.vlan);
    if request.ports.is_empty() {
        return Err(Code::InvalidRequest.error(format!(
            "a service needs a port: write {address}:80, or add --port 80"
        )));
    }
    parse::host(&address.to_string()).code(Code::InvalidRequest)?;
    let ports: Vec<_> = request.ports.iter().map(ServicePort::from).collect();
    let ports = ports.as_slice().try_into().map_err(|_| {
        Code::InvalidRequest.error(format!(
            "a service has at most {SERVICE_PORTS} ports: create a second one on the same address"
        ))
    })?;
    // Services on one address share their MAC address, even if `cluster.lock` has changed in between.
    let mut others = view.state.services().map(|it| &it.1.spec);
    let sharing = others.find(|it| (it.address, it.vlan) == (address.octets(), vlan));
    Ok(ServiceSpec {
        name: parse_name(&request.name).map_err(|it| Code::InvalidRequest.error(it.to_string()))?,
        address: address.octets(),
        mac: sharing.map_or_else(|| outline.service_mac(address, vlan), |it| it.mac),
        vlan,
        ports,
        backends: backends(view, request)?,
        sticky: request.sticky,
        check: request.check()?,
        manager: Manager::Command,
    })
}

fn backends(view: &ClusterView, request: &ServiceRequest) -> Result<Backends> {
    let mut guests = GuestSet::EMPTY;
    for name in &request.to {
        if let Some(name) = name.strip_prefix(GROUP_PREFIX) {
            if request.to.len() > 1 {
                return Err(
                    Code::InvalidRequest.error("back ends are either guests or a single group")
                );
            }
            let (group, state) = view.group_named(name)?;
            check_nic(view, state.template, &format!("group {name}"), request.vlan)?;
            return Ok(Backends::Group { group });
        }
        let guest = view.guest_named(name);
        let group = match &guest {
            Ok(guest) => view.state.group_of(*guest),
            Err(_) => view.state.group_named(name),
        };
        if let Some(group) = group.map(|it| view.group_name(it)) {
            return Err(Code::InvalidRequest.error(format!(
                "the members of group {group} come and go: write --to {GROUP_PREFIX}{group}"
            )));
        }
        let guest = guest?;
        check_nic(view, guest, &format!("guest {name}"), request.vlan)?;
        guests.set(guest, true);
    }
    Ok(Backends::Guests { guests })
}

fn check_nic(view: &ClusterView, guest: GuestId, subject: &str, vlan: Option<u16>) -> Result<()> {
    if view.state.nics(guest).any(|nic| nic.vlan == vlan) {
        return Ok(());
    }
    let help = match view.state.nics(guest).next().map(|nic| nic.vlan) {
        None => text!("`hearth guest nic add` gives a guest one"),
        Some(None) => "leave out --vlan, or set `vlan` on its NIC".into(),
        Some(Some(other)) => text!("its NIC needs --vlan {other}"),
    };
    Err(Code::Conflict.error(text!("{subject} has no {}: {help}", words::nic_in(vlan))))
}

fn check_capacity(view: &ClusterView) -> Result<(), String> {
    if view.state.services().count() == SERVICES {
        return Err(format!(
            "a cluster has at most {SERVICES} services: delete one first"
        ));
    }
    match lacks_service_memory(&view.state) {
        Some(board) => Err(format!(
            "services need {SERVICE_MEMORY_MIB} MiB on every board, and {} has less left: migrate or stop a guest \
             there",
            view.board_name(board)
        )),
        None => Ok(()),
    }
}

fn check_ports(view: &ClusterView, spec: &ServiceSpec) -> Result<(), String> {
    for (index, port) in spec.ports.iter().enumerate() {
        if has_port(&spec.ports[..index], port) {
            return Err(format!("port {} is given twice", port.port));
        }
        let mut others = view
            .state
            .services()
            .map(|it| &it.1.spec)
            .filter(|it| it.name != spec.name);
        if let Some(other) = others.find(|it| {
            (it.address, it.vlan) == (spec.address, spec.vlan) && has_port(&it.ports, port)
        }) {
            return Err(format!(
                "service {} already has port {} of that address: choose another port or address",
                other.name, port.port
            ));
        }
    }
    Ok(())
}
