//! The volumes that go with a guest when it is deleted.

use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::state::types::Manager;

use crate::cluster::words::listed;
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::volume_name;
use crate::operations::volumes::disks::{disk_of, disks};
use crate::operations::volumes::identity::delete_kept;
use crate::operations::volumes::remove::away_loss;
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Loss, Result};

/// A stopped guest's volumes that no other guest has, with their former copies.
#[derive(Default)]
pub struct OwnVolumes {
    volumes: Vec<VolumeId>,
    pub losses: Vec<Loss>,
    /// Says which volumes stay, and why.
    pub remarks: Vec<String>,
}

impl OwnVolumes {
    pub fn check(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        let (state, name) = (&view.state, view.guest_name(guest));
        let obstacle = match state.manager(guest) {
            Manager::Kubernetes => Some(text!(
                "Kubernetes manages {name}: delete its manifest, or take it over with `hearth guest release {name}`"
            )),
            Manager::Group => Some(text!(
                "{name} is a member of a group, which deletes its volumes itself"
            )),
            _ => (view.is_active(guest))
                .then(|| text!("{name} runs: `hearth guest shutdown {name}` ends it")),
        };
        if let Some(why) = obstacle {
            return Err(refusal(Code::Conflict, why));
        }
        let (disks, mut found) = (disks(client, view, &[])?, Self::default());
        for volume in state.definition(guest).stored() {
            let label = volume_name(&volume.name)?;
            let mut users = state.all_volumes().filter(|it| it.id == volume.id);
            if let Some(other) = users.find(|it| it.guest != guest) {
                found.remarks.push(format!(
                    "volume {label} stays on {}, since guest {} has it too",
                    board_names(view, state.boards_of(other)),
                    view.guest_name(other.guest)
                ));
                continue;
            }
            if found.volumes.contains(&volume.id) {
                continue;
            }
            found.volumes.push(volume.id);
            for (_, disk) in &disks {
                let copy = disk.volume(&label).filter(|it| it.id == volume.id);
                found
                    .losses
                    .extend(copy.map(|it| it.loss(&label, &disk.board)));
            }
            let may_have_copy =
                |it: &BoardId| state.boards_of(volume).has(*it) || state.has_had_copy(guest, *it);
            let away = state
                .board_set()
                .iter()
                .filter(may_have_copy)
                .filter(|it| disk_of(&disks, *it).is_none());
            found
                .losses
                .extend(away.map(|it| away_loss(&label, &view.board_name(it))));
        }
        Ok(found)
    }

    /// Removes them, once their guest is deleted. Returns a clause that says so.
    pub fn remove(&self, client: &mut Client) -> Result<String> {
        let (view, mut names) = (client.view()?, Vec::new());
        for id in &self.volumes {
            // Somebody may have given it to another guest since.
            if let Some(taken) = view.state.all_volumes().find(|it| it.id == *id) {
                let why = format!("another guest has the volume {} by now", taken.name);
                return Err(Code::Conflict.error(why));
            }
            if let Some(kept) = view.state.kept_volumes().find(|it| it.id == *id) {
                delete_kept(client, kept, view.state.board_set())?;
                names.push(kept.name.to_string());
            }
        }
        Ok(match &names[..] {
            [] => String::new(),
            [one] => format!("; removed its volume {one}"),
            all => format!("; removed its volumes {}", listed(all, "and")),
        })
    }
}
