//! Deletes a snapshot from all copies.

use cluster_proto::ids::BoardSet;
use cluster_proto::service::jobs::JobTask;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::copies::GuestVolumes;
use super::list::GuestSnapshot;
use super::take::{SnapshotChanged, change_catalogs};
use crate::cluster::words::listed;
use crate::operations::containers::cleanup::remove_after_snapshot;
use crate::operations::volumes::disks::no_disk;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::{Client, Loss, LossKind, Result, SnapshotName, VolumeSize};

/// Asks to delete a guest's snapshot. Its clones keep their contents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteSnapshotRequest {
    /// The guest's name.
    pub guest: String,
    /// The snapshot's name.
    pub snapshot: String,
}

/// Plans to delete a snapshot.
///
/// # Errors
/// No board that answers has it, or the guest is starting or stopping.
pub fn plan_delete(
    client: &mut Client,
    request: &DeleteSnapshotRequest,
) -> Result<Planned<DeleteSnapshotRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<DeleteSnapshotRequest> => SnapshotChanged);

impl Request for DeleteSnapshotRequest {
    type Found = Deletion;
    type Output = SnapshotChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Deletion)> {
        let deletion = Deletion::check(client, self)?;
        let step = format!("delete snapshot {} of {}", self.snapshot, self.guest);
        Ok((
            Effects::step(step).losing(deletion.losses(client)),
            deletion,
        ))
    }

    fn run(&self, client: &mut Client, deletion: Deletion, _: &Effects) -> Result<SnapshotChanged> {
        let Deletion {
            guest,
            holders,
            targets,
            snapshots,
        } = deletion;
        for &GuestSnapshot { id, .. } in &snapshots {
            let task = JobTask::DeleteSnapshot {
                volumes: guest.wire_names(),
                id,
            };
            change_catalogs(client, &guest.view, targets, &task)?;
        }
        if guest.view.state.is_container(guest.guest) {
            remove_after_snapshot(client, &guest.view.state);
        }
        let done_on = GuestVolumes::query(client, &guest.name).map_or(targets, |after| {
            snapshots
                .iter()
                .fold(after.boards - after.silent(), |left, it| {
                    left - after.holders(it.id)
                })
        });
        Ok(SnapshotChanged {
            deleted: true,
            boards: guest.board_list(done_on & holders),
            ..SnapshotChanged::new(&guest, &self.snapshot, done_on)
        })
    }
}

pub(crate) struct Deletion {
    guest: GuestVolumes,
    /// The boards that have the snapshot.
    holders: BoardSet,
    targets: BoardSet,
    /// There are several if a copy that is out of sync has an older one of the same name.
    snapshots: Vec<GuestSnapshot>,
}

impl Deletion {
    fn check(client: &mut Client, request: &DeleteSnapshotRequest) -> Result<Self> {
        let (guest, name) = (
            GuestVolumes::query(client, &request.guest)?,
            &request.snapshot,
        );
        let owner = guest.steady_owner()?;
        let holders: BoardSet = guest
            .boards
            .iter()
            .filter(|it| guest.has_snapshot(*it, name))
            .collect();
        if holders.is_empty() {
            let silent = guest.silent().iter().next();
            return Err(
                silent.map_or_else(|| guest.no_snapshot(name), |it| no_disk(&guest.view, it))
            );
        }
        let mut snapshots = GuestSnapshot::all(&guest);
        snapshots.retain(|it| it.name == *name);
        Ok(Self {
            guest,
            holders,
            targets: owner.map_or(holders, BoardSet::of),
            snapshots,
        })
    }

    fn losses(&self, client: &Client) -> Vec<Loss> {
        let loss = |it: &GuestSnapshot| {
            let text = format!(
                "what {} held at {} is lost on {}",
                VolumeSize::list(&it.volumes),
                client.clock.format(it.time.saturating_mul(1000)),
                listed(&it.boards, "and")
            );
            Loss {
                snapshots: vec![SnapshotName {
                    name: it.name.clone(),
                    id: it.id,
                }],
                ..Loss::new(LossKind::Snapshot, &self.guest.name, text).of(&it.volumes)
            }
        };
        self.snapshots.iter().map(loss).collect()
    }
}
