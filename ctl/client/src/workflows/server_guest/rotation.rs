//! Ends a key rotation in a cluster that may have a server guest, whose volume and snapshots hold the former key.

use super::upkeep::{name, refresh};
use crate::operations::boards::key::{self, FinishRotationPlan};
use crate::operations::snapshots::{self, DeleteSnapshotRequest};
use crate::{Client, Done, Error, Plan, Planned, Preview, Result};

/// The removal of the former key from this machine and from the server guest.
#[derive(Debug)]
pub struct RotationEndPlan {
    key: FinishRotationPlan,
    snapshots: Vec<Planned<DeleteSnapshotRequest>>,
}

/// Plans to remove the former key, and the server guest's snapshots.
///
/// # Errors
/// Those of [`key::plan_finish`].
pub fn plan_rotation_end(client: &mut Client, force: bool) -> Result<RotationEndPlan> {
    let key = key::plan_finish(client, force)?;
    let snapshots = plan_deletions(client).inspect_err(|why| note_kept_snapshot(client, why));
    Ok(RotationEndPlan {
        key,
        snapshots: snapshots.unwrap_or_default(),
    })
}

fn plan_deletions(client: &mut Client) -> Result<Vec<Planned<DeleteSnapshotRequest>>> {
    let Some(guest) = client.config().former_key.and_then(|_| name(client)) else {
        return Ok(Vec::new());
    };
    let all = snapshots::list(client, &guest)?.snapshots;
    let requests = all.into_iter().map(|it| DeleteSnapshotRequest {
        guest: guest.clone(),
        snapshot: it.name,
    });
    requests
        .map(|it| snapshots::plan_delete(client, &it))
        .collect()
}

fn describe(deletion: &Planned<DeleteSnapshotRequest>) -> String {
    let DeleteSnapshotRequest { guest, snapshot } = &deletion.request;
    format!("snapshot {snapshot} of {guest}, with its copy of the former key")
}

/// A rotation must not depend on the server guest, so this is no error.
fn note_kept_snapshot(client: &Client, why: &Error) {
    client.note(text!(
        "a snapshot of the server guest may still hold the former key ({why}). Delete it later"
    ));
}

impl RotationEndPlan {
    /// Whether it destroys more than the former key.
    pub fn deletes_snapshots(&self) -> bool {
        !self.snapshots.is_empty()
    }
}

impl Plan for RotationEndPlan {
    type Output = Done;

    fn preview(&self) -> Preview {
        let mut preview = self.key.preview();
        let steps = self
            .snapshots
            .iter()
            .map(|it| text!("delete {}", describe(it)));
        preview.steps.extend(steps);
        let losses = self.snapshots.iter().flat_map(|it| it.preview().destroys);
        preview.destroys.extend(losses);
        preview
    }

    fn execute(self, client: &mut Client) -> Result<Done> {
        // This comes first, since the plan can be repeated only while the former key exists.
        let mut remarks = Vec::new();
        for deletion in self.snapshots {
            let snapshot = describe(&deletion);
            match deletion.execute(client) {
                Ok(_) => remarks.push(text!("deleted {snapshot}")),
                Err(why) => note_kept_snapshot(client, &why),
            }
        }
        let mut done = self.key.execute(client)?;
        remarks.extend(refresh(client));
        done.done.extend(remarks.iter().map(|it| text!("\n{it}")));
        Ok(done)
    }
}
