//! Records a controller's orders in the cluster state, and ends its claim to a guest.

use std::fmt;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Manager, Operation, PlacementStage, SitePlacement};

use crate::cluster::submit::submit;
use crate::{Client, ClusterView, Code, Done, Result};

/// The revision in the record of a guest that has left, once somebody at the site has taken its name back.
const RELEASED: u32 = 0;

/// What an order is about. A guest and a service may have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// The guest with this name.
    Guest(String),
    /// The service with this name.
    Service(String),
}

impl Subject {
    /// Its name at the site.
    pub fn name(&self) -> &str {
        let (Self::Guest(name) | Self::Service(name)) = self;
        name
    }

    /// The key under which the cluster state has its newest order.
    pub fn key(&self) -> u64 {
        match self {
            Self::Guest(name) => SitePlacement::guest_key(name),
            Self::Service(name) => SitePlacement::service_key(name),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Guest(name) => write!(f, "guest {name}"),
            Self::Service(name) => write!(f, "service {name}"),
        }
    }
}

/// Records an order before it is carried out. Repeating that proves that no later one has been recorded.
///
/// # Errors
/// [`Code::StalePlan`] if a later one has; or there is no leader.
pub fn claim(client: &mut Client, placement: SitePlacement) -> Result<()> {
    claim_with_moves(client, placement, 0)
}

/// Like [`claim`], and raises the guest's move count in the same step.
///
/// # Errors
/// Those of [`claim`].
pub fn claim_with_moves(client: &mut Client, placement: SitePlacement, moves: u32) -> Result<()> {
    submit(client, Operation::RecordMove { placement, moves }).map(drop)
}

/// The move count of a guest, or 0. One that Kubernetes does not manage has none: its data may have come from anywhere.
pub fn move_count(view: &ClusterView, name: &str) -> u32 {
    let key = SitePlacement::guest_key(name);
    match managed_guest(view, name) {
        Ok(Some(_)) => view.state.placements.move_count(key),
        _ => 0,
    }
}

/// Takes a guest from Kubernetes, and leaves it as it is. From then on it counts as made by a command. If the guest
/// has left the site, this lets a configuration use its name again.
///
/// # Errors
/// There has been no such guest, Kubernetes does not manage it, or there is no leader.
pub fn release(client: &mut Client, name: &str) -> Result<Done> {
    let view = client.view()?;
    let Some(guest) = managed_guest(&view, name)? else {
        let last = reservation(&view, name).ok_or_else(|| view.no_guest(name))?;
        let released = SitePlacement {
            generation: last.generation.saturating_add(1),
            revision: RELEASED,
            stage: PlacementStage::Departed,
            ..last
        };
        claim(client, released)?;
        return Ok(Done::new(format!(
            "the name {name} is free again at this site"
        )));
    };
    let manager = Manager::Command;
    submit(client, Operation::SetManager { guest, manager })?;
    let warning = match view.state.is_held(guest) {
        true => {
            ". It was being moved or removed: before you start it, see that no other site runs it"
        }
        false => "",
    };
    Ok(Done::new(format!(
        "Kubernetes no longer manages {name}{warning}"
    )))
}

/// The last order for a guest of that name, unless the name has been released since.
fn reservation(view: &ClusterView, name: &str) -> Option<SitePlacement> {
    let last = view.state.placements.get(SitePlacement::guest_key(name));
    last.copied().filter(|it| it.revision != RELEASED)
}

/// Refuses to create a guest that Kubernetes has had here. A file that still names it would start a second copy.
pub(crate) fn refuse_departed(view: &ClusterView, name: &str) -> Result<()> {
    match reservation(view, name) {
        None => Ok(()),
        Some(_) => Err(Code::Conflict.error(text!(
            "Kubernetes has managed guest {name} here, and it may now run at another site. Remove it from the \
             configuration, or free its name with `hearth guest release {name}`"
        ))),
    }
}

/// The guest with that name, if the cluster has one.
///
/// # Errors
/// [`Code::Conflict`] if Kubernetes does not manage it.
pub(super) fn managed_guest(view: &ClusterView, name: &str) -> Result<Option<GuestId>> {
    match view.guest_named(name).ok() {
        Some(id) if view.state.manager(id) != Manager::Kubernetes => {
            Err(Code::Conflict.error(format!("Kubernetes does not manage guest {name}")))
        }
        found => Ok(found),
    }
}
