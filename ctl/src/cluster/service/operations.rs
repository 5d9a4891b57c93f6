//! Plans changes of services. A plan has passed every check, and nothing has changed yet.

use std::net::Ipv4Addr;

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::limits::{SERVICE_MEMORY_MIB, SERVICE_PORTS, SERVICES};
use cluster_proto::placement::lacks_service_memory;
use cluster_proto::state::types::{
    Backends, CheckPath, HealthCheck, Manager, Name, Operation, ServicePort, ServiceSpec,
};
use hearth_common::report::Failure;
use hearth_pack::{AddressMap, Claim, Outline, has_port, parse};

use crate::cluster::addresses::LearnedAddressTable;
use crate::cluster::orders::Batch;
use crate::cluster::release::require_services;
use crate::cluster::session::ClusterView;
use crate::cluster::words;

/// Marks a back end's name as that of a group.
const GROUP_PREFIX: &str = "group:";

/// A service as its user describes it.
#[derive(Clone, Debug)]
pub struct ServiceRequest {
    /// Its name.
    pub name: Name,
    /// Its IP address.
    pub address: Ipv4Addr,
    /// Its VLAN.
    pub vlan: Option<u16>,
    /// Its ports.
    pub ports: Vec<ServicePort>,
    /// Names of guests, or a single `group:NAME`.
    pub to: Vec<String>,
    /// Whether all connections of a client go to one back end.
    pub sticky: bool,
    /// The path of an HTTP health check.
    pub http: Option<CheckPath>,
    /// The guest port that is checked.
    pub check_port: Option<u16>,
    /// Whether an existing service of that name may be changed.
    pub replace: bool,
}

impl ServiceRequest {
    /// Its health check.
    ///
    /// # Errors
    /// An HTTP check has no TCP port.
    pub fn check(&self) -> Result<HealthCheck, Failure> {
        parse::check(&self.ports, self.http.clone(), self.check_port).map_err(Failure::Trouble)
    }
}

/// Plans to create a service. The plan is empty if the service already exists as requested.
///
/// # Errors
/// What is wrong with the request, and what to do about it.
pub fn plan_create(
    outline: &Outline,
    view: &ClusterView,
    learned: &LearnedAddressTable,
    request: &ServiceRequest,
) -> Result<Batch, Failure> {
    require_services(view, "services")?;
    let ServiceRequest {
        name,
        address,
        vlan,
        ..
    } = request;
    let existing = view.state.services().find(|it| it.1.spec.name == *name);
    let mut spec = spec_of(outline, view, request)?;
    match existing {
        Some((_, service)) => {
            spec.manager = service.spec.manager;
            if service.spec == spec {
                return Ok(Batch::new(format!(
                    "service {name} already exists with these settings"
                )));
            }
            if !request.replace {
                return Err(Failure::Trouble(format!(
                    "service {name} already exists with other settings (`hearth why {name}`): --replace changes it"
                )));
            }
        }
        None => check_capacity(view).map_err(Failure::Trouble)?,
    }
    AddressMap::of(&outline.boards, &view.state)
        .check(&Claim::service(name, *address, *vlan))
        .and_then(|()| learned.check_unused(view, *address..=*address, *vlan, GuestSet::EMPTY))
        .and_then(|()| check_ports(view, &spec))
        .map_err(Failure::Trouble)?;
    let manager = spec.manager;
    let (done, operation) = match existing {
        Some((service, _)) => ("changed", Operation::UpdateService { service, spec }),
        None => ("created", Operation::CreateService { spec }),
    };
    let summary = format!(
        "{done} service {name} at {address}{}",
        words::undone_by_apply(manager)
    );
    Batch::checked(view, summary, vec![operation])
}

/// Plans to delete a service. Its back ends keep running.
///
/// # Errors
/// There is no such service.
pub fn plan_delete(view: &ClusterView, name: &str) -> Result<Batch, Failure> {
    let (service, state) = view.service_named(name)?;
    let summary = format!(
        "deleted service {name}{}",
        words::undone_by_apply(state.spec.manager)
    );
    Batch::checked(view, summary, vec![Operation::DeleteService { service }])
}

fn spec_of(
    outline: &Outline,
    view: &ClusterView,
    request: &ServiceRequest,
) -> Result<ServiceSpec, Failure> {
    let (address, vlan) = (request.address, request.vlan);
    if request.ports.is_empty() {
        return Err(Failure::Trouble(format!(
            "a service needs a port: write {address}:80, or add --port 80"
        )));
    }
    let ports = request.ports.as_slice().try_into().map_err(|_| {
        Failure::Trouble(format!(
            "a service has at most {SERVICE_PORTS} ports: create a second one on the same address"
        ))
    })?;
    // Services on one address share their MAC address, even if `cluster.lock` has changed in between.
    let mut others = view.state.services().map(|it| &it.1.spec);
    let sharing = others.find(|it| (it.address, it.vlan) == (address.octets(), vlan));
    Ok(ServiceSpec {
        name: request.name.clone(),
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

fn backends(view: &ClusterView, request: &ServiceRequest) -> Result<Backends, Failure> {
    let mut guests = GuestSet::EMPTY;
    for name in &request.to {
        if let Some(name) = name.strip_prefix(GROUP_PREFIX) {
            if request.to.len() > 1 {
                return Err(Failure::Trouble(
                    "back ends are either guests or a single group".into(),
                ));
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
            return Err(Failure::Trouble(format!(
                "the members of group {group} come and go: write --to {GROUP_PREFIX}{group}"
            )));
        }
        let guest = guest?;
        check_nic(view, guest, &format!("guest {name}"), request.vlan)?;
        guests.set(guest, true);
    }
    Ok(Backends::Guests { guests })
}

fn check_nic(
    view: &ClusterView,
    guest: GuestId,
    subject: &str,
    vlan: Option<u16>,
) -> Result<(), Failure> {
    if view.state.nics(guest).any(|nic| nic.vlan == vlan) {
        return Ok(());
    }
    let help = match view.state.nics(guest).next().map(|nic| nic.vlan) {
        None => "give it one in cluster.toml".into(),
        Some(None) => "leave out --vlan, or set `vlan` on its NIC".into(),
        Some(Some(other)) => format!("its NIC needs --vlan {other}"),
    };
    Err(Failure::Trouble(format!(
        "{subject} has no {}: {help}",
        words::nic_in(vlan)
    )))
}

fn check_capacity(view: &ClusterView) -> Result<(), String> {
    if view.state.services().count() == SERVICES {
        return Err(format!(
            "a cluster has at most {SERVICES} services: delete one first"
        ));
    }
    match lacks_service_memory(&view.state) {
        Some(board) => Err(format!(
            "services need {SERVICE_MEMORY_MIB} MiB on every board, and {} has less left: move or stop a guest there",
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
