//! Who manages what. `apply` removes only what the file manages, takes over what the file names, and lists the rest.

use std::fmt;

use cluster_proto::state::types::Manager;
use hearth_pack::{FullClusterState, Plan};
use serde::Serialize;

use super::changes::is_standalone;
use crate::cluster::words;

/// A guest, group or service that the file neither names nor manages.
#[derive(Debug, Serialize)]
pub struct Unmanaged {
    /// "guest", "group" or "service".
    kind: &'static str,
    name: String,
    /// A fixed identifier.
    manager: &'static str,
    #[serde(skip)]
    maker: &'static str,
}

impl fmt::Display for Unmanaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} (made by {})", self.kind, self.name, self.maker)
    }
}

/// A manager's name in a sentence.
fn maker(manager: Manager) -> &'static str {
    match manager {
        Manager::File => "the file",
        Manager::Group => "a group",
        Manager::Command => "a command",
        Manager::Api => "the API",
        Manager::Kubernetes => "Kubernetes",
    }
}

/// What the plan says of something that the file names and `manager` has made, unless that is the file.
pub fn adoption(manager: Manager) -> Option<String> {
    let maker = maker(manager);
    (manager != Manager::File)
        .then(|| format!("was made by {maker}, and the file manages it from now on"))
}

/// Everything that `apply` leaves alone. A group stands for its members.
pub fn unmanaged(now: &FullClusterState, plan: &Plan) -> Vec<Unmanaged> {
    let mut all = Vec::new();
    let mut list = |kind, name: &str, manager, is_named: bool| {
        if manager != Manager::File && !is_named {
            all.push(Unmanaged {
                kind,
                name: name.into(),
                manager: words::manager(manager),
                maker: maker(manager),
            });
        }
    };
    for (id, _, guest) in now.guests().filter(|it| is_standalone(now, it.0)) {
        let mut names = plan
            .guests
            .iter()
            .flat_map(|it| it.former.iter().chain([&it.guest.name]));
        let is_named = names.any(|it| it.as_str() == guest.spec.name);
        list("guest", &guest.spec.name, now.manager(id), is_named);
    }
    for spec in now.groups().map(|it| &it.1.spec) {
        let is_named = plan.groups.iter().any(|it| it.spec.name == spec.name);
        list("group", &spec.name, spec.manager, is_named);
    }
    for spec in now.services().map(|it| &it.1.spec) {
        let is_named = plan.services.iter().any(|it| it.name == spec.name);
        list("service", &spec.name, spec.manager, is_named);
    }
    all
}
