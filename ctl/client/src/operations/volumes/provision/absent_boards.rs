//! Lets a guest gain or lose a replicated volume although one of its boards is off, or fails before the change takes
//! effect. That board catches up by a resync.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Operation, VolumeKind};
use hearth_pack::FullClusterState;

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

/// The replicated volumes that a guest would gain from its `successor`.
fn gained(
    state: &FullClusterState,
    guest: GuestId,
    successor: GuestId,
) -> impl Iterator<Item = &str> {
    let names = state.replicated(successor).map(|it| it.name.as_str());
    names.filter(move |name| state.replicated(guest).all(|it| it.name != *name))
}

/// The boards that are recorded to have the volumes which pending changes add, by volume.
pub(super) fn pending_volumes(state: &FullClusterState) -> BTreeMap<String, BoardSet> {
    let pairs = state
        .guests()
        .filter_map(|it| Some((it.0, state.successor(it.0)?)));
    let volumes = pairs.flat_map(|(guest, successor)| {
        gained(state, guest, successor).map(move |it| (it.to_owned(), state.provided_on(successor)))
    });
    volumes.collect()
}

/// Tells the cluster which boards have the volumes of a guest's `successor`. When the change takes effect, which may be
/// in a failover, the guest would otherwise wait for all its boards to learn which copy is the newest.
///
/// The guest may then start on any of these boards, and overwrites the other copies. So a board counts only if each
/// further volume was `created_on` it.
pub fn record_provided(
    client: &mut Client,
    (guest, successor): (GuestId, GuestId),
    created_on: &BTreeMap<String, BoardSet>,
) -> Result<()> {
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
    let complete: BoardSet = complete.map(|it| it.0).collect();
    let boards = gained(state, guest, successor).fold(complete, |boards, name| {
        boards & created_on.get(name).copied().unwrap_or(BoardSet(0))
    });
    if !boards.is_empty() {
        let guest = successor;
        submit(client, Operation::ProvideVolumes { guest, boards })?;
    }
    Ok(())
}
