//! Restores a guest that Kubernetes moves here from another cluster.

use cluster_proto::state::types::Manager;
use hearth_client::backup_lock::{Contender, exclude_others_as};
use hearth_client::{Client, ClusterView, Code, Result};

use super::blueprint::Blueprint;
use super::leftovers::Leftovers;
use super::new_guest::NewGuest;
use super::placement::Capacity;
use super::{GuestRestore, How, RestoreRequest};
use crate::catalog::Selection;
use crate::record::succeeded_at;
use crate::store::Store;
use crate::stored::Stored;

/// A restore that has passed all checks. It replaces no guest, and overwrites no volume.
pub struct Arrival(GuestRestore);

impl Arrival {
    /// Checks the backup that `request` names, which must be restic's snapshot `id`.
    pub fn prepare(client: &mut Client, request: &RestoreRequest, id: &str) -> Result<Self> {
        let (name, cluster) = (&request.guest, request.from_cluster.as_deref());
        let store = Store::of(client)?.made_by(cluster);
        let found = store.find_for(client, name, &request.backup);
        let (stored, _) = found.map_err(|error| {
            error.map_message(|why| text!("{why}. Both sites need the same [backup] repository"))
        })?;
        if stored.backup.id != id {
            return Err(Code::Conflict.error(format!(
                "{} is not the one that the other site has made. Clusters that share a repository need different names",
                stored.backup
            )));
        }
        let capacity = &mut Capacity::query(client)?;
        let mut blueprint = Blueprint::of(&stored, stored.position()?, &capacity.view)?;
        blueprint.manager = Manager::Kubernetes;
        blueprint.guest.starts = false;
        blueprint.services.clear();
        // What has the same name here is not the volume that it shared at the other site.
        for volume in &mut blueprint.volumes {
            volume.stored.shared = false;
        }
        let mut leftovers = Leftovers::find(&blueprint, capacity);
        leftovers.add_identical(client, &stored, &blueprint, capacity)?;
        let guest = NewGuest::check(client, blueprint, None, capacity)?;
        leftovers.keep_for(&guest);
        Ok(Self(GuestRestore {
            leftovers,
            how: How::Anew(Box::new(guest)),
            stored: stored.into(),
        }))
    }

    /// Creates the guest, which stays stopped.
    pub fn run(self, client: &mut Client) -> Result<()> {
        let _exclusive = exclude_others_as(client, Some(Contender::Restore))?;
        let kept = self.0.run(client, false)?.kept;
        let notes = kept.iter();
        client.notes(notes.map(|it| format!("what had its volume's name here is now {it}")));
        Ok(())
    }
}

/// Refuses to choose a backup unasked that a guest of Kubernetes has not made since it came to this site. If it has
/// been at another one meanwhile, newer ones are listed under that cluster's name.
pub(super) fn refuse_earlier_stay(
    view: &ClusterView,
    request: &RestoreRequest,
    stored: &Stored,
) -> Result<()> {
    let name = &request.guest;
    let is_managed = view
        .guest_named(name)
        .is_ok_and(|it| view.state.manager(it) == Manager::Kubernetes);
    let is_chosen = request.backup != Selection::default() || request.from_cluster.is_some();
    if !is_managed || is_chosen || stored.is_continued_by(succeeded_at(view, name)) {
        return Ok(());
    }
    Err(Code::Conflict.error(format!(
        "{name} has not been backed up since Kubernetes created or moved it here, and {} is from before that. \
         `--number {}` chooses it all the same. If {name} has moved here, `--from-cluster SITE` chooses the last \
         backup at its old site",
        stored.backup, stored.backup.number
    )))
}
