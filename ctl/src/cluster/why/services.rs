//! What `why` says about services and groups, and about a guest's part in them.

use std::fmt;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::unwanted_neighbours;
use cluster_proto::state::types::Manager;
use hearth_common::report::Failure;
use serde::Serialize;

use crate::cluster::group::view::GroupView;
use crate::cluster::service::text::health;
use crate::cluster::service::view::{Reports, ServiceView};
use crate::cluster::session::{Look, Session};
use crate::cluster::words;

/// The service and the group of one name. A guest may have that name, too.
#[derive(Debug, Serialize)]
pub struct Named {
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<ServiceView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<GroupView>,
}

impl Named {
    /// Looks them up; `None` if there is neither.
    ///
    /// # Errors
    /// The network is broken.
    pub fn ask(
        session: &mut Session,
        look: &Look,
        reports: &Reports,
        name: &str,
    ) -> Result<Option<Self>, Failure> {
        let service = ServiceView::named(look, reports, name);
        let group = match look.ledger.group_named(name) {
            Some(_) => GroupView::ask(session, look)?
                .into_iter()
                .find(|it| it.name == name),
            None => None,
        };
        Ok((service.is_some() || group.is_some()).then_some(Self { service, group }))
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.service.iter().try_for_each(|it| writeln!(f, "{it}"))?;
        self.group.iter().try_for_each(|it| writeln!(f, "{it}"))
    }
}

/// The error for a name that nothing has.
pub fn unknown(look: &Look, name: &str) -> Failure {
    let mut failure = look.no_guest(name);
    if let Failure::Trouble(text) = &mut failure {
        for (kind, names) in [
            ("services", look.service_names()),
            ("groups", look.group_names()),
        ] {
            if !names.is_empty() {
                *text += &format!("; the {kind} are: {}", names.join(", "));
            }
        }
    }
    failure
}

/// Notes on a guest's group, services and soft anti-affinity.
pub fn guest_notes(look: &Look, reports: &Reports, id: GuestId) -> Vec<String> {
    let (state, name) = (&look.ledger, look.guest_name(id));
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
        notes.push(format!(
            "it is a member of group {}, {outlook}",
            group.spec.name
        ));
    } else if state.manager(id) != Manager::File {
        notes.push(words::managed_by(words::manager(state.manager(id))));
    }
    for service in ServiceView::all(look, reports) {
        let backend = service.backends.iter().find(|it| it.guest == name);
        notes.extend(backend.map(|it| {
            format!(
                "as a back end of service {} it is {}",
                service.name,
                health(it)
            )
        }));
    }
    if let Some(board) = look.owner(id) {
        let peers = look
            .in_name_order(unwanted_neighbours(state, id, board))
            .into_iter();
        notes.extend(peers.map(|it| {
            format!(
                "it shares its board with {}, though it prefers not to",
                look.guest_name(it)
            )
        }));
    }
    notes
}
