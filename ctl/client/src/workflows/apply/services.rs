//! How the configuration's services differ from the cluster's.

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Backends, Manager, Operation, ServiceSpec};
use hearth_pack::parse::port_text;
use hearth_pack::{FullClusterState, check_text};

use super::managers::{adoption, may_take};
use super::step::{Change, Step};
use crate::cluster::standalone::find_guest;
use crate::plan::difference;

/// The configuration's names for the guests of the cluster that it keeps.
pub type KeptGuests = HashMap<GuestId, String>;

/// Removes the services that the file manages and no longer lists.
pub fn removed(now: &FullClusterState, goal: &FullClusterState) -> Vec<Change> {
    let gone = now.services().filter(|(_, it)| {
        it.spec.manager == Manager::File && goal.service_named(&it.spec.name).is_none()
    });
    gone.map(|(service, it)| {
        let (name, address) = (&it.spec.name, address(&it.spec));
        let text = format!("service {name} ({address}) is removed; its connections break");
        Step::DeleteService { service }.on(name, text)
    })
    .collect()
}

/// The services that are new or configured differently.
pub fn changed(now: &FullClusterState, goal: &FullClusterState, kept: &KeptGuests) -> Vec<Change> {
    let change = |new: &ServiceSpec| {
        let (name, to) = (&new.name, backends(goal, new, &KeptGuests::new()));
        let text = match named(now, name) {
            None => format!(
                "service {name} is new: {}; ports {}; to {to}",
                address(new),
                ports(new)
            ),
            Some(old) if !may_take(Manager::File, old.manager) => return None,
            Some(old) => {
                let moved = difference("address", address(old), address(new));
                let check = |it: &ServiceSpec| check_text(&it.check);
                let differences = [
                    adoption(Manager::File, old.manager),
                    moved.map(|it| format!("{it} (its connections break)")),
                    difference("ports", ports(old), ports(new)),
                    difference("to", backends(now, old, kept), to),
                    difference("sticky", old.sticky, new.sticky),
                    difference("health check", check(old), check(new)),
                ];
                let differences: Vec<_> = differences.into_iter().flatten().collect();
                (!differences.is_empty())
                    .then(|| format!("service {name}: {}", differences.join("; ")))?
            }
        };
        Some(Step::SetService.on(name, text))
    };
    goal.services()
        .filter_map(|it| change(&it.1.spec))
        .collect()
}

/// The service of that name.
pub fn named<'a>(state: &'a FullClusterState, name: &str) -> Option<&'a ServiceSpec> {
    Some(&state.service(state.service_named(name)?)?.spec)
}

fn address(spec: &ServiceSpec) -> String {
    let vlan = spec
        .vlan
        .map_or(String::new(), |it| format!(" in VLAN {it}"));
    format!("{}{vlan}", Ipv4Addr::from(spec.address))
}

fn ports(spec: &ServiceSpec) -> String {
    Vec::from_iter(spec.ports.iter().map(port_text)).join(", ")
}

/// A service's back ends in words, sorted. Guests have their new names, so that renaming one changes no service.
fn backends(state: &FullClusterState, spec: &ServiceSpec, kept: &KeptGuests) -> String {
    match spec.backends {
        Backends::Group { group } => format!(
            "group:{}",
            state.group(group).map_or("", |it| &it.spec.name)
        ),
        Backends::Guests { guests } if guests.is_empty() => "no guest".into(),
        Backends::Guests { guests } => {
            let guests = state.guests().filter(|it| guests.has(it.0));
            let names = guests.map(|(id, _, it)| match kept.get(&id) {
                Some(name) => name.clone(),
                // A new guest may take its name.
                None if state.group_of(id).is_some() => format!("member {}", it.name),
                None => it.name.to_string(),
            });
            Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ")
        }
    }
}

/// The operation that gives the cluster the service `name` of `goal`; none while it lacks a back end.
pub fn operation(now: &FullClusterState, goal: &FullClusterState, name: &str) -> Option<Operation> {
    let mut spec = named(goal, name)?.clone();
    match &mut spec.backends {
        Backends::Group { group } => *group = now.group_named(&goal.group(*group)?.spec.name)?,
        Backends::Guests { guests } => {
            let present = |id| Some(find_guest(now, &goal.guest(id)?.name)?.0);
            *guests = guests.iter().map(present).collect::<Option<_>>()?;
        }
    }
    // Neighbours have cached the address's MAC, and a rebuilt lock would derive another.
    let mut present = now.services().map(|it| &it.1.spec);
    if let Some(same) = present.find(|it| it.is_at(spec.address, spec.vlan)) {
        spec.mac = same.mac;
    }
    Some(match now.service_named(name) {
        Some(service) => Operation::UpdateService { service, spec },
        None => Operation::CreateService { spec },
    })
}
