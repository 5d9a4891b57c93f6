//! The volumes that go with a guest when it is deleted.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Manager, VolumeKind};
use storage::VolumeName;

use crate::cluster::words::listed;
use crate::operations::volumes::disks::{claims, disk_of, disks, expected_boards};
use crate::operations::volumes::task::{removal, run_when_released};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Loss, Result};

/// The copies of a stopped guest's volumes that no other guest has.
#[derive(Default)]
pub struct OwnVolumes {
    copies: Vec<(VolumeName, BoardId)>,
    pub losses: Vec<Loss>,
    /// Says which copies stay, and why.
    pub remarks: Vec<String>,
}

impl OwnVolumes {
    pub fn check(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        let (state, name) = (&view.state, view.guest_name(guest));
        let obstacle = match state.manager(guest) {
            Manager::Kubernetes => Some(format!(
                "Kubernetes manages {name}: delete its manifest, or take it over with `hearth guest release {name}`"
            )),
            Manager::Group => Some(format!(
                "{name} is a member of a group, which deletes its volumes itself"
            )),
            _ => (view.is_active(guest))
                .then(|| format!("{name} runs: `hearth guest shutdown {name}` ends it")),
        };
        if let Some(why) = obstacle {
            return Err(refusal(Code::Conflict, why));
        }
        let (disks, mut found) = (disks(client, view, &[])?, Self::default());
        for volume in state
            .volumes_of(guest)
            .filter(|it| it.kind != VolumeKind::Ephemeral)
        {
            let Some(label) = VolumeName::new(&volume.name) else {
                continue;
            };
            for board in state.boards_of(volume).iter() {
                let mut users = claims(view, &label).filter(|it| state.boards_of(it).has(board));
                let holder = view.board_name(board);
                if let Some(other) = users.find(|it| it.guest != guest) {
                    let other = view.guest_name(other.guest);
                    found.remarks.push(format!(
                        "volume {label} stays on {holder}, since guest {other} has it too"
                    ));
                } else if let Some(disk) = disk_of(&disks, board) {
                    if let Some(copy) = disk.volume(&label) {
                        found.losses.push(copy.loss(&label, &holder));
                        found.copies.push((label.clone(), board));
                    }
                } else {
                    found.remarks.push(format!(
                        "{holder} does not answer, and keeps its copy of {label}: `hearth volume remove {label}` \
                         removes that later"
                    ));
                }
            }
        }
        Ok(found)
    }

    /// Removes them, once their guest is deleted. Returns a clause that says so.
    pub fn remove(&self, client: &mut Client) -> Result<String> {
        let mut names = Vec::from_iter(self.copies.iter().map(|it| it.0.to_string()));
        names.dedup();
        for (name, board) in &self.copies {
            let view = client.view()?;
            // Somebody may have given it to another guest since.
            if expected_boards(&view.state, name.as_str()).contains(board) {
                return Err(
                    Code::Conflict.error(format!("another guest has the volume {name} by now"))
                );
            }
            run_when_released(client, &view, *board, &removal(name))?;
        }
        Ok(match &names[..] {
            [] => String::new(),
            [one] => format!("; removed its volume {one}"),
            all => format!("; removed its volumes {}", listed(all, "and")),
        })
    }
}
