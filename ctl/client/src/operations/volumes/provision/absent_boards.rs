//! Lets a guest gain or lose a replicated volume while one of its boards is off. That board catches up by a resync.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Operation, VolumeKind};

use super::survey::Survey;
use super::types::Configured;
use crate::cluster::submit::submit;
use crate::operations::replicas::{board_names, names_of};
use crate::operations::volumes::disks::disks;
use crate::{Client, Result};

impl Survey<'_> {
    /// The boards on which a volume has to be now. Of its `boards`, those that do not answer can get a guest's further
    /// volume later, as long as another one is known to have all of the guest's data.
    pub(super) fn without_absent(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        is_present: bool,
    ) -> BoardSet {
        let (state, silent) = (&self.view.state, self.silent(boards));
        let has_current_copy = volume.id.is_some_and(|guest| {
            state.replicas(guest).is_some_and(|it| it.boards == boards)
                && state.replicated(guest).any(|it| !self.is_released(it))
                && !(state.in_sync(guest) - silent).is_empty()
        });
        let is_further = !is_present && volume.kind == VolumeKind::Replicated && has_current_copy;
        if silent.is_empty() || !is_further || !state.is_version_9() || volume.origin().is_none() {
            return boards;
        }
        if self.holders(boards, &volume.name).is_empty() {
            let later = board_names(self.view, silent);
            let text = format!("{later} gets it later, in place of any unused volume of that name");
            self.effect(&volume.name, None, &text);
        }
        boards - silent
    }
}

/// Tells the cluster which boards have the volumes of a guest's `successor`, unless all do. The guest would otherwise
/// wait for the others, to learn which copy is the newest.
pub fn record_provided(client: &mut Client, guest: GuestId, successor: GuestId) -> Result<()> {
    let view = client.view()?;
    let (state, names) = (&view.state, names_of(&view.state, successor));
    let Some((set, _)) = state.replicas(guest).zip(state.replicas(successor)) else {
        return Ok(());
    };
    if !state.is_version_9() || names == names_of(state, guest) {
        return Ok(());
    }
    let disks = disks(client, &view, &Vec::from_iter(set.boards.iter()))?;
    let complete = disks
        .iter()
        .filter(|it| names.iter().all(|name| it.1.volume(name).is_some()));
    let boards: BoardSet = complete.map(|it| it.0).collect();
    if boards != set.boards {
        let guest = successor;
        submit(client, Operation::ProvideVolumes { guest, boards })?;
    }
    Ok(())
}
