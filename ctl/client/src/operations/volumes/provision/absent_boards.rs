//! Lets a guest gain or lose a replicated volume although one of its boards is off, or fails before the change takes
//! effect. That board catches up by a resync.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Operation, VolumeKind};
use hearth_pack::FullClusterState;

use super::survey::Survey;
use super::types::Configured;
use crate::cluster::submit::submit;
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::{board_names, names_of, undecided};
use crate::operations::volumes::disks::disks;
use crate::plan::executor::refusal;
use crate::{Client, Code, Error, Result};

impl Survey<'_> {
    /// The boards on which a volume has to be now. Of its `boards`, those that do not answer can get a guest's further
    /// volume later, as long as another one is known to have all of the guest's data.
    ///
    /// # Errors
    /// A guest that has run would get a volume before that can be created. It would pass for a lost one then.
    pub(super) fn without_absent(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        is_present: bool,
    ) -> Result<BoardSet> {
        let (state, silent) = (&self.view.state, self.silent(boards));
        let is_further = !is_present && !silent.is_empty() && volume.origin().is_some();
        let Some(guest) = volume.id.filter(|_| is_further) else {
            return Ok(boards);
        };
        let is_replicated = volume.kind == VolumeKind::Replicated;
        let has_current_copy = state.replicas(guest).is_some_and(|set| {
            let current =
                state.in_sync(guest) | set.forced.then_some(set.first).into_iter().collect();
            set.boards == boards
                && state.replicated(guest).any(|it| !self.is_released(it))
                && !(current - silent).is_empty()
        });
        if !is_replicated || !has_current_copy {
            // A running guest's change waits for its next start, and a later run can create the volume before that.
            let can_wait = is_replicated && self.view.is_owned(guest);
            let silent = silent & state.board_set();
            let is_new = self.holders(boards, &volume.name).is_empty();
            return match is_new && !can_wait && !silent.is_empty() && may_have_run(state, guest) {
                true => Err(self.unreachable(volume, guest, silent)),
                false => Ok(boards),
            };
        }
        if self.holders(boards, &volume.name).is_empty() {
            let later = board_names(self.view, silent);
            let text = format!("{later} gets it later, in place of any unused volume of that name");
            self.effect(&volume.name, None, &text);
        }
        Ok(boards - silent)
    }

    fn unreachable(&self, volume: &Configured, guest: GuestId, silent: BoardSet) -> Error {
        let mut why = format!(
            "the volume {} would be on {}, which does not answer or has no disk: see `hearth volume list`",
            volume.name,
            board_names(self.view, silent)
        );
        if self.view.state.is_kept_by_boards(guest) && self.view.state.in_sync(guest).is_empty() {
            why += &format!(
                ". As for guest {}, {}",
                volume.guest,
                undecided(self.view, guest)
            );
        }
        refusal(Code::Unreachable, why)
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
    if names == names_of(state, guest) {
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
    if !(boards - state.provided_on(successor)).is_empty() {
        let guest = successor;
        submit(client, Operation::ProvideVolumes { guest, boards })?;
    }
    Ok(())
}
