//! Explains services and groups, and a guest's part in them.

use cluster_proto::ids::GuestId;
use cluster_proto::placement::unwanted_neighbours;
use cluster_proto::state::types::Manager;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::ManagerId;
use crate::cluster::words;
use crate::operations::groups::GroupStatus;
use crate::operations::services::{ServiceReports, ServiceStatus};
use crate::{Client, ClusterView, Error, Result, Text};

/// The service and the group of one name. A guest may have that name, too.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Namesakes {
    /// The service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceStatus>,
    /// The group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupStatus>,
}

impl Namesakes {
    /// Looks them up; `None` if there is neither.
    pub(super) fn ask(
        client: &mut Client,
        view: &ClusterView,
        reports: &ServiceReports,
        name: &str,
    ) -> Result<Option<Self>> {
        let service = ServiceStatus::named(view, reports, name);
        let group = match view.state.group_named(name) {
            Some(_) => GroupStatus::ask(client, view)?
                .into_iter()
                .find(|it| it.name == name),
            None => None,
        };
        Ok((service.is_some() || group.is_some()).then_some(Self { service, group }))
    }
}

/// The error for a name that nothing has.
pub(crate) fn unknown(view: &ClusterView, name: &str) -> Error {
    let mut failure = view.no_guest(name);

    for (kind, names) in [
        ("services", view.service_names()),
        ("groups", view.group_names()),
    ] {
        if !names.is_empty() {
            failure.message += &format!("; the {kind} are: {}", names.join(", "));
        }
    }
    failure
}

/// Notes on a guest's group, services and soft anti-affinity.
pub(crate) fn guest_notes(view: &ClusterView, reports: &ServiceReports, id: GuestId) -> Vec<Text> {
    let (state, name) = (&view.state, view.guest_name(id));
    let mut notes = Vec::new();
    if let Some(group) = state.group_of(id).and_then(|it| state.group(it)) {
        let outlook = if group.retiring.has(id) {
            "which deletes it when it has finished its connections"
        } else if group.replacing.has(id) {
            "whose rolling restart will replace it"
        } else if group.outdated.has(id) {
            "whose configuration has changed since it was made"
        } else {
            "which adds and deletes members as needed"
        };
        notes.push(text!(
            "it is a member of group {}, {outlook}",
            group.spec.name
        ));
    } else if state.manager(id) != Manager::File {
        notes.push(words::managed_by(ManagerId::from(state.manager(id))));
    }
    for service in ServiceStatus::all(view, reports) {
        if let Some(backend) = service.backends.iter().find(|it| it.guest == name) {
            let (service, state) = (&service.name, backend.state_text());
            notes.push(text!("as a back end of service {service} it is {state}"));
        }
    }
    if let Some(board) = view.owner(id) {
        for peer in view.in_name_order(unwanted_neighbours(state, id, board)) {
            let peer = view.guest_name(peer);
            notes.push(text!(
                "it shares its board with {peer}, though it prefers not to"
            ));
        }
    }
    notes
}
