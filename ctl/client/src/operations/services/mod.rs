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

use crate::cluster::wait::wait_asking;
use crate::cluster::words::listed;
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::plan::batch::Batch;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Loss, LossKind, Planned, Result, Text, Waited};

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
pub struct ServicePlan(Planned<ServiceRequest>);

/// Plans to create or replace a service. The plan is empty if the service already exists as requested.
///
/// # Errors
/// The request is malformed, its name, address or port is taken, a back end cannot serve it, or no board answers.
pub fn plan_create(client: &mut Client, request: &ServiceRequest) -> Result<ServicePlan> {
    executor::plan(client, request.clone()).map(ServicePlan)
}

impl_plan!(ServicePlan => Done);

impl Request for ServiceRequest {
    type Found = (ClusterView, Batch);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (
            view,
            Self {
                name, address, to, ..
            },
        ) = (client.view()?, self);
        let learned = LearnedAddressTable::ask(client, &view)?;
        let batch = operations::plan_create(&client.outline, &view, &learned, self)?;
        let step = format!("serve {name} at {address} by {}", listed(to, "and"));
        Ok((
            Effects::steps((!batch.operations.is_empty()).then_some(step)),
            (view, batch),
        ))
    }

    fn run(&self, client: &mut Client, (view, batch): Self::Found, _: &Effects) -> Result<Done> {
        let done = batch.execute(client)?;
        let (name, timeout) = (&self.name, self.wait.timeout());
        let addresses = AddressMap::of(&client.outline.boards, &view.state);
        client.notes(addresses.subnet_note(name, self.address, self.vlan));
        if !self.wait.waits() {
            return Ok(Done::new(done));
        }
        let stopwatch = client.stopwatch();
        let mut waited = match Recheck::of(&view.state, name, &self.check()?) {
            Some(mut recheck) => recheck.wait(client, timeout)?,
            None => Waited::Complete,
        };
        if waited == Waited::Complete {
            let remaining = timeout.map(|it| it.saturating_sub(stopwatch.elapsed()));
            waited = wait_asking(client, remaining, &mut |client, view| {
                missing(client, view, name)
            })?;
        }
        Ok(Done::with_goal(done, &format!("{name} is serving"), waited))
    }
}

/// The deletion of a service. Its back ends keep running.
#[derive(Debug)]
pub struct DeleteServicePlan(Planned<DeleteService>);

/// Asks to delete the service of this name.
#[derive(Debug)]
struct DeleteService(String);

/// Plans to delete a service.
///
/// # Errors
/// There is no such service, or no board answers.
pub fn plan_delete(client: &mut Client, name: &str) -> Result<DeleteServicePlan> {
    executor::plan(client, DeleteService(name.into())).map(DeleteServicePlan)
}

impl_plan!(DeleteServicePlan => Done);

impl Request for DeleteService {
    type Found = Batch;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Batch)> {
        let (view, name) = (client.view()?, &self.0);
        let loss = Loss::new(
            LossKind::Service,
            name,
            text!("the connections to {name} break"),
        );
        let effects = Effects::step(format!("delete service {name}")).losing_in(&view, [loss]);
        Ok((effects, operations::plan_delete(&view, name)?))
    }

    fn run(&self, client: &mut Client, batch: Batch, _: &Effects) -> Result<Done> {
        batch.execute(client).map(Done::new)
    }
}

/// What a service still lacks before clients can use it.
fn missing(client: &mut Client, view: &ClusterView, name: &str) -> Result<Vec<Text>> {
    let service = ServiceStatus::named(view, &ServiceReports::ask(client, view)?, name);
    let service = service
        .ok_or_else(|| Code::NotFound.error(text!("service {name} was deleted meanwhile")))?;
    let Some(trouble) = service.trouble() else {
        return Ok(Vec::new());
    };
    let backends = service
        .backends
        .iter()
        .filter(|it| it.state != BackendState::Healthy)
        .map(|it| text!("{} is {}", it.guest, it.state_text()));
    Ok([trouble].into_iter().chain(backends).collect())
}
