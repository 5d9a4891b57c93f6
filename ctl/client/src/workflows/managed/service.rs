//! Makes a service match its template, and removes it.

use cluster_proto::state::types::{Manager, Operation};

use super::claim::managed_guest;
use super::template::{PortTemplate, ServiceTemplate};
use crate::cluster::submit::submit;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::operations::services::{Port, PortProtocol, ServiceRequest, plan_create_by};
use crate::{Client, ClusterView, Code, Result, Wait};

/// Creates or changes a service. Its back ends are those of the template's guests that Kubernetes manages here.
///
/// # Errors
/// Its address or a port is taken, a back end has no NIC for it, or the name belongs to somebody else's service and
/// `adopt` is false.
pub fn apply_service(
    client: &mut Client,
    name: &str,
    template: &ServiceTemplate,
    adopt: bool,
) -> Result<()> {
    let view = client.view()?;
    if !adopt {
        check_managed(&view, name)?;
    }
    let is_here = |guest: &&String| matches!(managed_guest(&view, guest), Ok(Some(_)));
    let request = ServiceRequest {
        name: name.into(),
        address: template.address,
        vlan: template.vlan,
        ports: template.ports.iter().map(Port::from).collect(),
        to: template.guests.iter().filter(is_here).cloned().collect(),
        sticky: template.sticky,
        http: template.http.clone(),
        check_port: template.check_port,
        replace: true,
        wait: Wait::No,
    };
    let learned = LearnedAddressTable::ask(client, &view)?;
    let manager = Some(Manager::Kubernetes);
    let batch = plan_create_by(&client.outline, &view, &learned, &request, manager)?;
    batch.execute(client).map(drop)
}

/// Deletes a service if there is one. With `release` it stays, and counts as made by a command.
///
/// # Errors
/// Kubernetes does not manage it, or there is no leader.
pub fn remove_service(client: &mut Client, name: &str, release: bool) -> Result<()> {
    let view = client.view()?;
    check_managed(&view, name)?;
    let Ok((service, present)) = view.service_named(name) else {
        return Ok(());
    };
    let mut spec = present.spec.clone();
    spec.manager = Manager::Command;
    let operation = match release {
        true => Operation::UpdateService { service, spec },
        false => Operation::DeleteService { service },
    };
    submit(client, operation).map(drop)
}

fn check_managed(view: &ClusterView, name: &str) -> Result<()> {
    match view.service_named(name) {
        Ok((_, service)) if service.spec.manager != Manager::Kubernetes => {
            Err(Code::Conflict.error(format!("Kubernetes does not manage service {name}")))
        }
        _ => Ok(()),
    }
}

impl From<&PortTemplate> for Port {
    fn from(port: &PortTemplate) -> Self {
        Self {
            protocol: port.protocol.unwrap_or(PortProtocol::Tcp),
            port: port.port,
            guest_port: port.guest_port.unwrap_or(port.port),
        }
    }
}
