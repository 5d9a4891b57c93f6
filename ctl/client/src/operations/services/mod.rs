//! Services: addresses whose connections are spread over several guests.
//!
//! `status` describes them, `operations` checks changes, and `recheck` waits for the result of a new health check.

mod operations;
mod ports;
mod recheck;
mod status;

use hearth_pack::AddressMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::submit::Batch;
use crate::cluster::wait::wait_asking;
use crate::cluster::words::listed;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::{Client, ClusterView, Code, Done, Plan, Preview, Result, Waited};

pub use operations::ServiceRequest;
pub(crate) use operations::plan_create_by;
pub use ports::{Check, CheckKind, Port, PortProtocol};
pub(crate) use recheck::Recheck;
pub use status::{BackendState, BackendStatus, ServiceState, ServiceStatus};
pub(crate) use status::{ServiceReports, recovering};

/// The answer of `service list`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceList {
    /// The services.
    pub services: Vec<ServiceStatus>,
}

/// Returns all services, or the one with that name.
///
/// # Errors
/// There is no such service, or no board answers.
pub fn list(client: &mut Client, name: Option<&str>) -> Result<ServiceList> {
    let view = client.view()?;
    let mut services = ServiceStatus::all(&view, &ServiceReports::ask(client, &view)?);
    if let Some(name) = name {
        view.service_named(name)?;
        services.retain(|it| it.name == name);
    }
    Ok(ServiceList { services })
}

/// A checked [`ServiceRequest`].
#[derive(Debug)]
pub struct ServicePlan {
    request: ServiceRequest,
    learned: LearnedAddressTable,
    batch: Batch,
}

/// Plans to create or replace a service. The plan is empty if the service already exists as requested.
///
/// # Errors
/// The request is malformed, its name, address or port is taken, a back end cannot serve it, or no board answers.
pub fn plan_create(client: &mut Client, request: &ServiceRequest) -> Result<ServicePlan> {
    let view = client.view()?;
    let learned = LearnedAddressTable::ask(client, &view)?;
    let batch = operations::plan_create(&client.outline, &view, &learned, request)?;
    Ok(ServicePlan {
        request: request.clone(),
        learned,
        batch,
    })
}

impl Plan for ServicePlan {
    type Output = Done;

    fn preview(&self) -> Preview {
        let ServiceRequest {
            name, address, to, ..
        } = &self.request;
        self.batch.preview(format!(
            "serve {name} at {address} by {}",
            listed(to, "and")
        ))
    }

    fn execute(self, client: &mut Client) -> Result<Done> {
        let (request, view) = (&self.request, client.view()?);
        // Guests and services may have changed their numbers since the plan was made.
        let done = operations::plan_create(&client.outline, &view, &self.learned, request)?
            .execute(client)?;
        let (name, timeout) = (&request.name, request.wait.timeout());
        let addresses = AddressMap::of(&client.outline.boards, &view.state);
        client.notes(addresses.subnet_note(name, request.address, request.vlan));
        if !request.wait.waits() {
            return Ok(Done::new(done));
        }
        let stopwatch = client.stopwatch();
        let mut waited = match Recheck::of(&view.state, name, &request.check()?) {
            Some(mut recheck) => recheck.wait(client, timeout)?,
            None => Waited::Complete,
        };
        if waited == Waited::Complete {
            let remaining = timeout.map(|it| it.saturating_sub(stopwatch.elapsed()));
            waited = wait_asking(client, remaining, &mut |client, view| {
                missing(client, view, name)
            })?;
        }
        Ok(Done::with_goal(
            &done,
            &format!("{name} is serving"),
            waited,
        ))
    }
}

/// The deletion of a service. Its back ends keep running.
#[derive(Debug)]
pub struct DeleteServicePlan {
    name: String,
}

/// Plans to delete a service.
///
/// # Errors
/// There is no such service, or no board answers.
pub fn plan_delete(client: &mut Client, name: &str) -> Result<DeleteServicePlan> {
    operations::plan_delete(&client.view()?, name)?;
    Ok(DeleteServicePlan { name: name.into() })
}

impl Plan for DeleteServicePlan {
    type Output = Done;

    fn preview(&self) -> Preview {
        Preview {
            destroys: vec![format!("the connections to {} break", self.name)],
            ..Preview::step(format!("delete service {}", self.name))
        }
    }

    fn execute(self, client: &mut Client) -> Result<Done> {
        // Another service may have taken its slot since the plan was made.
        let batch = operations::plan_delete(&client.view()?, &self.name)?;
        batch.execute(client).map(Done::new)
    }
}

/// What a service still lacks before clients can use it.
fn missing(client: &mut Client, view: &ClusterView, name: &str) -> Result<Vec<String>> {
    let service = ServiceStatus::named(view, &ServiceReports::ask(client, view)?, name);
    let service = service
        .ok_or_else(|| Code::NotFound.error(format!("service {name} was deleted meanwhile")))?;
    let Some(trouble) = service.trouble() else {
        return Ok(Vec::new());
    };
    let backends = service
        .backends
        .iter()
        .filter(|it| it.state != BackendState::Healthy)
        .map(|it| format!("{} is {}", it.guest, it.state_text()));
    Ok([trouble].into_iter().chain(backends).collect())
}
