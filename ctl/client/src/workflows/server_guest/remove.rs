//! Deletes the server guest, and every volume that may hold the key.

use std::collections::BTreeSet;

use cluster_proto::ids::GuestId;

use crate::cluster::key_guard::{Use, is_key_volume, key_volume, server_guest};
use crate::operations::guests::lifecycle::plan_delete_with_volumes;
use crate::operations::guests::stopping;
use crate::operations::volumes::disks::{disks, expected_boards};
use crate::operations::volumes::{self, RemoveRequest};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::workflows::kept_config;
use crate::{Client, ClusterView, Done, Loss, LossKind, Plan as _, Planned, Result, Text};

/// The removal of the server guest.
#[derive(Debug)]
pub struct RemoveServerPlan(Planned<RemoveServer>);

#[derive(Debug)]
struct RemoveServer;

/// Plans to delete the server guest with its volumes, and those that earlier ones have left.
///
/// # Errors
/// No board answers.
pub fn plan_remove(client: &mut Client) -> Result<RemoveServerPlan> {
    executor::plan(client, RemoveServer).map(RemoveServerPlan)
}

impl_plan!(RemoveServerPlan => Done);

impl Request for RemoveServer {
    type Found = (ClusterView, BTreeSet<String>);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let view = client.view()?;
        let (guest, leftovers) = (server_guest(&view.state), leftovers(client, &view)?);
        let mut losses = Vec::new();
        if let Some(guest) = guest {
            client.permit(&view, guest, Use::Stop)?;
            let name = view.guest_name(guest);
            let text = format!(
                "guest {name} is deleted, which ends its page, scheduled backups and alerts"
            );
            losses.push(Loss::new(LossKind::Guest, &name, text));
        }
        // These names are random, so they identify their volumes.
        let own = guest.and_then(|it| key_volume(&view.state, it));
        for volume in leftovers.iter().map(String::as_str).chain(own) {
            let text =
                format!("volume {volume} is lost, with a server's tokens, history and uploads");
            losses.push(Loss::new(LossKind::Volume, volume, text));
        }
        let step = "the cluster drops the secret files from its copy of the configuration";
        Ok((
            Effects::step(step).losing_in(&view, losses),
            (view, leftovers),
        ))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, leftovers): Self::Found,
        _: &Effects,
    ) -> Result<Done> {
        let mut done = vec![match server_guest(&view.state) {
            Some(guest) => delete(client, guest, &view.guest_name(guest))?.done,
            None => "the cluster has no server guest".into(),
        }];
        for name in leftovers {
            done.push(text!("removed volume {name}"));
            let boards = Vec::new();
            volumes::plan_remove(client, &RemoveRequest { name, boards })?.execute(client)?;
        }
        kept_config::unshare(client);
        Ok(Done::new(Text::join(&done, "\n")))
    }
}

fn delete(client: &mut Client, guest: GuestId, name: &str) -> Result<Done> {
    if let Some(code) = stopping::stop(client, guest)?.code() {
        return Err(code.error(text!(
            "{name} is stopping, and nothing is deleted yet. `hearth server remove` continues from here, and \
             `hearth server install` starts it again"
        )));
    }
    plan_delete_with_volumes(client, name)?.execute(client)
}

/// The key's volumes that no guest has, on the boards that answer.
pub fn leftovers(client: &mut Client, view: &ClusterView) -> Result<BTreeSet<String>> {
    let disks = disks(client, view, &[])?;
    let volumes = disks.iter().flat_map(|it| &it.1.volumes);
    let is_left = |it: &String| is_key_volume(it) && expected_boards(&view.state, it).is_empty();
    Ok(volumes
        .map(|it| it.name.to_string())
        .filter(is_left)
        .collect())
}
