//! Who manages what. `apply` removes only what the file manages, takes over what the file names, and lists the rest.
//! It never takes anything from Kubernetes.

use std::fmt;

use cluster_proto::state::types::Manager;
use hearth_pack as pack;
use hearth_pack::FullClusterState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::step::ObjectKind;
use crate::base::ids::ManagerId;
use crate::cluster::standalone::is_independent;

/// A guest, group or service that the file neither manages nor takes over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Unmanaged {
    /// A guest, a group or a service.
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
    /// Who manages it.
    pub manager: ManagerId,
}

impl fmt::Display for Unmanaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.manager {
            ManagerId::Kubernetes => "managed",
            _ => "made",
        };
        let maker = maker(self.manager);
        write!(f, "{} {} ({verb} by {maker})", self.kind, self.name)
    }
}

/// A manager's name in a sentence.
fn maker(manager: ManagerId) -> &'static str {
    match manager {
        ManagerId::File => "the file",
        ManagerId::Group => "a group",
        ManagerId::Command => "a command",
        ManagerId::Api => "the API",
        ManagerId::Kubernetes => "Kubernetes",
        ManagerId::Trial => "a trial restore",
        ManagerId::Unknown => "something else",
    }
}

/// Whether `manager` may change an object of the `present` one. Kubernetes would only undo what the file does.
pub fn may_take(manager: Manager, present: Manager) -> bool {
    present != Manager::Kubernetes || manager == present
}

/// The plan's remark on an object that `manager` takes over from the `present` one.
pub fn adoption(manager: Manager, present: Manager) -> Option<String> {
    let maker = maker(present.into());
    (present != manager)
        .then(|| format!("was made by {maker}, and the file manages it from now on"))
}

/// Everything that `apply` leaves alone. A group stands for its members.
pub fn unmanaged(now: &FullClusterState, plan: &pack::Plan) -> Vec<Unmanaged> {
    let mut all = Vec::new();
    let mut list = |kind, name: &str, manager, is_named: bool| {
        if manager != Manager::File && !(is_named && may_take(Manager::File, manager)) {
            all.push(Unmanaged {
                kind,
                name: name.into(),
                manager: ManagerId::from(manager),
            });
        }
    };
    for (id, _, guest) in now.guests().filter(|it| is_independent(now, it.0)) {
        let (name, guests) = (&guest.name, plan.guests.iter());
        let mut names = guests.flat_map(|it| it.former.iter().chain([&it.guest.name]));
        let is_named = names.any(|it| it.as_str() == *name);
        list(ObjectKind::Guest, name, now.manager(id), is_named);
    }
    for spec in now.groups().map(|it| &it.1.spec) {
        let is_named = plan.groups.iter().any(|it| it.spec.name == spec.name);
        list(ObjectKind::Group, &spec.name, spec.manager, is_named);
    }
    for spec in now.services().map(|it| &it.1.spec) {
        let is_named = plan.services.iter().any(|it| it.name == spec.name);
        list(ObjectKind::Service, &spec.name, spec.manager, is_named);
    }
    all
}
