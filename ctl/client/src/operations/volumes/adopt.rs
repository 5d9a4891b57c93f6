//! Enters a foreign volume into the cluster state.

use cluster_proto::ids::BoardSet;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::create::retry_waiting_guests;
use super::disks::{board_ids, disk_of, disks, name_list, no_disk, volume_name};
use super::identity::adopt;
use super::inventory::VolumeRole;
use crate::cluster::key_guard::Use;
use crate::cluster::words::listed;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::board_names;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::{Client, Code, Done, Result};

/// Asks to adopt a volume that is on a board's disk, and that the cluster does not know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptRequest {
    /// The volume's name.
    pub name: String,
    /// The boards whose copies are meant. The default is all that have a foreign one.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// Plans to adopt a foreign volume. It goes to the guest that lacks a volume of its name there, or is kept.
///
/// # Errors
/// There is no such volume, boards have different ones, or the guest has a copy of its own.
pub fn plan_adopt(client: &mut Client, request: &AdoptRequest) -> Result<Planned<AdoptRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<AdoptRequest> => Done);

/// An adoption that has passed all checks.
pub(crate) struct Adoption {
    name: VolumeName,
    boards: BoardSet,
    /// The volume, and what becomes of it.
    subject: String,
}

impl Request for AdoptRequest {
    type Found = Adoption;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Adoption)> {
        let (name, named) = (volume_name(&self.name)?, board_ids(client, &self.boards)?);
        client.permit_volume(&self.name, Use::Copy)?;
        let view = client.view()?;
        let disks = disks(client, &view, &[])?;
        if let Some(silent) = named.iter().find(|it| disk_of(&disks, **it).is_none()) {
            return Err(no_disk(&view, *silent));
        }
        let copies = || {
            disks
                .iter()
                .filter_map(|it| Some((it.0, it.1.any_volume(&name)?)))
        };
        let foreign = Vec::from_iter(copies().filter(|(board, copy)| {
            (copy.role == VolumeRole::Foreign || copy.is_namesake)
                && copy.ready
                && (named.is_empty() || named.contains(board))
        }));
        let Some(&(_, first)) = foreign.first() else {
            return Err(Code::NotFound.error(text!(
                "no board that answers has a foreign volume {name}: see `hearth volume list`"
            )));
        };
        let boards: BoardSet = foreign.iter().map(|it| it.0).collect();
        let holders = board_names(&view, boards);
        if foreign.iter().any(|it| it.1.id != first.id) {
            return Err(Code::InvalidRequest.error(format!(
                "{holders} have different volumes called {name}: say which one by --board"
            )));
        }
        let mut subject = format!("volume {name} ({}) on {holders}", Size(first.bytes));
        if let Some(volume) = view.state.attached_on(name.as_str(), boards) {
            let guest = view.guest_name(volume.guest);
            // Replication would overwrite one of the two with the other, unless both are replicas of an earlier
            // founding.
            let is_founding = volume.id.is_inherited()
                && !may_have_run(&view.state, volume.guest)
                && first.replica != 0;
            let may_have_own = |board: &_| match disk_of(&disks, *board) {
                Some(disk) => disk
                    .volume(&name)
                    .is_some_and(|it| !is_founding || it.replica == 0),
                None => true,
            };
            let own = Vec::from_iter(view.state.boards_of(volume).iter().filter(may_have_own));
            if !own.is_empty() {
                let (own, board) = (name_list(&view, &own), view.board_name(foreign[0].0));
                return Err(Code::Conflict.error(text!(
                    "guest {guest} has another volume {name}, whose data is or may be on {}. `hearth volume export \
                     {name} FILE --board {board}` saves the foreign one, and `hearth volume remove {name} --board \
                     {board}` removes it",
                    listed(&own, "and")
                )));
            }
            subject += &format!(" for guest {guest}");
        }
        let adoption = Adoption {
            name,
            boards,
            subject,
        };
        Ok((
            Effects::step(format!("adopt {}", adoption.subject)),
            adoption,
        ))
    }

    fn run(&self, client: &mut Client, found: Adoption, _: &Effects) -> Result<Done> {
        adopt(client, &found.name, found.boards)?;
        retry_waiting_guests(client, |it| it.name == self.name.as_str())?;
        Ok(Done::new(format!("adopted {}", found.subject)))
    }
}
